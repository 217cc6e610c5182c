//! Waits for the next change of an object.
//!
//! An object's revision is the log index of its last change, so it is valid on every node. It includes the
//! store's revision offset, because log indexes repeat after a recovery.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft_core::kv::Keys;
use raft_core::types::LogIndex;

use super::object_requests::{check_not_removed, halted};
use super::watchers::Subscription;
use super::{AuthorizedNode, Node, ReadOptions, RequestError, within};
use crate::api::disconnect::until_client_gone;
use crate::machine::RunningObject;

impl AuthorizedNode {
    /// Returns an object's revision once it exceeds `after`, or `after` if that takes longer than `wait`.
    /// Without `after`, or with one beyond the log, it returns the revision at once. `timeout` limits the
    /// linearizable read with which it begins.
    ///
    /// # Errors
    /// Those of a query, and those that end a watch.
    pub(crate) async fn object_changes(
        &self,
        on: Option<&str>,
        after: Option<LogIndex>,
        wait: Duration,
        timeout: Option<Duration>,
    ) -> Result<LogIndex, RequestError> {
        let object = self.node.object(on)?;
        self.caller.check_all_keys()?;
        let options = ReadOptions { timeout, ..ReadOptions::default() };
        tokio::select! {
            biased;
            reason = object.until_failed() => return Err(halted(object, &reason)),
            caught_up = self.query_machine(object.address.nothing(), options) => caught_up?,
        };
        check_not_removed(object)?;
        let offset = self.node.node_metrics().revision_offset.get();
        let seen = after.and_then(|after| after.0.checked_sub(offset)).map(LogIndex);
        let seen = seen.filter(|seen| *seen <= self.node.objects().dispatched());
        if let Some(seen) = seen
            && object.revision() <= seen
            && !wait.is_zero()
        {
            self.wait_for_change(object, seen, wait).await?;
        }
        let index = object.revision().max(seen.unwrap_or(LogIndex::ZERO));
        Ok(LogIndex(index.0 + offset))
    }

    async fn wait_for_change(
        &self,
        object: &RunningObject,
        after: LogIndex,
        wait: Duration,
    ) -> Result<(), RequestError> {
        let watcher = IdleWatcher::add(self)?;
        // Checked after the watcher is added, so that a change of the node's state cannot miss it.
        self.node.check_can_read(ReadOptions::default())?;
        self.check_admitted()?;
        let changed = async {
            object.until_changed_after(after).await;
            true
        };
        let changed = within(wait, self.node.until_changed(object.name(), changed));
        tokio::select! {
            biased;
            error = watcher.ended() => Err(error),
            changed = changed => changed.unwrap_or(Ok(())),
            () = until_client_gone() => Ok(()),
        }
    }
}

/// A watcher that gets no changes, because no key is empty. It counts for the limit of watchers, and ends
/// whenever the node ends its watches.
struct IdleWatcher<'a> {
    node: &'a Node,
    subscription: Arc<Subscription>,
}

impl IdleWatcher<'_> {
    fn add(node: &AuthorizedNode) -> Result<IdleWatcher<'_>, RequestError> {
        let keys = Keys::One(Bytes::new());
        let subscription = Subscription::new(keys, false, LogIndex::ZERO, node.caller.clone(), None);
        node.handle().shared.watchers.add(&subscription)?;
        Ok(IdleWatcher { node: node.handle(), subscription })
    }

    /// Returns why the node has ended it.
    async fn ended(&self) -> RequestError {
        loop {
            if let Some(ended) = &self.subscription.queue().ended {
                return ended.clone();
            }
            self.subscription.notify.notified().await;
        }
    }
}

impl Drop for IdleWatcher<'_> {
    fn drop(&mut self) {
        self.node.shared.watchers.remove(&self.subscription);
    }
}

//! Waits until a claim is likely to get a job. A wait claims nothing, so a frozen consumer uses no attempt.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft_core::kv::Keys;
use raft_core::kv::job_keys::{ITEMS, job_key};
use raft_core::types::LogIndex;
use serde::Serialize;
use utoipa::ToSchema;

use super::wait_list::Ticket;
use super::{check_name, folder_keys};
use crate::api::disconnect::until_client_gone;
use crate::node::watchers::Subscription;
use crate::node::{AuthorizedNode, Node, ReadOptions, RequestError, within};

/// A consumer's request to wait for a job.
#[derive(Clone, Debug)]
pub(crate) struct JobWait {
    pub(crate) queue: String,
    /// How long to wait. With zero, the request only reads the number of waiting jobs.
    pub(crate) duration: Duration,
    /// Whether the consumer would only prefetch the job, so that idle ones at any node should come first.
    pub(crate) is_busy: bool,
    /// Whether to look for an item that is no job. If there is one, the request returns at once.
    pub(crate) checks_keys: bool,
}

/// The end of a wait for a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub(crate) struct WaitOutcome {
    /// The number of waiting jobs. Unless it is 0, claim one.
    pub(crate) waiting: u64,
    /// With `check=true`, an item that is not delivered, because its name is no job ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(crate) ignored_key: Option<String>,
}

impl AuthorizedNode {
    /// Waits until it is this consumer's turn to claim a job. `options` are those of the read with which it
    /// begins. If the future is dropped, the next consumer gets its turn.
    ///
    /// # Errors
    /// Those of a read, and those that end a watch.
    pub(crate) async fn wait_for_jobs(
        &self,
        wait: JobWait,
        options: ReadOptions,
    ) -> Result<WaitOutcome, RequestError> {
        let name = wait.queue.as_bytes();
        check_name(name)?;
        // This checks the caller's token, and makes the node catch up.
        let items = self.count_keys(folder_keys(name, ITEMS), options).await?;
        let mut ignored_key = None;
        if wait.checks_keys && items > 0 {
            ignored_key = Box::pin(self.find_ignored_item(&wait.queue)).await?;
        }
        let waiting = if wait.duration.is_zero() || ignored_key.is_some() {
            self.indexed_counts(name).await?.waiting
        } else {
            self.wait_in_list(&wait).await?
        };
        Ok(WaitOutcome { waiting, ignored_key })
    }

    async fn wait_in_list(&self, wait: &JobWait) -> Result<u64, RequestError> {
        let mut waiter = Waiter::new(self, wait)?;
        // Checked after the watcher is added, so that a change of the node's state cannot miss it.
        self.node.check_can_read(ReadOptions::default())?;
        self.check_admitted()?;
        waiter.join().await?;
        let turn = tokio::select! {
            biased;
            () = until_client_gone() => None,
            turn = within(wait.duration, waiter.turn()) => turn,
        };
        match turn {
            Some(turn) => {
                let waiting = turn?;
                waiter.has_used_turn = true;
                Ok(waiting)
            }
            None if wait.is_busy => Ok(0),
            // A job that is left to another consumer is still waiting, so the queue is not empty.
            None => Ok(self.node.shared.wait_lists.waiting(&waiter.queue)),
        }
    }
}

/// A wait in its queue's list. It is also a watcher that gets no changes, so the limit of watchers applies,
/// and it ends whenever the node ends its watches.
struct Waiter<'a> {
    node: &'a Node,
    queue: Bytes,
    ticket: Ticket,
    subscription: Arc<Subscription>,
    /// Whether the consumer is told that it should claim.
    has_used_turn: bool,
}

impl<'a> Waiter<'a> {
    fn new(node: &'a AuthorizedNode, wait: &JobWait) -> Result<Waiter<'a>, RequestError> {
        let queue = Bytes::copy_from_slice(wait.queue.as_bytes());
        let keys = Keys::One(job_key(&queue, ITEMS, b""));
        let subscription = Subscription::new(keys, false, LogIndex::ZERO, node.caller.clone(), None);
        let node = node.handle();
        node.shared.watchers.add(&subscription)?;
        let ticket = node.shared.wait_lists.add(&queue, wait.is_busy, Arc::clone(&subscription));
        Ok(Waiter { node, queue, ticket, subscription, has_used_turn: false })
    }

    /// Lets the event loop count the queue's jobs, which a new list does not know.
    async fn join(&self) -> Result<(), RequestError> {
        let node = self.node.clone();
        let queue = self.queue.clone();
        self.node.read_store(move |store| node.shared.wait_lists.recount(&queue, store, node.now())).await
    }

    /// Returns the number of waiting jobs, once this waiter is woken.
    async fn turn(&self) -> Result<u64, RequestError> {
        loop {
            if let Some(ended) = &self.subscription.queue().ended {
                return Err(ended.clone());
            }
            if let Some(waiting) = self.node.shared.wait_lists.woken_with(&self.queue, self.ticket) {
                return Ok(waiting);
            }
            self.subscription.notify.notified().await;
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.node.shared.wait_lists.remove(&self.queue, self.ticket, self.has_used_turn);
        self.node.shared.watchers.remove(&self.subscription);
    }
}

//! Watches as streams.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use futures_util::future::BoxFuture;
use futures_util::stream::FusedStream;
use raft_common::api::normalize_deletions;
use raft_common::backend::{ChangeSource, Progress};
use raft_common::failure::Failure;

use super::{Changes, IntoKeys, Revision, Store, WatchRequest};

/// A [`Stream`] of changes: one item for each revision, once and in order. Dropping it ends the watch.
///
/// As in etcd, a deleted key has the revision of its deletion and no lease; `created` and `version` are 0.
///
/// While the cluster is unavailable, the stream yields errors, and then continues without missing a change.
/// It ends after any other error. After `Compacted`, read the keys again, and watch since that revision.
#[must_use = "dropping the watch ends it"]
pub struct Watch {
    /// Kept between polls, so that a cancelled call restarts no timeout and no connection attempt.
    pending: PendingChange,
    pub(crate) progress: Progress,
    is_terminated: bool,
    /// See [`Store::watch_raw`].
    is_raw: bool,
}

type PendingChange = BoxFuture<'static, (Box<dyn ChangeSource>, Result<Changes, Failure>)>;

fn next_change(mut source: Box<dyn ChangeSource>) -> PendingChange {
    Box::pin(async move {
        let changes = source.changes().await;
        (source, changes)
    })
}

impl Watch {
    /// Waits for the next item, as `StreamExt::next` does. Cancel safe.
    pub async fn next(&mut self) -> Option<Result<Changes, Failure>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// All changes up to this revision were returned. Another watch can continue from there.
    #[must_use]
    pub fn revision(&self) -> Revision {
        (self.progress)()
    }

    /// Polls for the next item. Unlike the stream, it tries again after any error.
    #[doc(hidden)]
    pub fn poll_change(&mut self, context: &mut Context<'_>) -> Poll<Result<Changes, Failure>> {
        let (source, changes) = ready!(self.pending.as_mut().poll(context));
        self.pending = next_change(source);
        self.is_terminated = changes.as_ref().is_err_and(|failure| !failure.code.is_outage());
        Poll::Ready(if self.is_raw { changes } else { changes.map(normalize_deletions) })
    }
}

impl Stream for Watch {
    type Item = Result<Changes, Failure>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_terminated { Poll::Ready(None) } else { self.poll_change(context).map(Some) }
    }
}

impl FusedStream for Watch {
    fn is_terminated(&self) -> bool {
        self.is_terminated
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("revision", &self.revision()).finish_non_exhaustive()
    }
}

impl Store {
    /// Watches the changes of keys from now on.
    pub async fn watch(&self, keys: impl IntoKeys) -> Result<Watch, Failure> {
        self.watch_with(WatchRequest { keys: keys.into_keys(), since: None, previous: false }).await
    }

    /// Watches the changes after a revision, such as that of a [range](Store::range).
    pub async fn watch_since(&self, keys: impl IntoKeys, revision: Revision) -> Result<Watch, Failure> {
        self.watch_with(WatchRequest { keys: keys.into_keys(), since: Some(revision), previous: false }).await
    }

    /// Watches keys, optionally with their previous values.
    pub async fn watch_with(&self, request: WatchRequest) -> Result<Watch, Failure> {
        Ok(Watch { is_raw: false, ..self.watch_raw(request).await? })
    }

    /// As [`Store::watch_with`], but a deleted key has its last revision, version and lease, as in
    /// `GET /api/watch`.
    #[doc(hidden)]
    pub async fn watch_raw(&self, request: WatchRequest) -> Result<Watch, Failure> {
        super::txn::check_keys(&request.keys)?;
        let source = self.backend.watch(request, self.options).await?;
        Ok(Watch {
            progress: source.progress(),
            pending: next_change(source),
            is_terminated: false,
            is_raw: true,
        })
    }
}

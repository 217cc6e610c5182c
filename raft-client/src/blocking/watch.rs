//! The blocking watcher.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::BoxFuture;
use raft_core::types::LogIndex;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::wait::{ProcessLocal, Waiter};
use super::{Call, Changes, Failure, FailureCode, MAX_TIMEOUT};
use crate::api::rows::changes_to_json;
use crate::client;

/// Follows the changes of selected keys, through a node or a client. Several threads may share it: each
/// change goes to one of them. Dropping it ends the watch.
pub struct Watcher {
    /// The call for the next change. It continues after a call of [`Watcher::next`] has run out of time.
    pending: ProcessLocal<Mutex<PendingChange>>,
    /// Returns the source's revision, even during the call.
    progress: Box<dyn Fn() -> LogIndex + Send + Sync>,
    /// The last value read from `progress`.
    revision: AtomicU64,
    /// Closed by [`Watcher::stop`]. It has no permits.
    stopped: Semaphore,
    waiter: Arc<Waiter>,
}

/// The async watcher of a node or a client.
#[doc(hidden)]
pub trait ChangeSource: Send + 'static {
    /// Returns a function for the revision that the watcher has reached. It works during `changes`, too.
    fn progress(&self) -> Box<dyn Fn() -> LogIndex + Send + Sync>;

    /// Waits for the next change.
    fn changes(&mut self) -> BoxFuture<'_, Result<Changes, Failure>>;
}

impl ChangeSource for client::Watcher {
    fn progress(&self) -> Box<dyn Fn() -> LogIndex + Send + Sync> {
        Box::new(self.progress())
    }

    fn changes(&mut self) -> BoxFuture<'_, Result<Changes, Failure>> {
        Box::pin(async { Ok(self.next().await?) })
    }
}

/// The next change, with the source for the one after it.
type NextChange = (Box<dyn ChangeSource>, Result<Changes, Failure>);

struct PendingChange(BoxFuture<'static, NextChange>);

impl std::fmt::Debug for Watcher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watcher").field("revision", &self.revision()).finish_non_exhaustive()
    }
}

impl PendingChange {
    fn next_of(mut source: Box<dyn ChangeSource>) -> PendingChange {
        PendingChange(Box::pin(async move {
            let next = source.changes().await;
            (source, next)
        }))
    }
}

impl Watcher {
    #[doc(hidden)]
    pub fn new(source: Box<dyn ChangeSource>, waiter: Arc<Waiter>) -> Watcher {
        let progress = source.progress();
        let revision = AtomicU64::default();
        let pending = ProcessLocal::new(Mutex::new(PendingChange::next_of(source)));
        Watcher { pending, progress, revision, stopped: Semaphore::new(0), waiter }
    }

    /// Waits for the next change. Returns `None` if there is none within the call's timeout. Without a
    /// timeout, waits up to a day.
    ///
    /// # Errors
    /// `Compacted` if the nodes have compacted changes that the watcher has not seen: read the keys, and
    /// watch them since the revision of that response. After other failures of a client, the next call tries
    /// again and misses nothing. A node's watch ends with any failure; another one can continue from
    /// [`Watcher::revision`]. `Interrupted` after [`Watcher::stop`].
    pub fn next(&self, call: Call<'_>) -> Result<Option<Changes>, Failure> {
        let deadline = Instant::now() + call.time(MAX_TIMEOUT)?;
        let next = async {
            let Ok(mut pending) = timeout_at(deadline, self.pending.lock()).await else { return Ok(None) };
            let Ok((source, next)) = timeout_at(deadline, pending.0.as_mut()).await else { return Ok(None) };
            self.refresh_revision();
            *pending = PendingChange::next_of(source);
            next.map(Some)
        };
        let stopped = || Failure::new(FailureCode::Interrupted, "the watch was stopped");
        self.waiter.wait(call, async {
            tokio::select! {
                biased;
                _ = self.stopped.acquire() => Err(stopped()),
                next = next => next,
            }
        })
    }

    /// Makes [`Watcher::next`] fail with `Interrupted` from now on, also where other threads already wait.
    pub fn stop(&self) {
        self.stopped.close();
    }

    /// As [`Watcher::next`], with the changes in JSON, as in an event of `GET /api/watch?bytes=base64`.
    ///
    /// # Errors
    /// As [`Watcher::next`].
    pub fn next_json(&self, call: Call<'_>) -> Result<Option<String>, Failure> {
        Ok(self.next(call)?.map(|changes| changes_to_json(&changes)))
    }

    /// All changes up to this revision were returned. It rises during [`Watcher::next`] also if only other
    /// keys change.
    #[must_use]
    pub fn revision(&self) -> LogIndex {
        self.refresh_revision();
        LogIndex(self.revision.load(Ordering::Relaxed))
    }

    fn refresh_revision(&self) {
        // In a forked child, a lock may never be released.
        if self.waiter.is_owning_process() {
            self.revision.fetch_max((self.progress)().0, Ordering::Relaxed);
        }
    }
}

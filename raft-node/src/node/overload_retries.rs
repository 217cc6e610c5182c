//! Retries the writes of HTTP and etcd clients that the leader rejects as overloaded.
//!
//! A leader with a slow disk rejects even a plain loop of large writes, although each only has to wait for
//! one sync. etcd's clients do not retry, so the node that has the request does. Unlike the leader, it knows
//! the deadline. A rejected attempt has no effect.
//!
//! A write that enters a long queue late times out there, and its outcome is unknown. So the retries are
//! brief, and a burst of writes gets none.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_client::client::with_jitter;
use raft_core::replica::Outcome;

use super::{Node, RequestError, WriteOptions, sleep};
use crate::api::disconnect::client_may_have_disconnected;

/// The pause before the first retry. It doubles with each retry.
const FIRST_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_millis(250);

/// A write is heavy if it has this size, or once it has been rejected.
const LARGE_WRITE_BYTES: usize = 64 << 10;

/// More heavy writes in progress at one node are a burst.
const MAX_HEAVY_WRITES: usize = 4;

/// The pauses between the attempts of a write.
pub(crate) struct Backoff {
    pause: Duration,
    retry_until: Instant,
}

impl Backoff {
    pub(crate) fn until(retry_until: Instant) -> Backoff {
        Backoff { pause: FIRST_BACKOFF, retry_until }
    }

    /// Waits for the next attempt. Returns false at once if the time for retries has passed.
    pub(crate) async fn wait(&mut self) -> bool {
        let left = self.retry_until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return false;
        }
        Box::pin(sleep(with_jitter(self.pause).min(left))).await;
        self.pause = MAX_BACKOFF.min(2 * self.pause);
        true
    }
}

/// Counts the heavy writes that a node has in progress, to detect a burst.
#[derive(Debug, Default)]
pub(super) struct HeavyWrites {
    /// Each write in progress holds a clone.
    in_progress: Arc<()>,
    /// How many writes have exceeded [`MAX_HEAVY_WRITES`].
    excess: AtomicU64,
}

impl HeavyWrites {
    /// Counts a write until the result is dropped.
    fn begin(&self) -> Arc<()> {
        let guard = Arc::clone(&self.in_progress);
        let count = Arc::strong_count(&guard) - 1;
        if count > MAX_HEAVY_WRITES {
            self.excess.fetch_add(1, Ordering::Relaxed);
        }
        guard
    }
}

impl Node {
    /// As [`Node::commit`], but retries for a quarter of the timeout if the write came over the network. An
    /// embedded node's client has its own retries.
    pub(super) async fn commit_with_retries(
        &self,
        data: Bytes,
        options: &WriteOptions,
    ) -> Result<Outcome, RequestError> {
        let began = Instant::now();
        let excess_before = self.excess_requests();
        let count_as_heavy = || self.shared.heavy_writes.begin();
        let guard = (data.len() >= LARGE_WRITE_BYTES).then(count_as_heavy);
        match self.commit(data.clone(), options).await {
            Err(RequestError::Overloaded) if self.is_for_remote_caller => {}
            done => return done,
        }
        let _guard = guard.unwrap_or_else(count_as_heavy);
        Box::pin(self.retry_commit(&data, options, began, excess_before)).await
    }

    /// Retries a rejected write, unless this node has seen a burst since it began, or its client has gone.
    async fn retry_commit(
        &self,
        data: &Bytes,
        options: &WriteOptions,
        began: Instant,
        excess_before: u64,
    ) -> Result<Outcome, RequestError> {
        let may_retry = || self.excess_requests() == excess_before && !client_may_have_disconnected();
        let timeout = options.timeout.unwrap_or(self.config().request_timeout);
        // On a slow link, a retry takes as long as the first attempt, and must also end within the quarter.
        let retry_time = (timeout / 4).saturating_sub(began.elapsed());
        let mut backoff = Backoff::until(began + retry_time);
        // The condition can change during the pause.
        while may_retry() && backoff.wait().await && may_retry() {
            let left = timeout.saturating_sub(began.elapsed());
            let options = WriteOptions { timeout: Some(left), ..options.clone() };
            match self.commit(data.clone(), &options).await {
                Err(RequestError::Overloaded) => {}
                done => return done,
            }
        }
        Err(RequestError::Overloaded)
    }

    /// How many requests have exceeded this node's `max_requests`, or [`MAX_HEAVY_WRITES`].
    fn excess_requests(&self) -> u64 {
        self.node_metrics().overloaded.get() + self.shared.heavy_writes.excess.load(Ordering::Relaxed)
    }
}

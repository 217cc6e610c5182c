//! Retries the writes of HTTP and etcd clients that the leader rejects as overloaded.
//!
//! A leader with a slow disk rejects even a plain loop of large writes, although each only has to wait for
//! one sync. etcd's clients do not retry, so the node that has the request does. Unlike the leader, it knows
//! the deadline. A rejected attempt has no effect.
//!
//! A write that enters a long queue late times out there, and its outcome is unknown. So the retries are
//! brief, and a burst of writes gets none.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_client::client::with_jitter;
use raft_core::replica::Outcome;
use tokio::sync::Semaphore;

use super::{Node, RequestError, WriteOptions, sleep};

/// The pause before the first retry. It doubles with each retry.
const FIRST_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_millis(250);

/// The most writes that a node retries at a time. More rejected writes are a burst.
const MAX_RETRIED_WRITES: usize = 4;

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

/// Limits the writes that a node retries.
#[derive(Debug)]
pub(super) struct RetryLimit {
    permits: Semaphore,
    /// How many rejected writes have got no permit.
    excess: AtomicU64,
}

impl Default for RetryLimit {
    fn default() -> RetryLimit {
        RetryLimit { permits: Semaphore::new(MAX_RETRIED_WRITES), excess: AtomicU64::new(0) }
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
        let local_rejections = self.local_rejections();
        match self.commit(data.clone(), options).await {
            Err(RequestError::Overloaded) if self.is_for_remote_caller => {}
            done => return done,
        }
        Box::pin(self.retry_commit(&data, options, began, local_rejections)).await
    }

    /// Retries a rejected write, unless or until this node's own limits reject any request.
    async fn retry_commit(
        &self,
        data: &Bytes,
        options: &WriteOptions,
        began: Instant,
        local_rejections: u64,
    ) -> Result<Outcome, RequestError> {
        let limit = &self.shared.retry_limit;
        let Ok(_permit) = limit.permits.try_acquire() else {
            limit.excess.fetch_add(1, Ordering::Relaxed);
            return Err(RequestError::Overloaded);
        };
        let timeout = options.timeout.unwrap_or(self.config().request_timeout);
        let mut backoff = Backoff::until(began + timeout / 4);
        while self.local_rejections() == local_rejections && backoff.wait().await {
            let left = timeout.saturating_sub(began.elapsed());
            let options = WriteOptions { timeout: Some(left), ..options.clone() };
            match self.commit(data.clone(), &options).await {
                Err(RequestError::Overloaded) => {}
                done => return done,
            }
        }
        Err(RequestError::Overloaded)
    }

    /// How many requests have exceeded this node's `max_requests`, or its limit of retried writes.
    fn local_rejections(&self) -> u64 {
        self.node_metrics().overloaded.get() + self.shared.retry_limit.excess.load(Ordering::Relaxed)
    }
}

//! Exponential backoff for an embedded node's retries.

use std::time::{Duration, Instant};

use raft_common::system::with_jitter;

use crate::node::sleep;

/// The pause before the first retry. It doubles with each retry.
const FIRST_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_millis(250);

/// The pauses between the attempts of a write.
pub(super) struct Backoff {
    pause: Duration,
    retry_until: Instant,
}

impl Backoff {
    pub(super) fn until(retry_until: Instant) -> Backoff {
        Backoff { pause: FIRST_BACKOFF, retry_until }
    }

    /// Waits for the next attempt. Returns false at once if the time for retries has passed.
    pub(super) async fn wait(&mut self) -> bool {
        let left = self.retry_until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return false;
        }
        Box::pin(sleep(with_jitter(self.pause).min(left))).await;
        self.pause = MAX_BACKOFF.min(2 * self.pause);
        true
    }
}

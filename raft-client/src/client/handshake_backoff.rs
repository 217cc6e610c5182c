//! Delays new connections to a node after a TLS handshake has timed out. Handshakes are expensive, so
//! immediate retries would keep an overloaded node overloaded.

use std::time::Duration;

use raft_fork::sync::Mutex;
use tokio::time::{Instant, sleep_until};

use raft_common::system::with_jitter;

/// A timeout counts as a sign of overload only if the handshake had this much time. With less, the node may
/// just be distant.
const MIN_CONCLUSIVE_WAIT: Duration = Duration::from_millis(750);
const MIN_DELAY: Duration = Duration::from_millis(500);
const MAX_DELAY: Duration = Duration::from_secs(2);

/// The last delay before jitter, and its end. All calls to an endpoint share it.
#[derive(Debug, Default)]
pub(super) struct HandshakeBackoff(Mutex<Option<(Duration, Instant)>>);

impl HandshakeBackoff {
    pub(super) async fn wait(&self) {
        let Some((_, end)) = *self.0.lock() else { return };
        sleep_until(end).await;
    }

    /// Records the timeout of a handshake. Handshakes that began before the end of the last delay do not
    /// lengthen it, so concurrent timeouts count as one.
    pub(super) fn record_timeout(&self, began: Instant) {
        let mut last = self.0.lock();
        if began.elapsed() >= MIN_CONCLUSIVE_WAIT && last.is_none_or(|(_, end)| end <= began) {
            let delay = last.map_or(MIN_DELAY, |(delay, _)| MAX_DELAY.min(delay * 2));
            *last = Some((delay, Instant::now() + with_jitter(delay)));
        }
    }

    pub(super) fn reset(&self) {
        *self.0.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_delay_grows_with_each_round_of_conclusive_timeouts_until_a_reset() {
        let backoff = HandshakeBackoff::default();
        for _ in 0..2 {
            for (waited, max) in [(500, 0), (1000, 500), (1000, 1000), (500, 0), (1000, 2000), (1000, 2000)] {
                let began = Instant::now();
                tokio::time::sleep(Duration::from_millis(waited)).await;
                (0..10).for_each(|_| backoff.record_timeout(began));
                let failed = Instant::now();
                backoff.wait().await;
                assert!((max / 2..=max + 1).contains(&failed.elapsed().as_millis()), "{max}");
            }
            backoff.reset();
        }
    }
}

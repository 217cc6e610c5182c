//! Measures the duration of event-loop iterations, during which the replica cannot react to its election
//! timer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::metrics::histogram::Histogram;

/// Upper bounds of the histogram's buckets, in seconds.
const BUCKET_BOUNDS: [f64; 10] = [0.000_1, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5];

/// Durations of the event loop's iterations since the node started. Clones share the same data.
#[derive(Clone, Debug)]
pub(crate) struct LoopLatency {
    /// The durations in seconds.
    pub(crate) turns: Histogram,
    longest: Arc<AtomicU64>,
    latest: Arc<AtomicU64>,
}

impl LoopLatency {
    pub(crate) fn new() -> LoopLatency {
        let longest = Arc::default();
        let latest = Arc::default();
        LoopLatency { turns: Histogram::new(BUCKET_BOUNDS), longest, latest }
    }

    /// Records the duration of an iteration.
    pub(super) fn turn(&self, took: Duration) {
        self.turns.observe(took.as_secs_f64());
        self.longest.fetch_max(nanos(took), Ordering::Relaxed);
    }

    /// Records how late the timer fired.
    pub(super) fn late(&self, by: Duration) {
        self.latest.fetch_max(nanos(by), Ordering::Relaxed);
    }

    /// Returns the duration of the longest turn.
    pub(crate) fn longest(&self) -> Duration {
        Duration::from_nanos(self.longest.load(Ordering::Relaxed))
    }

    /// Returns the longest delay of the timer, whatever kept the thread busy.
    pub(crate) fn latest(&self) -> Duration {
        Duration::from_nanos(self.latest.load(Ordering::Relaxed))
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_maximum_latency_is_kept() {
        let loop_latency = LoopLatency::new();
        let millis = Duration::from_millis;
        for took in [3, 12, 5] {
            loop_latency.clone().turn(millis(took));
            loop_latency.late(millis(20 - took));
        }
        assert_eq!((loop_latency.longest(), loop_latency.latest()), (millis(12), millis(17)));
    }
}

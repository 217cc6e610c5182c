//! How long the last few operations took.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How many operations count.
const WINDOW_SIZE: usize = 8;
/// The minimum number for a meaningful median.
const MIN_SAMPLES: usize = 4;
/// Older samples are ignored.
const MAX_AGE: Duration = Duration::from_mins(1);

/// The durations of the last few operations. Adding one costs two atomic operations, and no lock.
#[derive(Debug)]
pub(crate) struct RecentDurations {
    started: Instant,
    next: AtomicU64,
    /// The end of each operation, in seconds since `started` and from 1, and its duration in milliseconds.
    /// Each has half of the bits. 0 stands for none.
    last: [AtomicU64; WINDOW_SIZE],
}

impl Default for RecentDurations {
    fn default() -> RecentDurations {
        RecentDurations { started: Instant::now(), next: AtomicU64::new(0), last: Default::default() }
    }
}

impl RecentDurations {
    pub(super) fn add(&self, now: Instant, took: Duration) {
        self.add_at(now - self.started, took);
    }

    fn add_at(&self, now: Duration, took: Duration) {
        let millis = u32::try_from(took.as_millis()).unwrap_or(u32::MAX);
        let slot = self.next.fetch_add(1, Ordering::Relaxed) as usize % WINDOW_SIZE;
        self.last[slot].store((now.as_secs() + 1) << 32 | u64::from(millis), Ordering::Relaxed);
    }

    /// Returns the median duration. `None` if there were too few in the last minute.
    pub(crate) fn median(&self) -> Option<Duration> {
        self.median_at(self.started.elapsed())
    }

    fn median_at(&self, now: Duration) -> Option<Duration> {
        let last = self.last.iter().map(|slot| slot.load(Ordering::Relaxed)).filter(|slot| *slot > 0);
        let is_recent = |slot: &u64| (slot >> 32) + MAX_AGE.as_secs() > now.as_secs();
        let mut took: Vec<u64> = last.filter(is_recent).map(|slot| slot & u64::from(u32::MAX)).collect();
        took.sort_unstable();
        (took.len() >= MIN_SAMPLES).then(|| Duration::from_millis(took[(took.len() - 1) / 2]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_typical_duration_ignores_rare_and_old_samples() {
        let recent = RecentDurations::default();
        let seconds = Duration::from_secs;
        let millis = Duration::from_millis;
        for took in [3, 400, 5] {
            recent.add_at(seconds(1), millis(took));
        }
        assert_eq!(recent.median_at(seconds(1)), None);
        recent.add_at(seconds(1), millis(4));
        assert_eq!(recent.median_at(seconds(1)), Some(millis(4)));
        for _ in 0..6 {
            recent.add_at(seconds(30), millis(400));
        }
        assert_eq!(recent.median_at(seconds(30)), Some(millis(400)));
        assert_eq!(recent.median_at(seconds(89)), Some(millis(400)));
        assert_eq!(recent.median_at(seconds(92)), None);
    }
}

//! Decides which slow operations are logged. When everything is slow, the log must not make it worse, so it
//! is limited to one line a second.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The time between two lines.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The log of slow operations.
#[derive(Debug)]
pub(crate) struct SlowLog {
    /// Operations that take at least so long are slow.
    threshold: Duration,
    started: Instant,
    /// When the next line may be written, in milliseconds since `started`.
    next: AtomicU64,
    /// The slow operations since the last line.
    unlogged: AtomicU64,
}

impl Default for SlowLog {
    fn default() -> SlowLog {
        SlowLog::new(Duration::ZERO)
    }
}

impl SlowLog {
    /// The target of the lines, by which a log filter selects them.
    pub(crate) const TARGET: &str = "raft_node::slow";

    /// A threshold of zero logs nothing.
    pub(crate) fn new(threshold: Duration) -> SlowLog {
        let threshold = if threshold.is_zero() { Duration::MAX } else { threshold };
        SlowLog { threshold, started: Instant::now(), next: AtomicU64::new(0), unlogged: AtomicU64::new(0) }
    }

    /// Decides whether to log an operation that took so long. Returns how many slow operations were not
    /// logged since the last line.
    pub(crate) fn should_log(&self, took: Duration) -> Option<u64> {
        if took < self.threshold { None } else { self.should_log_at(self.started.elapsed()) }
    }

    fn should_log_at(&self, now: Duration) -> Option<u64> {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let next = self.next.load(Relaxed);
        let later = millis(now + LOG_INTERVAL);
        if next <= millis(now) && self.next.compare_exchange(next, later, Relaxed, Relaxed).is_ok() {
            return Some(self.unlogged.swap(0, Relaxed));
        }
        self.unlogged.fetch_add(1, Relaxed);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_operations_are_logged_once_a_second() {
        let log = SlowLog::new(Duration::from_millis(5));
        assert_eq!(log.should_log(Duration::from_millis(4)), None);
        let seconds = Duration::from_secs_f64;
        assert_eq!(log.should_log_at(seconds(1.0)), Some(0));
        assert_eq!(log.should_log_at(seconds(1.5)), None);
        assert_eq!(log.should_log_at(seconds(1.9)), None);
        assert_eq!(log.should_log_at(seconds(2.0)), Some(2));
        assert_eq!(log.should_log_at(seconds(9.0)), Some(0));
    }

    #[test]
    fn zero_logs_nothing() {
        assert_eq!(SlowLog::new(Duration::ZERO).should_log(Duration::from_hours(1)), None);
    }
}

//! The response counters and the latency histogram of one route.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::api::metrics::{DurationHistogram, SlowLog};

/// The classes of status, 1xx to 5xx.
const CLASSES: usize = 5;
/// The codes of a class that are counted one by one. No higher one is in use.
const CODES: usize = 32;

/// The requests of one route.
#[derive(Debug, Default)]
pub(crate) struct RouteMetrics {
    /// By class and by the last two digits of the status.
    pub(crate) codes: [[AtomicU64; CODES]; CLASSES],
    pub(crate) times: DurationHistogram,
}

impl RouteMetrics {
    /// Counts a response, and its time if there is one.
    pub(crate) fn count(&self, status: u16, took: Option<Duration>) {
        let status = usize::from(status);
        let class = (status / 100).clamp(1, CLASSES) - 1;
        self.codes[class][(status % 100).min(CODES - 1)].fetch_add(1, Ordering::Relaxed);
        if let Some(took) = took {
            self.times.add(took);
        }
    }
}

/// Logs a request that took long.
pub(crate) fn log_if_slow(slow: &SlowLog, (method, route): (&str, &str), status: u16, took: Duration) {
    if let Some(unlogged) = slow.should_log(took) {
        tracing::warn!(
            target: SlowLog::TARGET,
            method,
            route,
            status,
            ?took,
            unlogged,
            "a request took long"
        );
    }
}

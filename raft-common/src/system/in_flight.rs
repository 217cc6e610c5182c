//! Counts in-flight calls.

use std::sync::atomic::{AtomicUsize, Ordering};

/// A call that is counted until this is dropped.
pub struct InFlightGuard<'a>(&'a AtomicUsize);

impl InFlightGuard<'_> {
    /// Adds a call to those that `calls` counts.
    pub fn begin(calls: &AtomicUsize) -> InFlightGuard<'_> {
        calls.fetch_add(1, Ordering::Relaxed);
        InFlightGuard(calls)
    }
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

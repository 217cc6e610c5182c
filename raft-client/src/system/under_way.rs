//! Counts calls as long as they are under way.

use std::sync::atomic::{AtomicUsize, Ordering};

/// A call that is counted until this is dropped.
pub struct UnderWay<'a>(&'a AtomicUsize);

impl UnderWay<'_> {
    /// Adds a call to those that `calls` counts.
    pub fn begin(calls: &AtomicUsize) -> UnderWay<'_> {
        calls.fetch_add(1, Ordering::Relaxed);
        UnderWay(calls)
    }
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

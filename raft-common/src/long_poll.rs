//! The wait of a long poll.

use std::time::Duration;

use tokio::time::Instant;

/// The time for which a node may hold a request. All attempts of a call share it, so that a failover late in
/// the wait still has the call's whole timeout.
#[derive(Clone, Copy, Debug)]
pub struct Hold {
    end: Instant,
}

impl Hold {
    /// Begins now.
    #[must_use]
    pub fn new(duration: Duration) -> Hold {
        Hold { end: Instant::now() + duration }
    }

    /// Returns the rest.
    #[must_use]
    pub fn left(self) -> Duration {
        self.end.saturating_duration_since(Instant::now())
    }

    /// Adds the rest to a path's query, as `wait_ms`.
    #[must_use]
    pub fn added_to(self, path: &str) -> String {
        let separator = if path.contains('?') { '&' } else { '?' };
        format!("{path}{separator}wait_ms={}", self.left().as_micros().div_ceil(1000))
    }
}

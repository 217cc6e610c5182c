//! Limits the logging of lost connections to one line after a delay, and one on reconnection.

use std::time::Duration;

use tokio::time::Instant;

/// Shorter outages are not logged: the peer was probably restarted.
const LOG_DELAY: Duration = Duration::from_secs(1);

/// The logging state of the connection to one peer.
#[derive(Debug, Default)]
pub(super) struct OutageLog {
    /// When the connection was lost. `None` while it is open, and before it was opened for the first time:
    /// the peer may not have been started yet.
    since: Option<Instant>,
    is_logged: bool,
}

impl OutageLog {
    /// Records that an open connection was lost.
    pub(super) fn begins(&mut self) {
        *self = OutageLog { since: Some(Instant::now()), is_logged: false };
    }

    /// Records that the peer runs and refuses the connection. That is an outage even if it was never open.
    pub(super) fn refused(&mut self) {
        self.since.get_or_insert_with(Instant::now);
    }

    /// Records that the connection is open. Returns whether the log should say so.
    pub(super) fn ends(&mut self) -> bool {
        std::mem::take(self).is_logged
    }

    /// Whether the log should say now that the connection is lost.
    pub(super) fn should_log(&mut self) -> bool {
        let has_changed = !self.is_logged && self.since.is_some_and(|since| since.elapsed() >= LOG_DELAY);
        self.is_logged |= has_changed;
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_disconnection_and_a_reconnection_are_each_logged_once() {
        let mut outage = OutageLog::default();
        advance(LOG_DELAY * 9).await;
        assert!(!outage.should_log() && !outage.ends(), "the peer was never there");
        outage.begins();
        assert!(!outage.should_log() && !outage.ends(), "it was back at once");
        outage.begins();
        advance(LOG_DELAY).await;
        let reported: Vec<bool> = (0..3).map(|_| outage.should_log()).collect();
        assert_eq!(reported, [true, false, false]);
        assert!(outage.ends() && !outage.ends());
    }
}

//! Decides what the log says about lost connections: one line once a connection is lost for a while, and one
//! when it is back.

use std::time::Duration;

use tokio::time::Instant;

/// A connection that is back earlier is not worth a line: the peer was restarted.
const LOG_DELAY: Duration = Duration::from_secs(1);

/// The connection to one peer, as the log tells of it.
#[derive(Debug, Default)]
pub(super) struct OutageLog {
    /// When the connection was lost. `None` while it is open, and before it was opened for the first time:
    /// the peer may not have been started yet.
    since: Option<Instant>,
    is_logged: bool,
}

impl OutageLog {
    /// Notes that an open connection was lost.
    pub(super) fn begins(&mut self) {
        *self = OutageLog { since: Some(Instant::now()), is_logged: false };
    }

    /// Notes that the connection is open. Returns whether the log should say so.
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
    async fn a_lost_connection_is_one_line_and_its_return_another() {
        let mut outage = OutageLog::default();
        advance(LOG_DELAY * 9).await;
        assert!(!outage.should_log() && !outage.ends(), "the peer was never there");
        outage.begins();
        assert!(!outage.should_log() && !outage.ends(), "it was back at once");
        outage.begins();
        advance(LOG_DELAY).await;
        let told: Vec<bool> = (0..3).map(|_| outage.should_log()).collect();
        assert_eq!(told, [true, false, false]);
        assert!(outage.ends() && !outage.ends());
    }
}

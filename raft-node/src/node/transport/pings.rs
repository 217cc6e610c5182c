//! Schedules the pings of a connection, and detects a peer that does not respond to them. TCP's timeouts are
//! not enough: a proxy acknowledges data that it never delivers, and only Linux has `TCP_USER_TIMEOUT`.
//!
//! A ping waits behind the messages that were sent before it. So pings are interleaved with bulk data, and
//! each gets extra time for the bytes between it and the previous one.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The time between two measurements of the round trip, and between two calls of [`Pings::tick`].
pub(super) const PING_INTERVAL: Duration = Duration::from_millis(500);

/// How long the peer of an idle connection may be silent.
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// The slowest link on which a large message does not time out.
const MIN_BYTES_PER_SECOND: usize = 8 << 10;

/// A ping follows after this many bytes of messages.
const BYTES_PER_PING: usize = 64 << 10;

/// The pings of one connection. The peer responds to them in order.
#[derive(Debug, Default)]
pub(super) struct Pings {
    unanswered: VecDeque<Ping>,
    /// The bytes of messages since the last ping.
    bytes: usize,
    /// The time since the last response. It is counted in ticks, which excludes a pause of this process.
    silence: Duration,
}

#[derive(Debug)]
pub(super) struct Ping {
    bytes_before: usize,
    /// When it was sent, if it measures the round trip.
    pub(super) sent: Option<Instant>,
}

impl Pings {
    /// Records a message that is about to be written. Returns whether a ping must follow it.
    pub(super) fn add_message(&mut self, bytes: usize) -> bool {
        self.bytes += bytes;
        let is_due = self.bytes >= BYTES_PER_PING;
        if is_due {
            self.push(None);
        }
        is_due
    }

    /// Begins to measure the round trip, unless that is in progress. Returns whether a ping must be sent.
    pub(super) fn measure(&mut self, now: Instant) -> bool {
        let is_due = self.unanswered.iter().all(|ping| ping.sent.is_none());
        if is_due {
            self.push(Some(now));
        }
        is_due
    }

    fn push(&mut self, sent: Option<Instant>) {
        self.unanswered.push_back(Ping { bytes_before: std::mem::take(&mut self.bytes), sent });
    }

    /// Records a response, and returns its ping.
    pub(super) fn answered(&mut self) -> Option<Ping> {
        self.silence = Duration::ZERO;
        self.unanswered.pop_front()
    }

    /// Returns for how long the peer has been silent, if that is too long.
    pub(super) fn tick(&mut self) -> Option<Duration> {
        self.silence += PING_INTERVAL;
        let bytes = self.unanswered.front().map_or(self.bytes, |ping| ping.bytes_before);
        let transmission = Duration::from_secs((bytes / MIN_BYTES_PER_SECOND) as u64);
        (self.silence >= PING_TIMEOUT + transmission).then_some(self.silence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_depends_on_the_size_of_one_message_and_not_on_the_backlog() {
        for (messages, bytes, seconds) in [(0, 0, 5), (10, 100, 5), (8000, 1024, 13), (8, 1 << 20, 133)] {
            let mut pings = Pings::default();
            for _ in 0..messages {
                pings.add_message(bytes);
            }
            assert!(pings.measure(Instant::now()));
            assert!(!pings.measure(Instant::now()));
            assert_eq!((0..1000).find_map(|_| pings.tick()), Some(Duration::from_secs(seconds)));
        }
    }

    #[test]
    fn a_backlog_on_a_slow_link_does_not_time_out() {
        let mut pings = Pings::default();
        let sent = (0..8000).filter(|_| pings.add_message(1024)).count();
        for _ in 0..sent {
            assert_eq!((0..2 * BYTES_PER_PING / MIN_BYTES_PER_SECOND).find_map(|_| pings.tick()), None);
            assert_eq!(pings.answered().unwrap().sent, None);
        }
        assert!(pings.answered().is_none());
    }
}

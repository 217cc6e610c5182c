//! Decides whether the event loop busy-polls briefly before it sleeps.
//!
//! To put a thread to sleep and to wake it on another core takes tens of microseconds in a virtual machine. A
//! peer or a caller on the same machine may respond as fast. So a node that has clients, or has just sent
//! messages, polls first if it has not waited long lately. That rules out a slow disk or network, and rare
//! requests. If polling fails all the same, or other threads need the core, the node pauses, so that it loses
//! about 2 % of its time at most. The same pause applies when a busy node lets other threads go first.
//!
//! Polling gives 1.10 times the reads on one connection, on three nodes with disks.

use std::time::Duration;

use tokio::time::Instant;

/// How long to poll at most.
pub(super) const MAX_POLL_TIME: Duration = Duration::from_micros(100);

/// A wait of up to this length is short. It includes the time to wake up.
const SHORT_WAIT: Duration = Duration::from_micros(200);

/// Polling needs this many short waits. A long wait halves their count, which is capped at four times this.
const MIN_SHORT_WAITS: u32 = 16;

/// The approximate time saved by not sleeping.
const SAVING_PER_POLL: Duration = Duration::from_micros(25);

/// The maximum savings that can offset later losses. A virtual machine can stall for milliseconds, for
/// example to get a page of memory.
const MAX_SAVINGS: Duration = Duration::from_millis(20);

/// A loss that savings do not offset causes a pause of this many times its length, up to `MAX_PAUSE`.
const PAUSE_FACTOR: u32 = 50;
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// A thread that keeps the core for longer is CPU-bound, and is not a peer or a caller.
const MAX_YIELD_TIME: Duration = Duration::from_millis(2);

/// Tracks whether busy polling has saved time recently.
#[derive(Debug, Default)]
pub(super) struct BusyPollPolicy {
    short_waits: u32,
    saved: Duration,
    paused_until: Option<Instant>,
}

impl BusyPollPolicy {
    pub(super) fn should_poll(&self, now: Instant) -> bool {
        self.short_waits >= MIN_SHORT_WAITS && !self.is_paused(now)
    }

    /// Whether the loop must neither poll nor yield to other threads.
    pub(super) fn is_paused(&self, now: Instant) -> bool {
        self.paused_until.is_some_and(|until| now < until)
    }

    /// Records how long other threads have kept the core that the loop gave them.
    pub(super) fn record_yield(&mut self, now: Instant, took: Duration) {
        if took > MAX_YIELD_TIME {
            self.record_poll(now, took, false);
        }
    }

    /// Records how long the loop has waited for input, polling or not.
    pub(super) fn record_wait(&mut self, took: Duration) {
        self.short_waits = if took <= SHORT_WAIT {
            (self.short_waits + 1).min(4 * MIN_SHORT_WAITS)
        } else {
            self.short_waits / 2
        };
    }

    /// Records how long the loop has polled, and whether something has arrived. If that took much longer than
    /// planned, another thread had the core, and a sleeping loop would have got it back sooner.
    pub(super) fn record_poll(&mut self, now: Instant, took: Duration, has_arrived: bool) {
        if has_arrived && took <= SHORT_WAIT {
            self.saved = (self.saved + SAVING_PER_POLL).min(MAX_SAVINGS);
        } else {
            self.paused_until = Some(now + (took.saturating_sub(self.saved) * PAUSE_FACTOR).min(MAX_PAUSE));
            self.saved = self.saved.saturating_sub(took);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the share of the time in which the loop polls, if it has to wait for these times in turn.
    /// Polling ends after `longest`.
    fn share(micros: &[u64], longest: Duration) -> f64 {
        let began = Instant::now();
        let mut now = began;
        let mut polling = BusyPollPolicy::default();
        let mut polled = Duration::ZERO;
        for wait in micros.iter().cycle().take(10_000).map(|micros| Duration::from_micros(*micros)) {
            if polling.should_poll(now) {
                let took = wait.min(longest);
                polled += took;
                polling.record_poll(now + took, took, took == wait);
            }
            polling.record_wait(wait);
            now += wait;
        }
        polled.div_duration_f64(now - began)
    }

    #[test]
    fn the_loop_polls_while_requests_follow_quickly() {
        assert!(share(&[60, 20], MAX_POLL_TIME) > 0.99);
        assert!(share(&[60, 20, 60, 20, 60, 150], MAX_POLL_TIME) > 0.8, "one late answer changes nothing");
        let mut rare = [40; 1000];
        rare[999] = 4000;
        assert!(share(&rare, Duration::MAX) > 0.99, "nor does a rare stall");
    }

    #[test]
    fn the_loop_stops_yielding_to_a_thread_that_never_sleeps() {
        let now = Instant::now();
        let mut polling = BusyPollPolicy::default();
        polling.record_yield(now, MAX_YIELD_TIME / 2);
        assert!(!polling.is_paused(now));
        polling.record_yield(now, 2 * MAX_YIELD_TIME);
        assert!(
            polling.is_paused(now + 99 * MAX_YIELD_TIME) && !polling.is_paused(now + 100 * MAX_YIELD_TIME)
        );
    }

    #[test]
    fn the_loop_rarely_polls_if_polling_finds_nothing() {
        assert_eq!(share(&[300], MAX_POLL_TIME), 0.0, "a disk");
        assert_eq!(share(&[60, 20, 20, 20, 300], MAX_POLL_TIME), 0.0, "a disk among short waits");
        assert_eq!(share(&[60, 10_000], MAX_POLL_TIME), 0.0, "rare requests");
        assert!(share(&[150], MAX_POLL_TIME) < 0.02, "answers that just miss it");
        let mut stalls = [20; 20];
        stalls[19] = 3000;
        assert!(share(&stalls, Duration::MAX) < 0.03, "another thread takes the core");
    }
}

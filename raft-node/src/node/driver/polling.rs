//! Decides whether the event loop polls for a moment before it sleeps.
//!
//! To put a thread to sleep and to wake it on another core takes tens of microseconds in a virtual machine. A
//! peer or a caller on the same machine may answer as fast. So a node that has clients, or has just sent
//! messages, polls first if it has not waited long lately. That rules out a slow disk or network, and rare
//! requests. If polling fails all the same, or other threads need the core, the node pauses, so that it loses
//! about 2 % of its time at most. The same pause applies when a busy node lets other threads go first.

use std::time::Duration;

use tokio::time::Instant;

/// How long to poll at most.
pub(super) const LONGEST: Duration = Duration::from_micros(100);

/// A wait of up to this length is short. It includes the time to wake up.
const SHORT: Duration = Duration::from_micros(200);

/// Polling needs so many short waits. A long wait halves their count, which ends at four times this.
const STREAK: u32 = 16;

/// About what it saves not to sleep.
const SAVED: Duration = Duration::from_micros(25);

/// The most savings that can make up for later losses. A virtual machine can stand still for milliseconds,
/// for example to get a page of memory.
const MOST_SAVED: Duration = Duration::from_millis(20);

/// A loss that is not made up for causes a pause of so many times its length, up to the longest.
const PAUSE: u32 = 50;
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// A thread that keeps the core for longer is no peer or caller. It never sleeps, and takes what it gets.
const SLICE: Duration = Duration::from_millis(2);

/// What polling has gained lately.
#[derive(Debug, Default)]
pub(super) struct Polling {
    short_waits: u32,
    saved: Duration,
    paused_until: Option<Instant>,
}

impl Polling {
    pub(super) fn pays(&self, now: Instant) -> bool {
        self.short_waits >= STREAK && !self.is_paused(now)
    }

    /// Whether the loop must neither poll nor give way to other threads.
    pub(super) fn is_paused(&self, now: Instant) -> bool {
        self.paused_until.is_some_and(|until| now < until)
    }

    /// Notes how long other threads have kept the core that the loop gave them.
    pub(super) fn gave_way(&mut self, now: Instant, took: Duration) {
        if took > SLICE {
            self.ended(now, took, false);
        }
    }

    /// Notes how long the loop has waited for a turn, polling or not.
    pub(super) fn waited(&mut self, took: Duration) {
        self.short_waits =
            if took <= SHORT { (self.short_waits + 1).min(4 * STREAK) } else { self.short_waits / 2 };
    }

    /// Notes how long the loop has polled, and whether something has arrived. If that took much longer than
    /// planned, another thread had the core, and a sleeping loop would have got it back sooner.
    pub(super) fn ended(&mut self, now: Instant, took: Duration, has_arrived: bool) {
        if has_arrived && took <= SHORT {
            self.saved = (self.saved + SAVED).min(MOST_SAVED);
        } else {
            self.paused_until = Some(now + (took.saturating_sub(self.saved) * PAUSE).min(LONGEST_PAUSE));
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
        let mut polling = Polling::default();
        let mut polled = Duration::ZERO;
        for wait in micros.iter().cycle().take(10_000).map(|micros| Duration::from_micros(*micros)) {
            if polling.pays(now) {
                let took = wait.min(longest);
                polled += took;
                polling.ended(now + took, took, took == wait);
            }
            polling.waited(wait);
            now += wait;
        }
        polled.div_duration_f64(now - began)
    }

    #[test]
    fn the_loop_polls_while_answers_come_soon() {
        assert!(share(&[60, 20], LONGEST) > 0.99);
        assert!(share(&[60, 20, 60, 20, 60, 150], LONGEST) > 0.8, "one late answer changes nothing");
        let mut rare = [40; 1000];
        rare[999] = 4000;
        assert!(share(&rare, Duration::MAX) > 0.99, "nor does a rare stall");
    }

    #[test]
    fn the_loop_stops_giving_way_to_a_thread_that_never_sleeps() {
        let now = Instant::now();
        let mut polling = Polling::default();
        polling.gave_way(now, SLICE / 2);
        assert!(!polling.is_paused(now));
        polling.gave_way(now, 2 * SLICE);
        assert!(polling.is_paused(now + 99 * SLICE) && !polling.is_paused(now + 100 * SLICE));
    }

    #[test]
    fn the_loop_hardly_polls_if_that_does_not_pay() {
        assert_eq!(share(&[300], LONGEST), 0.0, "a disk");
        assert_eq!(share(&[60, 20, 20, 20, 300], LONGEST), 0.0, "a disk among short waits");
        assert_eq!(share(&[60, 10_000], LONGEST), 0.0, "rare requests");
        assert!(share(&[150], LONGEST) < 0.02, "answers that just miss it");
        let mut stalls = [20; 20];
        stalls[19] = 3000;
        assert!(share(&stalls, Duration::MAX) < 0.03, "another thread takes the core");
    }
}

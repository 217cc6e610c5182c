//! Decides when requests begin.
//!
//! In a closed loop, each caller sends its next request once the last one is answered: a slow server gets
//! fewer requests. In an open loop, requests are due at fixed times, as if they came from many users who do
//! not know of each other. A request waits if all callers are busy then, and its latency includes the wait.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

/// Requests of an open loop become due at multiples of this, so that the thread that keeps the time needs
/// little of the processor. Tokio's timers are too coarse: they have whole milliseconds.
const STEP: Duration = Duration::from_micros(200);

/// When the requests of all callers begin.
pub(crate) struct Pacer {
    deadline: Instant,
    max_ops: u64,
    begun: Cell<u64>,
    schedule: Option<Schedule>,
}

/// The times of an open loop.
struct Schedule {
    times: DueTimes,
    /// Has a permit for each request that is due and has not begun. Closed once it is time to stop.
    due: Arc<Semaphore>,
    clock: Thread,
}

#[derive(Clone, Copy)]
struct DueTimes {
    began: Instant,
    /// Requests a second.
    rate: f64,
}

impl DueTimes {
    /// Returns when a request is due. The first has the number 0.
    fn of(self, number: u64) -> Instant {
        let nanos = (number as f64 * 1e9 / self.rate).round() as u64;
        let step = STEP.as_nanos() as u64;
        self.began + Duration::from_nanos(nanos.div_ceil(step) * step)
    }
}

impl Pacer {
    /// Begins now, and ends after `length` or `max_ops` requests. `rate` is for an open loop: how many
    /// requests are due each second.
    pub(crate) fn new(rate: Option<f64>, length: Duration, max_ops: u64) -> Rc<Pacer> {
        let began = Instant::now();
        let deadline = began + length;
        let schedule = rate.map(|rate| {
            let times = DueTimes { began, rate };
            let due = Arc::new(Semaphore::new(0));
            let shared = Arc::clone(&due);
            let clock = thread::spawn(move || keep_time(times, deadline, &shared)).thread().clone();
            Schedule { times, due, clock }
        });
        Rc::new(Pacer { deadline, max_ops, begun: Cell::new(0), schedule })
    }

    /// Waits until the next request is due, and returns when that was. Returns `None` when it is time to
    /// stop.
    pub(crate) async fn next(&self) -> Option<Instant> {
        let permit = match &self.schedule {
            Some(schedule) => Some(schedule.due.acquire().await.ok()?),
            None => None,
        };
        let number = self.begun.get();
        let now = Instant::now();
        if number >= self.max_ops || now >= self.deadline {
            self.stop();
            return None;
        }
        self.begun.set(number + 1);
        if let Some(permit) = permit {
            permit.forget();
        }
        Some(self.schedule.as_ref().map_or(now, |schedule| schedule.times.of(number)))
    }

    /// Returns how many requests of an open loop were due in time but have not begun, because all callers
    /// were busy.
    pub(crate) fn not_begun(&self) -> u64 {
        self.schedule.as_ref().map_or(0, |schedule| schedule.due.available_permits() as u64)
    }

    fn stop(&self) {
        if let Some(schedule) = &self.schedule {
            schedule.due.close();
            schedule.clock.unpark();
        }
    }
}

impl Drop for Pacer {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Adds a permit for each request at the time at which it is due.
fn keep_time(times: DueTimes, deadline: Instant, due: &Semaphore) {
    let mut reported = 0;
    while !due.is_closed() {
        let now = Instant::now();
        if now >= deadline {
            due.close();
            return;
        }
        let mut new = 0;
        while times.of(reported + new as u64) <= now {
            new += 1;
        }
        due.add_permits(new);
        reported += new as u64;
        thread::park_timeout(times.of(reported).min(deadline).saturating_duration_since(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_due_at_even_times() {
        let times = DueTimes { began: Instant::now(), rate: 10_000.0 };
        let after = |number| (times.of(number) - times.began).as_micros();
        assert_eq!([0, 1, 2, 3, 10_000].map(after), [0, 200, 200, 400, 1_000_000]);
    }

    #[tokio::test]
    async fn a_request_that_waited_is_due_at_its_time() {
        let pacer = Pacer::new(Some(1000.0), Duration::from_mins(1), 3);
        let first = pacer.next().await.unwrap();
        // The only caller is busy.
        thread::sleep(Duration::from_millis(20));
        assert_eq!(pacer.next().await.unwrap() - first, Duration::from_millis(1));
        assert_eq!(pacer.next().await.unwrap() - first, Duration::from_millis(2));
        assert!(pacer.not_begun() > 0);
        assert!(pacer.next().await.is_none());
    }

    #[tokio::test]
    async fn a_closed_loop_waits_for_nothing() {
        let pacer = Pacer::new(None, Duration::from_mins(1), 1);
        assert!(pacer.next().await.is_some());
        assert!(pacer.next().await.is_none());
        let over = Pacer::new(None, Duration::ZERO, 1);
        assert!(over.next().await.is_none());
    }
}

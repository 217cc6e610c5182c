//! The limits on each single request: how large it may be and how long it may take to arrive. Also how near
//! clients have come to them, and how often requests were refused because of them.

use std::time::Duration;

use raft_fork::sync::Mutex;
use tokio::time::Instant;

use super::body;
use super::problem::{Code, Problem};
use crate::api::figures::Figure;
use crate::settings::limits::Limits;

/// How long a peak is reported at least.
const PEAK: Duration = Duration::from_secs(60);

/// A limit on each request.
#[derive(Debug)]
pub(crate) struct Bound {
    most: u64,
    refused: Figure,
    /// The highest value in the present period, and in the one before it.
    highest: Figure,
    before: Figure,
    /// When the present period began.
    since: Mutex<Instant>,
}

impl Bound {
    fn new(most: usize) -> Bound {
        Bound {
            most: most as u64,
            refused: Figure::default(),
            highest: Figure::default(),
            before: Figure::default(),
            since: Mutex::new(Instant::now()),
        }
    }

    fn of(most: Duration) -> Bound {
        Bound::new(usize::try_from(most.as_millis()).unwrap_or(usize::MAX))
    }

    /// Returns the limit, in bytes or milliseconds.
    pub(crate) fn most(&self) -> u64 {
        self.most
    }

    /// Records what an accepted request has used.
    pub(super) fn saw(&self, used: usize) {
        self.highest.raise(used as u64);
    }

    /// Records a refused request.
    pub(crate) fn refuse(&self) {
        self.refused.add_one();
    }

    /// Returns how many requests were refused.
    pub(crate) fn refused(&self) -> u64 {
        self.refused.get()
    }

    /// Returns the most that a request used in the last minute, or since the last call if that was earlier.
    pub(crate) fn peak(&self) -> u64 {
        let mut since = self.since.lock();
        let highest = self.highest.get();
        let before = self.before.get();
        if since.elapsed() >= PEAK {
            *since = Instant::now();
            self.before.set(highest);
            self.highest.set(0);
        }
        highest.max(before)
    }
}

/// What a client was too slow with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Slow {
    Head,
    Body,
}

/// The limits on each request of a server.
#[derive(Debug)]
pub(crate) struct Bounds {
    /// The request line and headers, in bytes.
    pub(crate) head: Bound,
    /// From their first byte to their last, in milliseconds.
    pub(crate) head_time: Bound,
    /// The body, in bytes. A value is a part of it.
    pub(crate) body: Bound,
    /// From when the node begins to wait for the body, in milliseconds.
    pub(crate) body_time: Bound,
}

impl Bounds {
    /// The limits of a server whose values have at most `max_value` bytes.
    pub(crate) fn new(limits: &Limits, max_value: usize) -> Bounds {
        Bounds {
            head: Bound::new(limits.head_bytes),
            head_time: Bound::of(limits.head_timeout),
            body: Bound::new(body::limit(max_value)),
            body_time: Bound::of(limits.body_timeout),
        }
    }

    /// Counts the error if a body, or a part of it, was too large.
    pub(crate) fn counted<'a>(&self, problem: &'a Problem) -> &'a Problem {
        if problem.code == Code::TooLarge && problem.reason.is_none() {
            self.body.refuse();
        }
        problem
    }

    /// Returns the largest request line and headers together.
    pub(crate) fn head_bytes(&self) -> usize {
        self.head.most as usize
    }

    /// Returns how long the request line and headers may take, from their first byte.
    pub(super) fn head_timeout(&self) -> Duration {
        Duration::from_millis(self.head_time.most)
    }

    /// Returns how long a body may take in total.
    pub(crate) fn body_timeout(&self) -> Duration {
        Duration::from_millis(self.body_time.most)
    }
}

impl Default for Bounds {
    fn default() -> Bounds {
        Bounds::new(&Limits::default(), crate::settings::config::MAX_VALUE_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_peak_is_reported_for_a_minute_and_then_forgotten() {
        let bound = Bound::new(100);
        bound.saw(70);
        bound.saw(50);
        assert_eq!((bound.peak(), bound.peak()), (70, 70));
        tokio::time::advance(PEAK).await;
        assert_eq!(bound.peak(), 70);
        bound.saw(10);
        assert_eq!(bound.peak(), 70, "it may have been a moment ago");
        tokio::time::advance(PEAK).await;
        assert_eq!((bound.peak(), bound.peak()), (70, 10));
    }
}

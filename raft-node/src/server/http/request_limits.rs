//! The size and time limits of a single request, with their peak usage and rejection counts.

use std::time::Duration;

use hyper::http::request::Parts;
use raft_fork::sync::Mutex;
use tokio::time::Instant;

use super::body;
use super::problem::{Code, Problem};
use crate::api::metrics::AtomicMetric;
use crate::settings::limits::Limits;

/// The maximum number of requests in flight on a multiplexed or HTTP/2 connection. Further requests wait.
pub(super) const MAX_IN_FLIGHT: usize = 1024;

/// Returns the size of the request line and headers, as most clients write them in HTTP/1.1.
pub(super) fn head_bytes(parts: &Parts) -> usize {
    let target = parts.uri.path_and_query().map_or(0, |target| target.as_str().len());
    let line = parts.method.as_str().len() + target + "  HTTP/1.1\r\n".len();
    let headers =
        parts.headers.iter().map(|(name, value)| name.as_str().len() + value.len() + ": \r\n".len());
    line + headers.sum::<usize>() + "\r\n".len()
}

/// How long a peak is reported at least.
const PEAK_WINDOW: Duration = Duration::from_mins(1);

/// A limit on each request.
#[derive(Debug)]
pub(crate) struct RequestLimit {
    max: u64,
    refused: AtomicMetric,
    /// The highest value in the present period, and in the one before it.
    highest: AtomicMetric,
    before: AtomicMetric,
    /// When the present period began.
    since: Mutex<Instant>,
}

impl RequestLimit {
    fn new(max: usize) -> RequestLimit {
        RequestLimit {
            max: max as u64,
            refused: AtomicMetric::default(),
            highest: AtomicMetric::default(),
            before: AtomicMetric::default(),
            since: Mutex::new(Instant::now()),
        }
    }

    fn of(max: Duration) -> RequestLimit {
        RequestLimit::new(usize::try_from(max.as_millis()).unwrap_or(usize::MAX))
    }

    /// Returns the limit, in bytes or milliseconds.
    pub(crate) fn max(&self) -> u64 {
        self.max
    }

    /// Records what an accepted request has used.
    pub(crate) fn observe(&self, used: usize) {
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
        if since.elapsed() >= PEAK_WINDOW {
            *since = Instant::now();
            self.before.set(highest);
            self.highest.set(0);
        }
        highest.max(before)
    }
}

/// What a client was too slow with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestPart {
    Head,
    Body,
}

/// The limits on each request of a server.
#[derive(Debug)]
pub(crate) struct RequestLimits {
    /// The request line and headers, in bytes.
    pub(crate) head: RequestLimit,
    /// From their first byte to their last, in milliseconds.
    pub(crate) head_time: RequestLimit,
    /// The body, in bytes. A value is a part of it.
    pub(crate) body: RequestLimit,
    /// From when the node begins to wait for the body, in milliseconds.
    pub(crate) body_time: RequestLimit,
}

impl RequestLimits {
    /// The limits of a server whose values have at most `max_value` bytes.
    pub(crate) fn new(limits: &Limits, max_value: usize) -> RequestLimits {
        RequestLimits {
            head: RequestLimit::new(limits.head_bytes),
            head_time: RequestLimit::of(limits.head_timeout),
            body: RequestLimit::new(body::limit(max_value)),
            body_time: RequestLimit::of(limits.body_timeout),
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
        self.head.max as usize
    }

    /// Returns how long the request line and headers may take, from their first byte.
    pub(super) fn head_timeout(&self) -> Duration {
        Duration::from_millis(self.head_time.max)
    }

    /// Returns how long a body may take in total.
    pub(crate) fn body_timeout(&self) -> Duration {
        Duration::from_millis(self.body_time.max)
    }
}

impl Default for RequestLimits {
    fn default() -> RequestLimits {
        RequestLimits::new(&Limits::default(), crate::settings::config::MAX_VALUE_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_peak_is_reported_for_a_minute_and_then_forgotten() {
        let bound = RequestLimit::new(100);
        bound.observe(70);
        bound.observe(50);
        assert_eq!((bound.peak(), bound.peak()), (70, 70));
        tokio::time::advance(PEAK_WINDOW).await;
        assert_eq!(bound.peak(), 70);
        bound.observe(10);
        assert_eq!(bound.peak(), 70, "it may have been a moment ago");
        tokio::time::advance(PEAK_WINDOW).await;
        assert_eq!((bound.peak(), bound.peak()), (70, 10));
    }
}

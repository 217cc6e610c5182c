//! Waits for another thread without a lock, which a forked child could inherit in its locked state.

use std::thread;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_micros(50);

/// Retries until success or timeout. The first attempt does not read the clock.
pub fn poll<T>(timeout: Duration, attempt: impl Fn() -> Option<T>) -> Option<T> {
    attempt().or_else(|| {
        let deadline = Instant::now() + timeout;
        loop {
            thread::sleep(POLL_INTERVAL);
            let result = attempt();
            if result.is_some() || Instant::now() >= deadline {
                return result;
            }
        }
    })
}

//! What nodes and clients need from the operating system: threads, text and settings.

pub mod background;
pub mod characters;
pub mod in_flight;
pub mod secrets;
pub mod setting_file;
pub mod setting_names;
pub mod setting_text;
pub mod single_flight;
#[cfg(any(test, feature = "testing"))]
pub mod test_clock;
pub mod text;
pub mod text_stream;
pub mod threads;

use std::time::Duration;

/// Returns the wall clock's time, in microseconds since 1970.
pub fn unix_micros() -> u64 {
    let since = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

/// Returns a random duration between half of `max` and `max`.
#[must_use]
pub fn with_jitter(max: Duration) -> Duration {
    // Without random numbers, all clients pause for the same time. That is slower, but not wrong.
    let share = getrandom::u32().unwrap_or(u32::MAX) % 1000;
    max / 2 + max * share / 2000
}

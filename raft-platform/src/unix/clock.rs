//! The clock of leases, and the resolution of timers.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
/// On macOS, this clock also counts the time that the host sleeps.
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// Returns the time since an arbitrary moment, including the time that the host has slept.
#[must_use]
pub fn now() -> Duration {
    clock_gettime(CLOCK).try_into().unwrap_or_default()
}

/// Does nothing: timers already have a resolution of a millisecond or better.
pub fn request_precise_timers() {}

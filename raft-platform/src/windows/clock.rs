//! The clock of leases, and the resolution of timers.

use std::sync::Once;
use std::time::Duration;

use windows_sys::Win32::Media::timeBeginPeriod;
use windows_sys::Win32::System::Performance::{QueryPerformanceCounter, QueryPerformanceFrequency};

/// Returns the time since the host started, including the time that it has slept.
#[must_use]
pub fn now() -> Duration {
    let mut ticks = 0;
    let mut frequency = 1;
    // SAFETY: each function writes one integer. Neither fails since Windows XP.
    unsafe {
        QueryPerformanceCounter(&raw mut ticks);
        QueryPerformanceFrequency(&raw mut frequency);
    }
    let ticks = ticks.cast_unsigned();
    let frequency = frequency.cast_unsigned();
    let nanos = u128::from(ticks % frequency) * 1_000_000_000 / u128::from(frequency);
    Duration::new(ticks / frequency, nanos as u32)
}

/// Asks for timers with a resolution of 1 ms instead of 15.6 ms, until the process ends.
pub fn request_precise_timers() {
    static REQUESTED: Once = Once::new();
    REQUESTED.call_once(|| {
        // SAFETY: it takes only a number. If it fails, timers keep their resolution.
        unsafe { timeBeginPeriod(1) };
    });
}

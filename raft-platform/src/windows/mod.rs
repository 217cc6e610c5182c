//! Windows 10 and later.

pub mod child;
pub mod clock;
pub(crate) mod fs;
pub(crate) mod net;
pub mod permissions;
pub mod process;
pub mod process_tree;
pub mod signals;
pub mod watchdog;

use std::io;

use windows_sys::core::BOOL;

/// Windows has no systemd.
pub mod service {
    /// Does nothing.
    pub fn notify(_: &'static str) {}
}

/// Converts the result of a function that returns zero on failure.
fn check(succeeded: BOOL) -> io::Result<()> {
    if succeeded == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn has_code(error: &io::Error, codes: &[u32]) -> bool {
    error.raw_os_error().is_some_and(|code| codes.contains(&code.cast_unsigned()))
}

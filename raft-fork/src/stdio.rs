//! Keeps files and sockets away from the descriptors of stdin, stdout and stderr.
//!
//! A program may close these three, as daemons do. The next file or socket would get the free number, and
//! whatever any library then prints would be written into it: into the log, for example.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsRawFd, IntoRawFd, RawFd};

/// The first descriptor that is not a standard one.
const FIRST_NON_STDIO: RawFd = 3;

/// Opens `/dev/null` in place of each standard descriptor that is closed, so that nothing else gets its
/// number.
pub(crate) fn reopen_closed_stdio() {
    for descriptor in 0..FIRST_NON_STDIO {
        // SAFETY: this only reads flags, and accepts any number.
        if unsafe { libc::fcntl(descriptor, libc::F_GETFD) } == -1 {
            // The kernel returns the lowest free descriptor. If the program has just taken that, this file is
            // not needed. Without `/dev/null`, the caller continues unprotected.
            let null = OpenOptions::new().read(true).write(true).open("/dev/null").ok();
            if let Some(null) = null.filter(|null| null.as_raw_fd() < FIRST_NON_STDIO) {
                // It stays open.
                let _ = null.into_raw_fd();
            }
        }
    }
}

/// Gives a file another number if it has a standard one: the program may have closed that after
/// [`reopen_closed_stdio`].
pub(crate) fn avoid_stdio_descriptor(file: File) -> io::Result<File> {
    // A copy never gets a standard number.
    if file.as_raw_fd() < FIRST_NON_STDIO { file.try_clone() } else { Ok(file) }
}

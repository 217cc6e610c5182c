//! Prevents forks while a descriptor is being opened and registered.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use crate::{descriptors, poll, stdio};

/// The number of descriptors that are being opened, or [`FORKING`].
static ACTIVE_GUARDS: AtomicU32 = AtomicU32::new(0);
const FORKING: u32 = u32::MAX;

/// The number of forks in this process's ancestry since the fork handlers were installed.
static FORK_COUNT: AtomicU32 = AtomicU32::new(0);

/// How long a fork and a [`ForkGuard`] wait for each other. If `open` hangs because of the disk, forks must
/// still work.
const WAIT_TIMEOUT: Duration = Duration::from_millis(500);

thread_local! {
    /// Whether this thread is forking and has blocked new guards.
    static IS_FORKING: Cell<bool> = const { Cell::new(false) };
}

/// Delays forks while a descriptor is opened and registered. Drop it right after that.
#[derive(Debug)]
pub struct ForkGuard {
    counted: bool,
}

impl ForkGuard {
    /// Waits until no fork is in progress. What is opened next does not get the descriptor of stdin, stdout
    /// or stderr, even if the program has closed them.
    #[must_use]
    pub fn begin() -> ForkGuard {
        install_fork_handlers();
        stdio::reopen_closed_stdio();
        let enter = || {
            let entered = ACTIVE_GUARDS.try_update(Ordering::AcqRel, Ordering::Acquire, |guards| {
                (guards != FORKING).then(|| guards + 1)
            });
            entered.ok()
        };
        ForkGuard { counted: poll(WAIT_TIMEOUT, enter).is_some() }
    }

    /// Registers a socket, so that forked children close it.
    pub fn note(&self, socket: &impl AsFd) {
        let socket = socket.as_fd().as_raw_fd();
        if let Some(cookie) = descriptors::assign_cookie(socket) {
            descriptors::register(socket, cookie);
        }
    }

    pub(crate) fn register_file(&self, file: File) -> io::Result<File> {
        let file = stdio::avoid_stdio_descriptor(file)?;
        descriptors::register(file.as_raw_fd(), descriptors::FILE);
        Ok(file)
    }

    /// Returns false in a forked child, which has closed the file already.
    pub(crate) fn unregister_file(&self, file: &File) -> bool {
        descriptors::unregister_file(file.as_raw_fd())
    }
}

impl Drop for ForkGuard {
    fn drop(&mut self) {
        if self.counted {
            // In a child that was forked meanwhile, the count starts at 0 again.
            let leave = |guards: u32| guards.checked_sub(1).filter(|_| guards != FORKING);
            let _ = ACTIVE_GUARDS.try_update(Ordering::AcqRel, Ordering::Acquire, leave);
        }
    }
}

/// Returns a number that differs between a process and its forked children.
pub(crate) fn fork_count() -> u32 {
    FORK_COUNT.load(Ordering::Relaxed)
}

/// Registers the functions below, which the C library calls around each fork.
pub(crate) fn install_fork_handlers() {
    static INSTALLED: AtomicBool = AtomicBool::new(false);
    // Do not use `Once`: if a child were forked while it runs, the child would wait forever.
    if !INSTALLED.load(Ordering::Relaxed) && !INSTALLED.swap(true, Ordering::Relaxed) {
        // SAFETY: the functions exist as long as this library. If the library is unloaded, the C library
        // removes them.
        let failed = unsafe {
            libc::pthread_atfork(Some(prepare_fork), Some(after_fork_in_parent), Some(after_fork_in_child))
        } != 0;
        // If there was not enough memory, the next guard retries.
        INSTALLED.store(!failed, Ordering::Relaxed);
    }
}

/// Runs in the parent before the fork. Waits until no descriptor is being opened, and blocks new guards. If
/// one `open` hangs, this times out, and does not block the others.
unsafe extern "C" fn prepare_fork() {
    let close = || ACTIVE_GUARDS.compare_exchange(0, FORKING, Ordering::AcqRel, Ordering::Acquire).ok();
    IS_FORKING.set(poll(WAIT_TIMEOUT, close).is_some());
}

/// Runs in the parent after the fork.
unsafe extern "C" fn after_fork_in_parent() {
    if IS_FORKING.replace(false) {
        ACTIVE_GUARDS.store(0, Ordering::Release);
    }
}

/// Runs in the child, which has only this thread.
unsafe extern "C" fn after_fork_in_child() {
    FORK_COUNT.fetch_add(1, Ordering::Relaxed);
    descriptors::close_all();
    IS_FORKING.set(false);
    ACTIVE_GUARDS.store(0, Ordering::Release);
}

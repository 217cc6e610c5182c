//! Prevents forks while a descriptor is being opened and registered.

use std::cell::Cell;
use std::os::fd::{AsFd, AsRawFd};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::{list, standard};

/// The number of descriptors that are being opened, or [`FORKING`].
static GATE: AtomicU32 = AtomicU32::new(0);
const FORKING: u32 = u32::MAX;

/// How often this process's ancestors have forked since they first watched their forks.
static FORKS: AtomicU32 = AtomicU32::new(0);

/// How long a fork and an opening wait for each other. If `open` hangs because of the disk, forks must still
/// work.
const PATIENCE: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_micros(50);

thread_local! {
    /// Whether this thread is forking and has closed the gate.
    static HOLDS: Cell<bool> = const { Cell::new(false) };
}

/// Delays forks while a descriptor is opened and registered. Drop it right after that.
#[derive(Debug)]
pub struct Opening {
    counted: bool,
}

impl Opening {
    /// Waits until no fork is under way. What is opened next does not get the descriptor of standard input,
    /// output or errors, even if the program has closed them.
    #[must_use]
    pub fn begin() -> Opening {
        watch_forks();
        standard::fill();
        let enter = || {
            let entered = GATE.fetch_update(Ordering::AcqRel, Ordering::Acquire, |openings| {
                (openings != FORKING).then(|| openings + 1)
            });
            entered.is_ok()
        };
        Opening { counted: wait_until(enter) }
    }

    /// Registers a socket, so that forked children close it.
    pub fn note(&self, socket: &impl AsFd) {
        let socket = socket.as_fd().as_raw_fd();
        if let Some(cookie) = list::cookie(socket) {
            list::note(socket, cookie);
        }
    }
}

impl Drop for Opening {
    fn drop(&mut self) {
        if self.counted {
            // In a child that was forked meanwhile, the count starts at 0 again.
            let leave = |openings: u32| openings.checked_sub(1).filter(|_| openings != FORKING);
            let _ = GATE.fetch_update(Ordering::AcqRel, Ordering::Acquire, leave);
        }
    }
}

/// Tries until it succeeds or the time is up. Returns whether it succeeded.
fn wait_until(done: impl Fn() -> bool) -> bool {
    if done() {
        return true;
    }
    let end = Instant::now() + PATIENCE;
    while Instant::now() < end {
        thread::sleep(PAUSE);
        if done() {
            return true;
        }
    }
    false
}

/// Returns a number that differs between a process and its forked children.
pub(crate) fn forks() -> u32 {
    FORKS.load(Ordering::Relaxed)
}

/// Registers the functions below, which the C library calls around each fork.
pub(crate) fn watch_forks() {
    static WATCHED: AtomicBool = AtomicBool::new(false);
    // Do not use `Once`: if a child were forked while it runs, the child would wait for ever.
    if !WATCHED.load(Ordering::Relaxed) && !WATCHED.swap(true, Ordering::Relaxed) {
        // SAFETY: the functions exist as long as this library. If the library is unloaded, the C library
        // removes them.
        let failed = unsafe { libc::pthread_atfork(Some(before), Some(after), Some(in_child)) } != 0;
        // If there was not enough memory, the next opening tries again.
        WATCHED.store(!failed, Ordering::Relaxed);
    }
}

/// Runs in the parent before the fork. Waits until no descriptor is being opened, and delays further
/// openings. If one opening hangs, this gives up, and others need not wait for it.
unsafe extern "C" fn before() {
    let close = || GATE.compare_exchange(0, FORKING, Ordering::AcqRel, Ordering::Acquire).is_ok();
    HOLDS.set(wait_until(close));
}

/// Runs in the parent after the fork.
unsafe extern "C" fn after() {
    if HOLDS.replace(false) {
        GATE.store(0, Ordering::Release);
    }
}

/// Runs in the child, which has only this thread.
unsafe extern "C" fn in_child() {
    FORKS.fetch_add(1, Ordering::Relaxed);
    list::close_all();
    HOLDS.set(false);
    GATE.store(0, Ordering::Release);
}

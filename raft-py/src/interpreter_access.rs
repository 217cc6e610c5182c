//! Keeps this module's threads out of the interpreter while it exits or forks.
//!
//! Up to Python 3.13, a thread that requests the GIL while the interpreter exits is ended at once. If Rust
//! code is on its stack, this aborts the process. So the exit waits until these threads have left the
//! interpreter, and then keeps them out.
//!
//! A thread that attaches to the interpreter locks its list of threads before it has the GIL. Up to Python
//! 3.11, a child that is forked at that moment deadlocks. So a fork waits until no thread is attaching.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::SeqCst;
use std::thread::{self, ThreadId};
use std::time::Duration;

use pyo3::ffi;
use pyo3::prelude::*;
use raft_fork::poll;

/// Limits every wait: the other thread may be running a handler of the program, which waits for this one.
const WAIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Each thread has a permit while it is attached.
static EXIT: Permits = Permits::new();
/// Each thread has a permit while it attaches.
static FORK: Permits = Permits::new();

/// Counts the threads that an exit or a fork waits for. Unlike a lock, it can be reset in a forked child.
struct Permits {
    held: AtomicU32,
    suspensions: AtomicU32,
}

struct Permit(&'static Permits);

impl Permits {
    const fn new() -> Permits {
        Permits { held: AtomicU32::new(0), suspensions: AtomicU32::new(0) }
    }

    fn is_suspended(&self) -> bool {
        self.suspensions.load(SeqCst) > 0
    }

    fn try_acquire(&'static self) -> Option<Permit> {
        // Count first, so that either this thread sees the suspension, or `suspend` sees this thread.
        self.held.fetch_add(1, SeqCst);
        let permit = Permit(self);
        (!self.is_suspended()).then_some(permit)
    }

    /// Refuses new permits, and waits until all are released.
    fn suspend(&self, py: Python<'_>) {
        self.suspensions.fetch_add(1, SeqCst);
        let is_idle = || self.held.load(SeqCst) == 0;
        if !is_idle() {
            py.detach(|| poll(WAIT_TIMEOUT, || is_idle().then_some(())));
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        decrement(&self.0.held);
    }
}

/// Stops at 0, because a fork may have reset the counter.
fn decrement(counter: &AtomicU32) {
    let _ = counter.try_update(SeqCst, SeqCst, |count| count.checked_sub(1));
}

/// Runs `work` in Python, on a thread of this module. Returns `None` if the interpreter exits or has ended.
pub(crate) fn attach<R>(work: impl FnOnce(Python<'_>) -> R) -> Option<R> {
    attach_with_fork_permit(|py, permit| {
        drop(permit);
        work(py)
    })
}

/// As [`attach`], and a fork waits for `work`, which should end once [`is_forking`].
pub(crate) fn attach_between_forks<R>(work: impl FnOnce(Python<'_>) -> R) -> Option<R> {
    attach_with_fork_permit(|py, _permit| work(py))
}

fn attach_with_fork_permit<R>(work: impl FnOnce(Python<'_>, Option<Permit>) -> R) -> Option<R> {
    let fork_permit = poll(WAIT_TIMEOUT, || FORK.try_acquire());
    let _exit_permit = EXIT.try_acquire()?;
    Python::try_attach(|py| work(py, fork_permit))
}

/// Keeps a thread's Python thread state, which [`attach`] otherwise creates and deletes each time. Unless
/// that thread drops this, the state remains until the interpreter exits. A clone keeps nothing.
///
/// It is not a thread-local variable: on Windows, their destructors must not wait for the GIL.
#[derive(Default)]
pub(crate) struct KeptThreadState(Option<ThreadId>);

impl KeptThreadState {
    /// Keeps the state of the first thread that calls this.
    pub(crate) fn keep(&mut self) {
        // SAFETY: the thread is attached, so this only counts one more user of its state.
        if self.0.is_none() && attach(|_| unsafe { ffi::PyGILState_Ensure() }).is_some() {
            self.0 = Some(thread::current().id());
        }
    }
}

impl Clone for KeptThreadState {
    fn clone(&self) -> KeptThreadState {
        KeptThreadState(None)
    }
}

impl Drop for KeptThreadState {
    fn drop(&mut self) {
        if self.0.is_some_and(|owner| owner == thread::current().id()) {
            // SAFETY: this reverses `keep`, on the same thread and again while it is attached. `attach` is
            // another user of the state, so the state outlives this call.
            attach(|_| unsafe { ffi::PyGILState_Release(ffi::PyGILState_STATE::PyGILState_LOCKED) });
        }
    }
}

/// Whether a thread is about to fork.
pub(crate) fn is_forking() -> bool {
    FORK.is_suspended()
}

/// Waits until this module's threads have left the interpreter, and keeps them out. This is the last step of
/// the module's exit.
#[pyfunction]
pub(crate) fn end(py: Python<'_>) {
    EXIT.suspend(py);
}

/// Waits until no thread is attaching, and delays further ones.
#[pyfunction]
pub(crate) fn before_fork(py: Python<'_>) {
    FORK.suspend(py);
}

/// Lets threads attach again.
#[pyfunction]
pub(crate) fn after_fork_in_parent() {
    decrement(&FORK.suspensions);
}

/// Forgets the parent's threads.
#[pyfunction]
pub(crate) fn after_fork_in_child() {
    for counter in [&FORK.suspensions, &FORK.held, &EXIT.held] {
        counter.store(0, SeqCst);
    }
}

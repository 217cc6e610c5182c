//! Lets calls work whatever state the calling thread is in.
//!
//! - **The thread is ending.** Functions of `atexit`, and destructors in C++, run after Rust has destroyed
//!   the values that belong to this thread. A call could not wait for anything then, and would end the
//!   process. So it runs on a thread of its own while the caller waits.
//! - **Another thread cancels it** with `pthread_cancel`. That would unwind the stack through Rust. So
//!   cancellation waits for the end of the call.

use std::any::Any;
use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::mem::MaybeUninit;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::ptr::{null, null_mut};

use raft_node::threads;

/// Exists until Rust destroys the values of a thread.
struct Alive;

impl Drop for Alive {
    fn drop(&mut self) {}
}

thread_local! {
    static ALIVE: Alive = const { Alive };
    /// The address of the state machine whose callback runs on this thread, or NULL.
    static INSIDE: Cell<*const c_void> = const { Cell::new(null()) };
}

/// Runs a callback of a state machine.
pub(crate) fn inside<M, T>(machine: &M, callback: impl FnOnce() -> T) -> T {
    INSIDE.set(std::ptr::from_ref(machine).cast());
    let done = callback();
    INSIDE.set(null());
    done
}

/// Whether a callback of this state machine made the call that is running.
pub(crate) fn is_inside<M>(machine: &M) -> bool {
    INSIDE.get() == std::ptr::from_ref(machine).cast()
}

/// Carries out a call of the host program.
pub(crate) fn run<T>(work: impl FnOnce() -> T) -> T {
    let _uninterrupted = Uninterrupted::begin();
    if ALIVE.try_with(|_| ()).is_ok() { work() } else { on_another_thread(work) }
}

unsafe extern "C" {
    // Missing in the crate `libc`.
    fn pthread_setcancelstate(state: c_int, old: *mut c_int) -> c_int;
}

/// `PTHREAD_CANCEL_DISABLE`.
const DISABLED: c_int = if cfg!(target_vendor = "apple") { 0 } else { 1 };

/// Delays `pthread_cancel` until it is dropped.
struct Uninterrupted(c_int);

impl Uninterrupted {
    fn begin() -> Uninterrupted {
        let mut before = DISABLED;
        // SAFETY: this writes the old state to `before`, and can fail only for an invalid new one.
        unsafe { pthread_setcancelstate(DISABLED, &raw mut before) };
        Uninterrupted(before)
    }
}

impl Drop for Uninterrupted {
    fn drop(&mut self) {
        if self.0 != DISABLED {
            // SAFETY: the state came from the same function, which accepts NULL for the old one.
            unsafe { pthread_setcancelstate(self.0, null_mut()) };
        }
    }
}

/// A call, and then its result.
enum Job<F, T> {
    Waits(F),
    Runs,
    Done(Result<T, Box<dyn Any + Send>>),
}

/// A call for another thread, and the state machine whose callback makes it.
struct Errand<F, T> {
    job: Job<F, T>,
    machine: *const c_void,
}

/// Waits while another thread does the work. The standard library's threads cannot be used here, because they
/// need values of the calling thread.
fn on_another_thread<T, F: FnOnce() -> T>(work: F) -> T {
    let mut errand = Errand { job: Job::Waits(work), machine: INSIDE.get() };
    // It is a number in glibc, and a pointer in musl.
    let mut thread = MaybeUninit::uninit();
    // SAFETY: `start` gets the errand that it expects. The errand lives until that thread has ended, and
    // nobody else uses it meanwhile.
    let started = threads::without_signals(|| unsafe {
        libc::pthread_create(thread.as_mut_ptr(), null(), start::<T, F>, (&raw mut errand).cast())
    });
    if started == 0 {
        // SAFETY: the thread was started just now, and is joined only here.
        unsafe { libc::pthread_join(thread.assume_init(), null_mut()) };
    }
    match errand.job {
        Job::Done(Ok(result)) => result,
        Job::Done(Err(panic)) => resume_unwind(panic),
        // Without another thread, this one has to try.
        Job::Waits(work) => work(),
        Job::Runs => unreachable!("the thread has ended"),
    }
}

extern "C" fn start<T, F: FnOnce() -> T>(errand: *mut c_void) -> *mut c_void {
    // SAFETY: this is the errand of `on_another_thread`, which waits and does not use it.
    let errand = unsafe { &mut *errand.cast::<Errand<F, T>>() };
    INSIDE.set(errand.machine);
    if let Job::Waits(work) = std::mem::replace(&mut errand.job, Job::Runs) {
        errand.job = Job::Done(catch_unwind(AssertUnwindSafe(work)));
    }
    null_mut()
}

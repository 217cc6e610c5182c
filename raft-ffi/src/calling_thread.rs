//! Lets calls work whatever state the calling thread is in.
//!
//! - **The thread is exiting.** `atexit` handlers, and destructors in C++, run after Rust has destroyed the
//!   thread-local values. A call could not wait for anything then, and would abort the process. So it runs on
//!   a thread of its own while the caller waits.
//! - **Another thread cancels it** with `pthread_cancel`. That would unwind the stack through Rust. So
//!   cancellation is deferred until the call returns.

use std::any::Any;
use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::mem::MaybeUninit;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::ptr::{null, null_mut};

use raft_common::system::threads;
use raft_common::wait::init_thread_locals;

/// The stack size of Rust's threads. The default of musl is only 128 KiB.
const STACK_BYTES: usize = 2 << 20;

/// Exists until Rust destroys the thread-local values that calls need.
struct ThreadLocalSentinel;

impl Drop for ThreadLocalSentinel {
    fn drop(&mut self) {}
}

thread_local! {
    static SENTINEL: ThreadLocalSentinel = {
        init_thread_locals();
        ThreadLocalSentinel
    };
    /// The address of the state machine whose callback runs on this thread, or NULL.
    static ACTIVE_STATE_MACHINE: Cell<*const c_void> = const { Cell::new(null()) };
}

/// Runs a callback of a state machine.
pub(crate) fn inside<M, T>(machine: &M, callback: impl FnOnce() -> T) -> T {
    ACTIVE_STATE_MACHINE.set(std::ptr::from_ref(machine).cast());
    let done = callback();
    ACTIVE_STATE_MACHINE.set(null());
    done
}

/// Whether a callback of this state machine made the call that is running.
pub(crate) fn is_inside<M>(machine: &M) -> bool {
    ACTIVE_STATE_MACHINE.get() == std::ptr::from_ref(machine).cast()
}

/// Runs a call of the host program.
pub(crate) fn run<T>(work: impl FnOnce() -> T) -> T {
    let _guard = CancellationGuard::begin();
    if SENTINEL.try_with(|_| ()).is_ok() { work() } else { on_another_thread(work) }
}

unsafe extern "C" {
    // Missing in the crate `libc`.
    fn pthread_setcancelstate(state: c_int, old: *mut c_int) -> c_int;
}

/// `PTHREAD_CANCEL_DISABLE`.
const CANCEL_DISABLE: c_int = if cfg!(target_vendor = "apple") { 0 } else { 1 };

/// Delays `pthread_cancel` until it is dropped.
struct CancellationGuard(c_int);

impl CancellationGuard {
    fn begin() -> CancellationGuard {
        let mut before = CANCEL_DISABLE;
        // SAFETY: this writes the old state to `before`, and can fail only for an invalid new one.
        unsafe { pthread_setcancelstate(CANCEL_DISABLE, &raw mut before) };
        CancellationGuard(before)
    }
}

impl Drop for CancellationGuard {
    fn drop(&mut self) {
        if self.0 != CANCEL_DISABLE {
            // SAFETY: the state came from the same function, which accepts NULL for the old one.
            unsafe { pthread_setcancelstate(self.0, null_mut()) };
        }
    }
}

/// A call, and then its result.
enum CallState<F, T> {
    Pending(F),
    Running,
    Finished(Result<T, Box<dyn Any + Send>>),
}

/// A call for another thread, and the state machine whose callback makes it.
struct DelegatedCall<F, T> {
    state: CallState<F, T>,
    machine: *const c_void,
}

/// Waits while another thread does the work. The standard library's threads cannot be used here, because they
/// need the calling thread's thread-local values.
fn on_another_thread<T, F: FnOnce() -> T>(work: F) -> T {
    let mut call = DelegatedCall { state: CallState::Pending(work), machine: ACTIVE_STATE_MACHINE.get() };
    // It is a number in glibc, and a pointer in musl.
    let mut thread = MaybeUninit::uninit();
    let mut attributes = MaybeUninit::uninit();
    let attributes = attributes.as_mut_ptr();
    // SAFETY: the attributes are initialised first. `start` gets the call that it expects. The call lives
    // until that thread has ended, and nobody else uses it meanwhile.
    let started = threads::without_signals(|| unsafe {
        libc::pthread_attr_init(attributes);
        libc::pthread_attr_setstacksize(attributes, STACK_BYTES);
        let call = (&raw mut call).cast();
        let started = libc::pthread_create(thread.as_mut_ptr(), attributes, start::<T, F>, call);
        libc::pthread_attr_destroy(attributes);
        started
    });
    if started == 0 {
        // SAFETY: the thread was started just now, and is joined only here.
        unsafe { libc::pthread_join(thread.assume_init(), null_mut()) };
    }
    match call.state {
        CallState::Finished(Ok(result)) => result,
        CallState::Finished(Err(panic)) => resume_unwind(panic),
        // Without another thread, this one has to try.
        CallState::Pending(work) => work(),
        CallState::Running => unreachable!("the thread has ended"),
    }
}

extern "C" fn start<T, F: FnOnce() -> T>(call: *mut c_void) -> *mut c_void {
    // SAFETY: this is the call of `on_another_thread`, which waits and does not use it.
    let call = unsafe { &mut *call.cast::<DelegatedCall<F, T>>() };
    ACTIVE_STATE_MACHINE.set(call.machine);
    if let CallState::Pending(work) = std::mem::replace(&mut call.state, CallState::Running) {
        call.state = CallState::Finished(catch_unwind(AssertUnwindSafe(work)));
    }
    null_mut()
}

//! The errors of calls, and the functions that keep panics from reaching C.

use std::any::Any;
use std::cell::RefCell;
use std::ffi::{CStr, CString, c_char};
use std::panic::{AssertUnwindSafe, catch_unwind};

use raft_node::blocking::Failure;

use crate::caller;
use crate::status::raft_status;
use crate::status::raft_status::{RAFT_OK, RAFT_PANIC};

/// Why a call returned another status than `RAFT_OK`.
#[derive(Debug)]
pub(crate) struct Problem {
    status: raft_status,
    message: String,
    /// The key as it is, in JSON, if the condition of a write does not hold.
    current: Option<String>,
}

/// How a call ends. C gets it as a `raft_status`.
pub(crate) type Outcome = Result<(), Problem>;

impl Problem {
    pub(crate) fn new(status: raft_status, message: impl Into<String>) -> Problem {
        Problem { status, message: message.into(), current: None }
    }

    pub(crate) fn message(&self) -> &str {
        &self.message
    }
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Problem {
        Problem { status: failure.code.into(), message: failure.message, current: failure.current }
    }
}

const NOTHING_YET: &CStr = c"";

/// The texts of a thread's last failure.
struct Last {
    message: CString,
    current: Option<CString>,
}

thread_local! {
    static LAST: RefCell<Option<Last>> = const { RefCell::new(None) };
}

/// Stores the texts for the calling thread. Does nothing if that thread is ending, because it could not read
/// them any more.
fn record(message: &str, current: Option<&str>) {
    let text = |text: &str| CString::new(text.replace('\0', "\\0")).unwrap_or_default();
    let new = Last { message: text(message), current: current.map(text) };
    let _ = LAST.try_with(|last| drop(last.replace(Some(new))));
}

/// Returns a text of the calling thread's last failure.
fn recorded(text: impl FnOnce(&Last) -> Option<*const c_char>) -> Option<*const c_char> {
    guard(None, || LAST.try_with(|last| last.borrow().as_ref().and_then(text)).ok().flatten())
}

/// Runs a call. Turns every error and panic into a status, and stores the message.
pub(crate) fn status_of(work: impl FnOnce() -> Outcome) -> raft_status {
    let recorded = |work: Outcome| match work {
        Ok(()) => RAFT_OK,
        Err(problem) => {
            record(&problem.message, problem.current.as_deref());
            problem.status
        }
    };
    match catch_unwind(AssertUnwindSafe(|| recorded(caller::run(work)))) {
        Ok(status) => status,
        Err(payload) => {
            guard((), || record(&format!("a fault in libraft: {}", said(&*payload)), None));
            forget(payload);
            RAFT_PANIC
        }
    }
}

/// Runs a call that returns no status. Returns `otherwise` if it panics.
pub(crate) fn guard<T>(otherwise: T, work: impl FnOnce() -> T) -> T {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|payload| {
        forget(payload);
        otherwise
    })
}

/// Leaks the payload of a panic, because dropping it may panic again.
fn forget(payload: Box<dyn Any + Send>) {
    std::mem::forget(payload);
}

fn said(payload: &(dyn Any + Send)) -> &str {
    let text = payload.downcast_ref::<&str>().copied();
    text.or_else(|| payload.downcast_ref::<String>().map(String::as_str)).unwrap_or("no words")
}

/// The message of this thread's last call that did not return RAFT_OK: one line of UTF-8 that names what
/// failed, with which values, and what to do. "" if no call has failed yet; never NULL.
///
/// The text belongs to the library. Do not free it. It stays valid until the next call of this thread that
/// does not return RAFT_OK. Successful calls and calls that free something do not change it, so it may be
/// read after cleaning up.
///
/// Threads: any, at any time; each thread has its own message.
#[unsafe(no_mangle)]
pub extern "C" fn raft_last_error_message() -> *const c_char {
    recorded(|last| Some(last.message.as_ptr())).unwrap_or(NOTHING_YET.as_ptr())
}

/// The key as it is, if this thread's last call that did not return RAFT_OK returned RAFT_CONDITION_FAILED: a
/// JSON text such as {"key":"k","value":1,"revision":7,"created":5,"version":2}, or "null" if the key is not
/// set. NULL after any other failure.
///
/// The text belongs to the library. Do not free it. It stays valid as long as that of
/// raft_last_error_message().
///
/// Threads: any, at any time; each thread has its own text.
#[unsafe(no_mangle)]
pub extern "C" fn raft_last_error_current() -> *const c_char {
    recorded(|last| last.current.as_ref().map(|text| text.as_ptr())).unwrap_or(std::ptr::null())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::raft_status::RAFT_BAD_REQUEST;

    fn message() -> String {
        // SAFETY: the text is NUL-terminated and lives until the next failure of this thread.
        unsafe { CStr::from_ptr(raft_last_error_message()) }.to_str().unwrap().to_owned()
    }

    #[test]
    fn a_message_stays_until_the_next_failure_of_its_thread() {
        assert_eq!(message(), "");
        let refused = || Err(Problem::new(RAFT_BAD_REQUEST, "with a \0 in it"));
        assert_eq!(status_of(refused), RAFT_BAD_REQUEST);
        assert_eq!(status_of(|| Ok(())), RAFT_OK);
        assert_eq!(message(), "with a \\0 in it");
        std::thread::spawn(|| assert_eq!(message(), "")).join().unwrap();
    }

    #[test]
    fn a_panic_is_a_status() {
        struct Nasty;
        impl Drop for Nasty {
            fn drop(&mut self) {
                panic!("even its payload panics");
            }
        }
        assert_eq!(status_of(|| panic!("number {}", 7)), RAFT_PANIC);
        assert_eq!(message(), "a fault in libraft: number 7");
        assert_eq!(status_of(|| std::panic::panic_any(Nasty)), RAFT_PANIC);
        assert_eq!(guard(5, || panic!("quietly")), 5);
    }
}

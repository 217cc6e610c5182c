//! Passes a state machine's error to its guard. The calls of `StateMachine` cannot return one, and a program
//! that is built with `panic = "abort"` cannot unwind.

use std::panic::resume_unwind;
use std::sync::Arc;

use raft_fork::sync::Mutex;

/// The error of the current call. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct ErrorSlot(Option<Arc<Mutex<Option<String>>>>);

impl ErrorSlot {
    pub(super) fn new() -> ErrorSlot {
        ErrorSlot(Some(Arc::default()))
    }

    /// For the simulator, which has no guard: an error is a panic that prints nothing.
    pub(super) fn panicking() -> ErrorSlot {
        ErrorSlot(None)
    }

    /// Returns the value, or else stores the error. The guard then ignores the result of the call.
    pub(super) fn check<T>(&self, result: Result<T, String>) -> Option<T> {
        match (result, &self.0) {
            (Ok(value), _) => return Some(value),
            (Err(reason), Some(slot)) => *slot.lock() = Some(reason),
            (Err(reason), None) => resume_unwind(Box::new(reason)),
        }
        None
    }

    pub(super) fn take(&self) -> Option<String> {
        self.0.as_ref()?.lock().take()
    }
}

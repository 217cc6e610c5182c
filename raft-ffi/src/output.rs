//! Gives results to C through out-parameters, and frees the objects among them.

use std::ffi::{CString, c_char};

use crate::caller;
use crate::input::null;
use crate::problem::{Outcome, Problem, guard};
use crate::status::raft_status::RAFT_PROTOCOL;

/// An out-parameter: a `T *` that is NULL or may be written to. Only C creates one, as an argument.
#[repr(transparent)]
#[derive(Clone, Copy, Debug)]
pub(crate) struct Out<T>(*mut T);

impl<T: Default> Out<T> {
    /// Writes the safe value: NULL, 0 or false.
    pub(crate) fn clear(&self) {
        self.set(T::default());
    }

    /// Writes a result. Does nothing with NULL.
    pub(crate) fn set(&self, result: T) {
        if !self.0.is_null() {
            // SAFETY: it may be written to. Its old content may be uninitialised, so it is not dropped.
            unsafe { self.0.write(result) };
        }
    }

    /// Refuses NULL. `what` names the result in the error message.
    pub(crate) fn require(&self, what: &str) -> Outcome {
        if self.0.is_null() { Err(null(&format!("the place for {what}"))) } else { Ok(()) }
    }
}

impl<T> Out<*mut T> {
    /// Gives an object to C, which has to free it. Call [`Out::require`] first.
    pub(crate) fn give(&self, object: T) {
        self.set(Box::into_raw(Box::new(object)));
    }
}

impl Out<*mut c_char> {
    /// Gives a text to C, which has to free it with `raft_string_free`. Does nothing with NULL. `what` names
    /// the text in the error message.
    pub(crate) fn give_text(&self, text: String, what: &str) -> Outcome {
        if !self.0.is_null() {
            let no_text = |_| Problem::new(RAFT_PROTOCOL, format!("{what} has a NUL byte in it"));
            self.set(CString::new(text).map_err(no_text)?.into_raw());
        }
        Ok(())
    }
}

/// Lets a macro call `clear` on every argument. For an [`Out`], Rust prefers the type's own method.
pub(crate) trait NoOut {
    fn clear(&self) {}
}

impl<T> NoOut for T {}

/// Frees an object. Does nothing with NULL.
///
/// # Safety
/// `object` is NULL, or came from [`Out::give`] and was not freed; no other thread uses it.
pub(crate) unsafe fn free<T>(object: *mut T) {
    if !object.is_null() {
        // SAFETY: it came from Box::into_raw in `give`, and this is the one time it is freed.
        guard((), || caller::run(|| drop(unsafe { Box::from_raw(object) })));
    }
}

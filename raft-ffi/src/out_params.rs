//! Returns results to C through out-parameters, and frees the objects among them.

use std::ffi::{CString, c_char};

use crate::arguments::null;
use crate::calling_thread;
use crate::error::{CallError, CallResult, guard};
use crate::status::raft_status::RAFT_PROTOCOL;

/// An out-parameter: a `T *` that is NULL or may be written to. Only C creates one, as an argument.
#[repr(transparent)]
#[derive(Clone, Copy, Debug)]
pub(crate) struct OutParam<T>(*mut T);

impl<T: Default> OutParam<T> {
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

    /// Rejects NULL. `what` names the result in the error message.
    pub(crate) fn require(&self, what: &str) -> CallResult {
        if self.0.is_null() { Err(null(&format!("the out-parameter for {what}"))) } else { Ok(()) }
    }
}

impl<T> OutParam<*mut T> {
    /// Transfers an object to C, which has to free it. Call [`OutParam::require`] first.
    pub(crate) fn set_boxed(&self, object: T) {
        self.set(Box::into_raw(Box::new(object)));
    }
}

impl OutParam<*mut c_char> {
    /// Transfers a string to C, which has to free it with `raft_string_free`. Does nothing with NULL. `what`
    /// names the text in the error message.
    pub(crate) fn set_string(&self, text: String, what: &str) -> CallResult {
        if !self.0.is_null() {
            let no_text = |_| CallError::new(RAFT_PROTOCOL, format!("{what} has a NUL byte in it"));
            self.set(CString::new(text).map_err(no_text)?.into_raw());
        }
        Ok(())
    }
}

/// Lets a macro call `clear` on every argument. For an [`OutParam`], Rust prefers the type's own method.
pub(crate) trait NotAnOutParam {
    fn clear(&self) {}
}

impl<T> NotAnOutParam for T {}

/// Frees an object. Does nothing with NULL.
///
/// # Safety
/// `object` is NULL, or came from [`OutParam::set_boxed`] and was not freed; no other thread uses it.
pub(crate) unsafe fn free<T>(object: *mut T) {
    if !object.is_null() {
        // SAFETY: it came from Box::into_raw in `give`, and this is the one time it is freed.
        guard((), || calling_thread::run(|| drop(unsafe { Box::from_raw(object) })));
    }
}

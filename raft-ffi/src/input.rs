//! Checks the arguments that C passes before they are used.

use std::ffi::{OsStr, c_char, c_void};
use std::mem::MaybeUninit;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use raft_node::blocking::Call;
use raft_node::config::MAX_VALUE_BYTES;
use raft_node::core::kv::Key;

use crate::problem::Problem;
use crate::status::raft_status;
use crate::status::raft_status::{RAFT_BAD_REQUEST, RAFT_INVALID_UTF8, RAFT_NULL_ARGUMENT, RAFT_TOO_LARGE};

/// The name of a text argument for error messages, and the most bytes that it may have.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limit {
    what: &'static str,
    bytes: usize,
    too_long: raft_status,
}

pub(crate) const KEY: Limit = Limit { what: "the key", bytes: Key::MAX_LEN, too_long: RAFT_BAD_REQUEST };
pub(crate) const NODE_ID: Limit = Limit { what: "the node's id", ..KEY };
pub(crate) const OLD_ID: Limit = Limit { what: "the old node's id", ..KEY };
pub(crate) const LOCK_NAME: Limit = Limit { what: "the name of the lock", ..KEY };
pub(crate) const PREFIX: Limit = Limit { what: "the prefix", ..KEY };
pub(crate) const TEXT: Limit = Limit { what: "the text", bytes: MAX_VALUE_BYTES, too_long: RAFT_TOO_LARGE };
/// The limit is higher than for other values, because base64 makes bytes a third longer and JSON may have
/// blanks.
pub(crate) const JSON: Limit = Limit { what: "the JSON text", bytes: 2 * MAX_VALUE_BYTES, ..TEXT };
pub(crate) const CONDITION: Limit = Limit { what: "the value of the condition", ..JSON };
pub(crate) const TRANSACTION: Limit = Limit { what: "the transaction", ..JSON };
pub(crate) const QUERY: Limit = Limit { what: "the query", bytes: 32_768, too_long: RAFT_BAD_REQUEST };
pub(crate) const REQUEST: Limit = Limit { what: "the request", ..QUERY };

/// A text argument of a configuration.
pub(crate) const fn setting(what: &'static str) -> Limit {
    Limit { what, bytes: 1 << 20, too_long: RAFT_BAD_REQUEST }
}

pub(crate) fn null(what: &str) -> Problem {
    Problem::new(RAFT_NULL_ARGUMENT, format!("{what} is NULL"))
}

/// Borrows the object that the caller's pointer points at.
///
/// # Safety
/// If it is not NULL, it points at a `T` that stays valid for as long as the borrow is used.
pub(crate) unsafe fn borrow<'a, T>(pointer: *const T, what: &str) -> Result<&'a T, Problem> {
    // SAFETY: guaranteed by the caller.
    unsafe { pointer.as_ref() }.ok_or_else(|| null(what))
}

/// A type of which C holds objects.
pub(crate) trait Named {
    /// The name of such an object in error messages.
    const NAME: &'static str;
}

/// A `T *` that is NULL, or came from this library and was not freed. Only C creates one, as an argument.
#[repr(transparent)]
#[derive(Debug)]
pub(crate) struct Object<T>(*mut T);

impl<T: Named> Object<T> {
    /// Borrows the object.
    pub(crate) fn get(&self) -> Result<&T, Problem> {
        // SAFETY: the caller of the exported function guarantees that it stays valid during the call.
        unsafe { borrow(self.0, T::NAME) }
    }
}

/// A `const char *` that is NULL, or points at a NUL-terminated text which does not change during the call.
#[repr(transparent)]
#[derive(Clone, Copy, Debug)]
pub(crate) struct Text(*const c_char);

impl Text {
    /// Wraps a field of a struct that C has passed.
    ///
    /// # Safety
    /// The pointer is as [`Text`] describes it.
    pub(crate) unsafe fn new(pointer: *const c_char) -> Text {
        Text(pointer)
    }

    pub(crate) fn is_null(self) -> bool {
        self.0.is_null()
    }

    /// Returns the bytes, without the NUL. Never reads beyond the limit.
    pub(crate) fn bytes(&self, limit: Limit) -> Result<&[u8], Problem> {
        let Limit { what, bytes, too_long } = limit;
        if self.is_null() {
            return Err(null(what));
        }
        // SAFETY: strnlen reads up to the NUL or `bytes` + 1 bytes, whichever comes first.
        let length = unsafe { libc::strnlen(self.0, bytes + 1) };
        if length > bytes {
            return Err(Problem::new(too_long, format!("{what} is longer than {bytes} bytes")));
        }
        // SAFETY: strnlen has just read these bytes.
        Ok(unsafe { std::slice::from_raw_parts(self.0.cast(), length) })
    }

    /// Returns the text, which has to be UTF-8.
    pub(crate) fn read(&self, limit: Limit) -> Result<&str, Problem> {
        std::str::from_utf8(self.bytes(limit)?)
            .map_err(|error| Problem::new(RAFT_INVALID_UTF8, format!("{} is not UTF-8: {error}", limit.what)))
    }

    /// Parses the value of a setting.
    pub(crate) fn parse<T: FromStr<Err: ToString>>(self, what: &'static str) -> Result<T, Problem> {
        let parsed = self.read(setting(what))?.parse::<T>();
        parsed.map_err(|error| Problem::new(RAFT_BAD_REQUEST, error.to_string()))
    }

    /// Returns a path, which need not be UTF-8.
    pub(crate) fn path(self, what: &'static str) -> Result<PathBuf, Problem> {
        match self.bytes(setting(what))? {
            [] => Err(Problem::new(RAFT_BAD_REQUEST, format!("{what} is an empty text"))),
            path => Ok(PathBuf::from(OsStr::from_bytes(path))),
        }
    }
}

/// Copies a value, a command or a question. `what` names it in error messages.
///
/// # Safety
/// If `data` is not NULL and `size` is within the limit of any value, it points at `size` readable bytes.
pub(crate) unsafe fn bytes(data: *const c_void, size: usize, what: &str) -> Result<Bytes, Problem> {
    if size > MAX_VALUE_BYTES {
        let message = format!("{what} has {size} bytes: at most {MAX_VALUE_BYTES} can be allowed");
        return Err(Problem::new(RAFT_TOO_LARGE, message));
    }
    match (data.is_null(), size) {
        (_, 0) => Ok(Bytes::new()),
        (true, _) => Err(null(&format!("{what}'s data"))),
        // SAFETY: not NULL, and within the limit.
        (false, _) => Ok(Bytes::copy_from_slice(unsafe { std::slice::from_raw_parts(data.cast(), size) })),
    }
}

/// No version of a struct that begins with its size will be larger than this.
const MOST: usize = 4096;

fn wrong_size(what: &str, size: usize, why: &str) -> Problem {
    Problem::new(RAFT_BAD_REQUEST, format!("the field `size` of {what} is {size}, {why}"))
}

/// Reads and checks the size with which a struct begins. `least` is the size of its first version.
///
/// # Safety
/// If it is not NULL, it points at a struct whose first field is a `usize`.
pub(crate) unsafe fn size_of_versioned<T>(
    pointer: *const T,
    least: usize,
    what: &str,
) -> Result<usize, Problem> {
    // SAFETY: guaranteed by the caller.
    let size = *unsafe { borrow(pointer.cast::<usize>(), what)? };
    if !(least..=MOST).contains(&size) {
        let name = std::any::type_name::<T>().rsplit(':').next().unwrap_or_default();
        let why = format!("which no version of raft.h has: set it to sizeof({name})");
        return Err(wrong_size(what, size, &why));
    }
    Ok(size)
}

/// Copies a struct that begins with its size. Fields that the program does not know are zero. `least` is the
/// size of its first version.
///
/// # Safety
/// If it is not NULL, it points at as many bytes as its first field says. That is a `usize`, and all fields
/// of a `T` may be zero.
pub(crate) unsafe fn versioned<T: Copy>(pointer: *const T, least: usize, what: &str) -> Result<T, Problem> {
    // SAFETY: guaranteed by the caller.
    let size = unsafe { size_of_versioned(pointer, least, what) }?;
    let known = size.min(size_of::<T>());
    // SAFETY: the caller guarantees that the struct has this size. Without further fields, no byte is read.
    let further = unsafe { std::slice::from_raw_parts(pointer.cast::<u8>().add(known), size - known) };
    if further.iter().any(|byte| *byte != 0) {
        let why = "and it has fields that this libraft does not know: install a later one";
        return Err(wrong_size(what, size, why));
    }
    let mut copy = MaybeUninit::<T>::zeroed();
    // SAFETY: both sides have this many bytes. Every field may be zero, and the program has set the others.
    unsafe {
        copy.as_mut_ptr().cast::<u8>().copy_from_nonoverlapping(pointer.cast(), known);
        Ok(copy.assume_init())
    }
}

/// The options of a call with this timeout; 0 for the default.
pub(crate) fn call(timeout_ms: u32) -> Call<'static> {
    let timeout = (timeout_ms > 0).then(|| Duration::from_millis(timeout_ms.into()));
    Call { timeout, ..Call::default() }
}

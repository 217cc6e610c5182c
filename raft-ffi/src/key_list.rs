//! Lists of keys, and the function that frees strings.

use std::ffi::{CString, c_char};
use std::ptr::null;

use crate::arguments::read_or;
use crate::error::guard;
use crate::out_params::free;

/// A list of keys. It is a copy and never changes. Free it with raft_keys_free().
#[derive(Debug)]
pub struct raft_keys {
    /// Each key with a NUL at its end.
    keys: Vec<String>,
}

impl From<Vec<String>> for raft_keys {
    fn from(keys: Vec<String>) -> raft_keys {
        raft_keys { keys: keys.into_iter().map(|key| key + "\0").collect() }
    }
}

/// Superseded by raft_result, from raft_client_list().
///
/// The number of keys; 0 for NULL.
///
/// Threads: any, at any time.
///
/// # Safety
/// `keys` is NULL, or came from this library and was not freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_keys_count(keys: *const raft_keys) -> usize {
    // SAFETY: guaranteed by the caller.
    unsafe { read_or(keys, 0, |list| list.keys.len()) }
}

/// Superseded by raft_result, from raft_client_list().
///
/// The key at a position: a NUL-terminated string in UTF-8. Positions begin with 0 and follow the order of
/// the keys' bytes. Returns NULL for a position beyond the end and for NULL.
///
/// The string belongs to the list. Do not free it, and do not use it after the list was freed.
///
/// Threads: any, at any time.
///
/// # Safety
/// `keys` is NULL, or came from this library and was not freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_keys_at(keys: *const raft_keys, position: usize) -> *const c_char {
    // SAFETY: guaranteed by the caller.
    unsafe { read_or(keys, null(), |list| list.keys.get(position).map_or(null(), |key| key.as_ptr().cast())) }
}

/// Superseded by raft_result, from raft_client_list().
///
/// The number of bytes of the key at a position. Needed for keys that contain a NUL. 0 for a position beyond
/// the end and for NULL.
///
/// Threads: any, at any time.
///
/// # Safety
/// `keys` is NULL, or came from this library and was not freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_keys_size_at(keys: *const raft_keys, position: usize) -> usize {
    // SAFETY: guaranteed by the caller.
    unsafe { read_or(keys, 0, |list| list.keys.get(position).map_or(0, |key| key.len() - 1)) }
}

/// Superseded by raft_result, from raft_client_list().
///
/// Frees a list of keys, with the texts that raft_keys_at() has returned. Does nothing with NULL.
///
/// Threads: any, once no other thread uses the list.
///
/// # Safety
/// `keys` is NULL, or came from this library and was not freed; no other thread uses it.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_keys_free(keys: *mut raft_keys) {
    // SAFETY: guaranteed by the caller.
    unsafe { free(keys) }
}

/// Frees a string that a call returned through a `char **`. Does nothing with NULL.
///
/// Threads: any, once no other thread uses the text.
///
/// # Safety
/// `text` is NULL, or came from this library and was not freed; no other thread uses it.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_string_free(text: *mut c_char) {
    if !text.is_null() {
        // SAFETY: it came from CString::into_raw in this library, and this is the one time it is freed.
        guard((), || drop(unsafe { CString::from_raw(text) }));
    }
}

//! Values that were read, and the function that frees strings.

use std::ffi::{CString, c_char};
use std::sync::OnceLock;

use raft_node::blocking::{Item, Value};
use raft_node::store::Revision;
use raft_node::value::{BytesAs, to_json};

use crate::arguments::read_or;
use crate::error::guard;
use crate::out_params::free;

/// A value that was read, with the revision at which it was set, or the result of a custom state machine. It
/// is a copy, never changes, and stays valid after the node or client was freed. Free it with
/// raft_value_free().
#[derive(Debug)]
pub struct raft_value {
    pub(crate) item: Item,
    kind: raft_kind,
    /// The content, followed by a NUL.
    data: Vec<u8>,
    json: OnceLock<CString>,
}

/// The type of a value.
#[repr(i32)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum raft_kind {
    /// There is no value.
    RAFT_KIND_NONE = 0,
    /// Bytes.
    RAFT_KIND_BYTES = 1,
    /// A text, which JSON shows as a string.
    RAFT_KIND_TEXT = 2,
    /// Any other JSON value.
    RAFT_KIND_JSON = 3,
}

use raft_kind::{RAFT_KIND_BYTES, RAFT_KIND_JSON, RAFT_KIND_NONE, RAFT_KIND_TEXT};

impl From<Item> for raft_value {
    fn from(item: Item) -> raft_value {
        let (kind, mut data) = match &item.value {
            Value::Bytes(bytes) => (RAFT_KIND_BYTES, bytes.to_vec()),
            Value::Json(json) => match serde_json::from_slice::<String>(json) {
                Ok(text) => (RAFT_KIND_TEXT, text.into_bytes()),
                Err(_) => (RAFT_KIND_JSON, json.to_vec()),
            },
        };
        data.push(0);
        raft_value { item, kind, data, json: OnceLock::new() }
    }
}

impl raft_value {
    pub(crate) fn without_revision(value: Value) -> raft_value {
        Item { value, revision: Revision::ZERO }.into()
    }

    fn size(&self) -> usize {
        self.data.len() - 1
    }

    fn json(&self) -> *const c_char {
        let json = || CString::new(to_json(&self.item.value, BytesAs::Text)).unwrap_or_default();
        self.json.get_or_init(json).as_ptr()
    }
}

/// The type of the value; RAFT_KIND_NONE for NULL.
///
/// Threads: any, at any time.
///
/// # Safety
/// `value` is NULL, or came from this library and was not freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_value_kind(value: *const raft_value) -> raft_kind {
    // SAFETY: guaranteed by the caller.
    unsafe { read_or(value, RAFT_KIND_NONE, |value| value.kind) }
}

/// The content of the value: the bytes, the text in UTF-8 without quotes, or the JSON text as it was set.
/// raft_value_size() returns the number of bytes. A NUL follows that is not counted, so a text can be used as
/// a C string. NULL for NULL.
///
/// The content belongs to the value. Do not free it, and do not use it after the value was freed.
///
/// Threads: any, at any time.
///
/// # Safety
/// `value` is NULL, or came from this library and was not freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_value_data(value: *const raft_value) -> *const c_char {
    // SAFETY: guaranteed by the caller.
    unsafe { read_or(value, std::ptr::null(), |value| value.data.as_ptr().cast()) }
}

/// The number of bytes of the value's content, without the NUL that follows; 0 for NULL.
///
/// Threads: any, at any time.
///
/// # Safety
/// `value` is NULL, or came from this library and was not freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_value_size(value: *const raft_value) -> usize {
    // SAFETY: guaranteed by the caller.
    unsafe { read_or(value, 0, |value| value.size()) }
}

/// The value as the HTTP API returns it: a NUL-terminated JSON text. Texts are in quotes. Bytes are a string
/// if they are valid UTF-8, and {"$base64":"..."} otherwise. NULL for NULL.
///
/// The string belongs to the value. Do not free it, and do not use it after the value was freed.
///
/// Threads: any, at any time.
///
/// # Safety
/// `value` is NULL, or came from this library and was not freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_value_json(value: *const raft_value) -> *const c_char {
    // SAFETY: guaranteed by the caller.
    unsafe { read_or(value, std::ptr::null(), |value| value.json()) }
}

/// The revision at which the value was set. This is its index in the cluster's log, so later writes have
/// higher revisions. 0 for NULL, for the values of jobs, and for the result of a custom state machine.
///
/// Threads: any, at any time.
///
/// # Safety
/// `value` is NULL, or came from this library and was not freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_value_revision(value: *const raft_value) -> u64 {
    // SAFETY: guaranteed by the caller.
    unsafe { read_or(value, 0, |value| value.item.revision.0) }
}

/// Frees a value, with its content and JSON text. Does nothing with NULL.
///
/// Threads: any, once no other thread uses the value.
///
/// # Safety
/// `value` is NULL, or came from this library and was not freed; no other thread uses it.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_value_free(value: *mut raft_value) {
    // SAFETY: guaranteed by the caller.
    unsafe { free(value) }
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

#[cfg(test)]
mod tests {
    use std::ffi::CStr;

    use bytes::Bytes;
    use raft_node::core::types::LogIndex;
    use raft_node::value::from_json;

    use super::*;

    fn seen(value: Value) -> (raft_kind, Vec<u8>, String) {
        let value = raft_value::from(Item { value, revision: LogIndex(7) });
        // SAFETY: the value lives, and its data and JSON with it.
        unsafe {
            assert_eq!(raft_value_revision(&raw const value), 7);
            let data = raft_value_data(&raw const value);
            let size = raft_value_size(&raw const value);
            assert_eq!(*data.add(size), 0);
            let data = std::slice::from_raw_parts(data.cast::<u8>(), size).to_vec();
            let json = CStr::from_ptr(raft_value_json(&raw const value));
            (raft_value_kind(&raw const value), data, json.to_str().unwrap().to_owned())
        }
    }

    #[test]
    fn each_kind_of_value_is_converted_for_c() {
        let bytes = |bytes: &'static [u8]| Value::Bytes(Bytes::from_static(bytes));
        assert_eq!(seen(bytes(b"")), (RAFT_KIND_BYTES, b"".to_vec(), "\"\"".to_owned()));
        assert_eq!(seen(bytes(b"a\0")), (RAFT_KIND_BYTES, b"a\0".to_vec(), "\"a\\u0000\"".to_owned()));
        let base64 = "{\"$base64\":\"/w==\"}";
        assert_eq!(seen(bytes(b"\xff")), (RAFT_KIND_BYTES, b"\xff".to_vec(), base64.to_owned()));
        let text = from_json(r#""\u00e9\n""#).unwrap();
        assert_eq!(seen(text), (RAFT_KIND_TEXT, "é\n".into(), r#""\u00e9\n""#.to_owned()));
        let json = from_json(r#"{"a": 1.0}"#).unwrap();
        assert_eq!(seen(json), (RAFT_KIND_JSON, br#"{"a": 1.0}"#.to_vec(), r#"{"a": 1.0}"#.to_owned()));
    }
}

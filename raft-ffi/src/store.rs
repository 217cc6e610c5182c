//! Plain reads and writes of the store.

use std::ffi::c_void;

use bytes::Bytes;
use raft_node::blocking::{Failure, Value};
use raft_node::value::{from_json, string_to_json};

use crate::both::both;
use crate::consistency;
use crate::handle::Handle;
use crate::input::{self, JSON, KEY, PREFIX, TEXT, Text};
use crate::keys::raft_keys;
use crate::output::Out;
use crate::problem::{Outcome, Problem};
use crate::status::raft_status::{RAFT_BAD_REQUEST, RAFT_INVALID_UTF8, RAFT_NOT_FOUND};
use crate::value::raft_kind::{RAFT_KIND_BYTES, RAFT_KIND_JSON, RAFT_KIND_TEXT};
use crate::value::raft_value;

/// Reads a value that C passes as a text.
pub(crate) fn text_value(text: Text) -> Result<Value, Problem> {
    Ok(Value::Json(string_to_json(text.read(TEXT)?).into()))
}

/// Reads a value that C passes as JSON.
pub(crate) fn json_value(json: Text) -> Result<Value, Problem> {
    Ok(from_json(json.read(JSON)?).map_err(Failure::from)?)
}

/// Reads a value that C passes with its `raft_kind`.
pub(crate) fn value_of_kind(kind: i32, data: Bytes) -> Result<Value, Problem> {
    let no_text = |error| Problem::new(RAFT_INVALID_UTF8, format!("the value is not UTF-8: {error}"));
    let text = || std::str::from_utf8(&data).map_err(no_text);
    match kind {
        _ if kind == RAFT_KIND_BYTES as i32 => Ok(Value::Bytes(data)),
        _ if kind == RAFT_KIND_TEXT as i32 => Ok(Value::Json(string_to_json(text()?).into())),
        _ if kind == RAFT_KIND_JSON as i32 => Ok(from_json(text()?).map_err(Failure::from)?),
        _ => {
            let message = format!("{kind} is no kind of value: use RAFT_KIND_BYTES, _TEXT or _JSON");
            Err(Problem::new(RAFT_BAD_REQUEST, message))
        }
    }
}

pub(crate) fn not_set(key: &str) -> Problem {
    Problem::new(RAFT_NOT_FOUND, format!("the key {key:?} is not set"))
}

fn set_value(handle: &dyn Handle, key: &str, value: Value, timeout_ms: u32, revision: Out<u64>) -> Outcome {
    revision.set(handle.cluster()?.set(key, value, input::call(timeout_ms))?.revision.0);
    Ok(())
}

both!(
    /// Sets a key (1 byte to 4 KiB of UTF-8) to `size` bytes. Returns once the write is on the disks of a
    /// majority and applied. The write is executed only once, even if it has to be sent several times or to
    /// several nodes.
    ///
    /// `data` may be NULL if `size` is 0. `timeout_ms`: the longest time that the call may take; 0 for the
    /// node's default. `revision` receives the key's new revision, or 0 on failure; may be NULL.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `key` is NULL or a NUL-terminated text;
    /// `data` is NULL or points at `size` bytes; `revision` is NULL or may be written to.
    fn set(
        handle: &dyn Handle,
        key: Text,
        data: *const c_void,
        size: usize,
        timeout_ms: u32,
        revision: Out<u64>,
    ) -> Outcome {
        let key = key.read(KEY)?;
        // SAFETY: guaranteed by the caller.
        let value = Value::Bytes(unsafe { input::bytes(data, size, "the value") }?);
        set_value(handle, key, value, timeout_ms, revision)
    }

    /// Sets a key to a text in UTF-8. JSON, Python and the shell show it as a string. Otherwise like
    /// raft_node_set().
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `key` and `text` are NULL or
    /// NUL-terminated texts; `revision` is NULL or may be written to.
    fn set_text(handle: &dyn Handle, key: Text, text: Text, timeout_ms: u32, revision: Out<u64>) -> Outcome {
        set_value(handle, key.read(KEY)?, text_value(text)?, timeout_ms, revision)
    }

    /// Sets a key to the JSON value in the text `json`, where {"$base64":"..."} stands for bytes. Returns
    /// RAFT_BAD_REQUEST if the text is not valid JSON. Otherwise like raft_node_set().
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `key` and `json` are NULL or
    /// NUL-terminated texts; `revision` is NULL or may be written to.
    fn set_json(handle: &dyn Handle, key: Text, json: Text, timeout_ms: u32, revision: Out<u64>) -> Outcome {
        set_value(handle, key.read(KEY)?, json_value(json)?, timeout_ms, revision)
    }

    /// Reads a key. Returns RAFT_NOT_FOUND if it is not set.
    ///
    /// `consistency`: a raft_consistency. `timeout_ms`: the longest time that the call may take; 0 for the
    /// node's default. `*value` receives the value, to be freed with raft_value_free(), or NULL if there is
    /// none.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `key` is NULL or a NUL-terminated text;
    /// `value` is NULL or may be written to.
    fn get(
        handle: &dyn Handle,
        key: Text,
        consistency: u32,
        timeout_ms: u32,
        value: Out<*mut raft_value>,
    ) -> Outcome {
        value.require("the value")?;
        let key = key.read(KEY)?;
        let call = consistency::call(consistency, timeout_ms)?;
        let item = handle.cluster()?.get(key, call)?;
        let item = item.ok_or_else(|| not_set(key))?;
        value.give(item.into());
        Ok(())
    }

    /// Deletes a key. Returns once the deletion is on the disks of a majority and applied. It is executed
    /// only once, even if it has to be sent several times. Returns RAFT_OK also if the key was not set.
    ///
    /// `timeout_ms`: the longest time that the call may take; 0 for the node's default. `deleted` receives
    /// whether the key was set before; may be NULL. `revision` receives the revision of the deletion; may be
    /// NULL.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `key` is NULL or a NUL-terminated text;
    /// `deleted` and `revision` are NULL or may be written to.
    fn delete(
        handle: &dyn Handle,
        key: Text,
        timeout_ms: u32,
        deleted: Out<bool>,
        revision: Out<u64>,
    ) -> Outcome {
        let key = key.read(KEY)?;
        let done = handle.cluster()?.delete(key, input::call(timeout_ms))?;
        deleted.set(done.deleted);
        revision.set(done.revision.0);
        Ok(())
    }

    /// Reads all keys that start with `prefix` ("" for all keys), in the order of their bytes. Long lists are
    /// read in pages, and the store may change between two pages.
    ///
    /// `consistency`: a raft_consistency. `timeout_ms`: the longest time that the call may take; 0 for the
    /// node's default. `*keys` receives the list, to be freed with raft_keys_free(), or NULL on failure.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `prefix` is NULL or a NUL-terminated
    /// text; `keys` is NULL or may be written to.
    fn keys(
        handle: &dyn Handle,
        prefix: Text,
        consistency: u32,
        timeout_ms: u32,
        keys: Out<*mut raft_keys>,
    ) -> Outcome {
        keys.require("the keys")?;
        let prefix = prefix.read(PREFIX)?;
        let call = consistency::call(consistency, timeout_ms)?;
        keys.give(handle.cluster()?.keys(prefix, call)?.into());
        Ok(())
    }
);

//! Plain reads and writes of the store.

use std::ffi::c_void;

use bytes::Bytes;
use raft_node::blocking::{Failure, Value};
use raft_node::value::{from_json, string_to_json};

use crate::arguments::{self, CStrArg, JSON, KEY, PREFIX, TEXT};
use crate::consistency;
use crate::error::{CallError, CallResult};
use crate::export_for_node_and_client::export_for_node_and_client;
use crate::handle::Handle;
use crate::key_list::raft_keys;
use crate::out_params::OutParam;
use crate::status::raft_status::{RAFT_INVALID_UTF8, RAFT_NOT_FOUND};
use crate::value::raft_kind::{RAFT_KIND_BYTES, RAFT_KIND_JSON, RAFT_KIND_TEXT};
use crate::value::raft_value;

/// Reads a value that C passes as a text.
pub(crate) fn text_value(text: CStrArg) -> Result<Value, CallError> {
    Ok(Value::Json(string_to_json(text.read(TEXT)?).into()))
}

/// Reads a value that C passes as JSON.
pub(crate) fn json_value(json: CStrArg) -> Result<Value, CallError> {
    Ok(from_json(json.read(JSON)?).map_err(Failure::from)?)
}

/// Reads a value that C passes with its `raft_kind`.
pub(crate) fn value_of_kind(kind: i32, data: Bytes) -> Result<Value, CallError> {
    let no_text = |error| CallError::new(RAFT_INVALID_UTF8, format!("the value is not UTF-8: {error}"));
    let text = || std::str::from_utf8(&data).map_err(no_text);
    match kind {
        _ if kind == RAFT_KIND_BYTES as i32 => Ok(Value::Bytes(data)),
        _ if kind == RAFT_KIND_TEXT as i32 => Ok(Value::Json(string_to_json(text()?).into())),
        _ if kind == RAFT_KIND_JSON as i32 => Ok(from_json(text()?).map_err(Failure::from)?),
        _ => Err(CallError::bad_request(format!(
            "{kind} is not a kind of value: use RAFT_KIND_BYTES, _TEXT or _JSON"
        ))),
    }
}

pub(crate) fn not_set(key: &str) -> CallError {
    CallError::new(RAFT_NOT_FOUND, format!("the key {key:?} is not set"))
}

fn set_value(
    handle: &dyn Handle,
    key: &str,
    value: Value,
    timeout_ms: u32,
    revision: OutParam<u64>,
) -> CallResult {
    let call = arguments::call(timeout_ms);
    revision.set(handle.store()?.call(call, async |store| store.set(key, value).await)?.revision.0);
    Ok(())
}

export_for_node_and_client!(
    /// Sets a key (1 byte to 4 KiB of UTF-8) to `size` bytes. Returns once the write is durable on a quorum
    /// and applied. The library's own retries execute the write only once: see "Retries" at the top.
    ///
    /// `data` may be NULL if `size` is 0. `timeout_ms`: the timeout of the call; 0 for the node's default.
    /// `revision` receives the key's new revision, or 0 on failure; may be NULL.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `key` is NULL or a NUL-terminated string;
    /// `data` is NULL or points at `size` bytes; `revision` is NULL or may be written to.
    fn set(
        handle: &dyn Handle,
        key: CStrArg,
        data: *const c_void,
        size: usize,
        timeout_ms: u32,
        revision: OutParam<u64>,
    ) -> CallResult {
        let key = key.read(KEY)?;
        // SAFETY: guaranteed by the caller.
        let value = Value::Bytes(unsafe { arguments::bytes(data, size, "the value") }?);
        set_value(handle, key, value, timeout_ms, revision)
    }

    /// Sets a key to a text in UTF-8. JSON, Python and the CLI show it as a string. Otherwise like
    /// raft_node_set().
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `key` and `text` are NULL or
    /// NUL-terminated strings; `revision` is NULL or may be written to.
    fn set_text(
        handle: &dyn Handle,
        key: CStrArg,
        text: CStrArg,
        timeout_ms: u32,
        revision: OutParam<u64>,
    ) -> CallResult {
        set_value(handle, key.read(KEY)?, text_value(text)?, timeout_ms, revision)
    }

    /// Sets a key to the JSON value in the text `json`, where {"$base64":"..."} stands for bytes. Returns
    /// RAFT_BAD_REQUEST if the text is not valid JSON. Otherwise like raft_node_set().
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `key` and `json` are NULL or
    /// NUL-terminated strings; `revision` is NULL or may be written to.
    fn set_json(
        handle: &dyn Handle,
        key: CStrArg,
        json: CStrArg,
        timeout_ms: u32,
        revision: OutParam<u64>,
    ) -> CallResult {
        set_value(handle, key.read(KEY)?, json_value(json)?, timeout_ms, revision)
    }

    /// Reads a key. Returns RAFT_NOT_FOUND if it is not set.
    ///
    /// `consistency`: a raft_consistency. `timeout_ms`: the timeout of the call; 0 for the node's default.
    /// `*value` receives the value, to be freed with raft_value_free(), or NULL if there is none.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `key` is NULL or a NUL-terminated string;
    /// `value` is NULL or may be written to.
    fn get(
        handle: &dyn Handle,
        key: CStrArg,
        consistency: u32,
        timeout_ms: u32,
        value: OutParam<*mut raft_value>,
    ) -> CallResult {
        value.require("the value")?;
        let key = key.read(KEY)?;
        let call = consistency::call(consistency, timeout_ms)?;
        let item = handle.store()?.call(call, async |store| store.get(key).await)?;
        let item = item.ok_or_else(|| not_set(key))?;
        value.set_boxed(item.into());
        Ok(())
    }

    /// Deletes a key. Returns once the deletion is durable on a quorum and applied. The library's own retries
    /// execute it only once. Returns RAFT_OK also if the key was not set.
    ///
    /// `timeout_ms`: the timeout of the call; 0 for the node's default. `deleted` receives whether the key
    /// was set before; may be NULL. `revision` receives the revision of the deletion; may be NULL.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `key` is NULL or a NUL-terminated string;
    /// `deleted` and `revision` are NULL or may be written to.
    fn delete(
        handle: &dyn Handle,
        key: CStrArg,
        timeout_ms: u32,
        deleted: OutParam<bool>,
        revision: OutParam<u64>,
    ) -> CallResult {
        let key = key.read(KEY)?;
        let call = arguments::call(timeout_ms);
        let done = handle.store()?.call(call, async |store| store.delete(key).await)?;
        deleted.set(done.deleted);
        revision.set(done.revision.0);
        Ok(())
    }

    /// Superseded by raft_client_list(), with `keys_only`.
    ///
    /// Reads all keys that start with `prefix` ("" for all keys), in the order of their bytes. Long lists are
    /// read in pages, and the store may change between two pages.
    ///
    /// `consistency`: a raft_consistency. `timeout_ms`: the timeout of the call; 0 for the node's default.
    /// `*keys` receives the list, to be freed with raft_keys_free(), or NULL on failure.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `prefix` is NULL or a NUL-terminated
    /// string; `keys` is NULL or may be written to.
    fn keys(
        handle: &dyn Handle,
        prefix: CStrArg,
        consistency: u32,
        timeout_ms: u32,
        keys: OutParam<*mut raft_keys>,
    ) -> CallResult {
        keys.require("the keys")?;
        let prefix = prefix.read(PREFIX)?;
        let call = consistency::call(consistency, timeout_ms)?;
        keys.set_boxed(handle.store()?.call(call, async |store| store.keys(prefix).await)?.into());
        Ok(())
    }
);

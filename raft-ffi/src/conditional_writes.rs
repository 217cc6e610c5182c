//! Writes of one key with a condition, TTL or lease.

use std::ffi::c_void;

use raft_node::blocking::{Request, Value};
use raft_node::value::{BytesAs, string_to_json, to_json};
use serde_json::Value as Json;

use crate::arguments::{self, CStrArg, KEY};
use crate::error::{CallError, CallResult};
use crate::export_for_node_and_client::export_for_node_and_client;
use crate::handle::Handle;
use crate::json_requests::JsonResponse;
use crate::out_params::OutParam;
use crate::store::{json_value, text_value};
use crate::write_options::WriteOptionsPtr;

/// Sends a write of a key. `fields` are the other fields of its JSON object, each after a comma.
fn write(
    handle: &dyn Handle,
    path: &str,
    key: &str,
    fields: &str,
    timeout_ms: u32,
) -> Result<JsonResponse, CallError> {
    let json = format!("{{\"key\":{}{fields}}}", string_to_json(key));
    JsonResponse::fetch(handle, Request::Post { path, json: &json }, timeout_ms)
}

fn set_value(
    handle: &dyn Handle,
    key: &str,
    value: &Value,
    options: WriteOptionsPtr,
    timeout_ms: u32,
    revision: OutParam<u64>,
) -> CallResult {
    let fields = format!(",\"value\":{}{}", to_json(value, BytesAs::Base64), options.fields()?);
    revision.set(write(handle, "/api/set", key, &fields, timeout_ms)?.field("revision", Json::as_u64)?);
    Ok(())
}

export_for_node_and_client!(
    /// Sets a key to `size` bytes, if the condition in `options` holds. Returns RAFT_CONDITION_FAILED if it
    /// does not; raft_last_error_current() then returns the key's current state. Returns RAFT_LEASE_NOT_FOUND
    /// if the lease in `options` has expired or was revoked. Otherwise like raft_node_set().
    ///
    /// `options` may be NULL, for none.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `key` is NULL or a NUL-terminated string;
    /// `data` is NULL or points at `size` bytes; `options` is NULL or points at a struct of the size that its
    /// first field says, whose value is NULL or a NUL-terminated string; `revision` is NULL or may be written
    /// to.
    fn set_with(
        handle: &dyn Handle,
        key: CStrArg,
        data: *const c_void,
        size: usize,
        options: WriteOptionsPtr,
        timeout_ms: u32,
        revision: OutParam<u64>,
    ) -> CallResult {
        let key = key.read(KEY)?;
        // SAFETY: guaranteed by the caller.
        let value = Value::Bytes(unsafe { arguments::bytes(data, size, "the value") }?);
        set_value(handle, key, &value, options, timeout_ms, revision)
    }

    /// Sets a key to a text in UTF-8, if a condition holds. Otherwise like raft_node_set_with() and
    /// raft_node_set_text().
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `key` and `text` are NULL or
    /// NUL-terminated strings; `options` is NULL or points at a struct of the size that its first field says,
    /// whose value is NULL or a NUL-terminated string; `revision` is NULL or may be written to.
    fn set_text_with(
        handle: &dyn Handle,
        key: CStrArg,
        text: CStrArg,
        options: WriteOptionsPtr,
        timeout_ms: u32,
        revision: OutParam<u64>,
    ) -> CallResult {
        set_value(handle, key.read(KEY)?, &text_value(text)?, options, timeout_ms, revision)
    }

    /// Sets a key to a JSON value, if a condition holds. Otherwise like raft_node_set_with() and
    /// raft_node_set_json().
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `key` and `json` are NULL or
    /// NUL-terminated strings; `options` is NULL or points at a struct of the size that its first field says,
    /// whose value is NULL or a NUL-terminated string; `revision` is NULL or may be written to.
    fn set_json_with(
        handle: &dyn Handle,
        key: CStrArg,
        json: CStrArg,
        options: WriteOptionsPtr,
        timeout_ms: u32,
        revision: OutParam<u64>,
    ) -> CallResult {
        set_value(handle, key.read(KEY)?, &json_value(json)?, options, timeout_ms, revision)
    }

    /// Deletes a key, if the condition in `options` holds. Returns RAFT_CONDITION_FAILED if it does not;
    /// raft_last_error_current() then returns the key's current state. Otherwise like raft_node_delete().
    ///
    /// `options` may be NULL, for none.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `key` is NULL or a NUL-terminated string;
    /// `options` is NULL or points at a struct of the size that its first field says, whose value is NULL or
    /// a NUL-terminated string; `deleted` and `revision` are NULL or may be written to.
    fn delete_with(
        handle: &dyn Handle,
        key: CStrArg,
        options: WriteOptionsPtr,
        timeout_ms: u32,
        deleted: OutParam<bool>,
        revision: OutParam<u64>,
    ) -> CallResult {
        let response = write(handle, "/api/delete", key.read(KEY)?, &options.fields()?, timeout_ms)?;
        deleted.set(response.field("deleted", Json::as_bool)?);
        revision.set(response.field("revision", Json::as_u64)?);
        Ok(())
    }

    /// Adds `by` to the integer value of a key; a key that is not set counts as 0. Returns RAFT_CONFLICT if
    /// the key has another value, or if the sum does not fit into an int64_t. The addition is executed only
    /// once, even if it is retried.
    ///
    /// `timeout_ms`: the timeout of the call; 0 for the node's default. `value` receives the sum, and
    /// `revision` the key's new revision. Each is 0 on failure, and may be NULL.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `key` is NULL or a NUL-terminated string;
    /// `value` and `revision` are NULL or may be written to.
    fn increment(
        handle: &dyn Handle,
        key: CStrArg,
        by: i64,
        timeout_ms: u32,
        value: OutParam<i64>,
        revision: OutParam<u64>,
    ) -> CallResult {
        let response = write(handle, "/api/increment", key.read(KEY)?, &format!(",\"by\":{by}"), timeout_ms)?;
        value.set(response.field("value", Json::as_i64)?);
        revision.set(response.field("revision", Json::as_u64)?);
        Ok(())
    }
);

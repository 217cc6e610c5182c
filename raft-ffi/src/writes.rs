//! Writes of one key with options.

use std::ffi::c_void;

use raft_node::blocking::{Request, Value};
use raft_node::value::{BytesAs, string_to_json, to_json};
use serde_json::Value as Json;

use crate::both::both;
use crate::handle::Handle;
use crate::input::{self, KEY, Text};
use crate::output::Out;
use crate::problem::{Outcome, Problem};
use crate::requests::Answer;
use crate::store::{json_value, text_value};
use crate::write_options::Options;

/// Sends a write of a key. `fields` are the other fields of its JSON object, each after a comma.
fn write(
    handle: &dyn Handle,
    path: &str,
    key: &str,
    fields: &str,
    timeout_ms: u32,
) -> Result<Answer, Problem> {
    let json = format!("{{\"key\":{}{fields}}}", string_to_json(key));
    Answer::to(handle, Request::Post { path, json: &json }, timeout_ms)
}

fn set_value(
    handle: &dyn Handle,
    key: &str,
    value: &Value,
    options: Options,
    timeout_ms: u32,
    revision: Out<u64>,
) -> Outcome {
    let fields = format!(",\"value\":{}{}", to_json(value, BytesAs::Base64), options.fields()?);
    revision.set(write(handle, "/api/set", key, &fields, timeout_ms)?.field("revision", Json::as_u64)?);
    Ok(())
}

both!(
    /// Sets a key to `size` bytes, if the condition in `options` holds. Returns RAFT_CONDITION_FAILED if it
    /// does not; raft_last_error_current() then has the key as it is. Returns RAFT_LEASE_NOT_FOUND if the
    /// lease in `options` has ended. Otherwise like raft_node_set().
    ///
    /// `options` may be NULL, for none.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `key` is NULL or a NUL-terminated text;
    /// `data` is NULL or points at `size` bytes; `options` is NULL or points at a struct of the size that its
    /// first field says, whose value is NULL or a NUL-terminated text; `revision` is NULL or may be written
    /// to.
    fn set_with(
        handle: &dyn Handle,
        key: Text,
        data: *const c_void,
        size: usize,
        options: Options,
        timeout_ms: u32,
        revision: Out<u64>,
    ) -> Outcome {
        let key = key.read(KEY)?;
        // SAFETY: guaranteed by the caller.
        let value = Value::Bytes(unsafe { input::bytes(data, size, "the value") }?);
        set_value(handle, key, &value, options, timeout_ms, revision)
    }

    /// Sets a key to a text in UTF-8, if a condition holds. Otherwise like raft_node_set_with() and
    /// raft_node_set_text().
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `key` and `text` are NULL or
    /// NUL-terminated texts; `options` is NULL or points at a struct of the size that its first field says,
    /// whose value is NULL or a NUL-terminated text; `revision` is NULL or may be written to.
    fn set_text_with(
        handle: &dyn Handle,
        key: Text,
        text: Text,
        options: Options,
        timeout_ms: u32,
        revision: Out<u64>,
    ) -> Outcome {
        set_value(handle, key.read(KEY)?, &text_value(text)?, options, timeout_ms, revision)
    }

    /// Sets a key to a JSON value, if a condition holds. Otherwise like raft_node_set_with() and
    /// raft_node_set_json().
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `key` and `json` are NULL or
    /// NUL-terminated texts; `options` is NULL or points at a struct of the size that its first field says,
    /// whose value is NULL or a NUL-terminated text; `revision` is NULL or may be written to.
    fn set_json_with(
        handle: &dyn Handle,
        key: Text,
        json: Text,
        options: Options,
        timeout_ms: u32,
        revision: Out<u64>,
    ) -> Outcome {
        set_value(handle, key.read(KEY)?, &json_value(json)?, options, timeout_ms, revision)
    }

    /// Deletes a key, if the condition in `options` holds. Returns RAFT_CONDITION_FAILED if it does not;
    /// raft_last_error_current() then has the key as it is. Otherwise like raft_node_delete().
    ///
    /// `options` may be NULL, for none.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `key` is NULL or a NUL-terminated text;
    /// `options` is NULL or points at a struct of the size that its first field says, whose value is NULL or
    /// a NUL-terminated text; `deleted` and `revision` are NULL or may be written to.
    fn delete_with(
        handle: &dyn Handle,
        key: Text,
        options: Options,
        timeout_ms: u32,
        deleted: Out<bool>,
        revision: Out<u64>,
    ) -> Outcome {
        let answer = write(handle, "/api/delete", key.read(KEY)?, &options.fields()?, timeout_ms)?;
        deleted.set(answer.field("deleted", Json::as_bool)?);
        revision.set(answer.field("revision", Json::as_u64)?);
        Ok(())
    }

    /// Adds `by` to the whole number that a key has; a key that is not set has 0. Returns RAFT_CONFLICT if
    /// the key has another value, or if the sum does not fit into an int64_t. The addition is executed only
    /// once, even if it has to be sent several times.
    ///
    /// `timeout_ms`: the longest time that the call may take; 0 for the node's default. `value` receives the
    /// sum, and `revision` the key's new revision. Each is 0 on failure, and may be NULL.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `key` is NULL or a NUL-terminated text;
    /// `value` and `revision` are NULL or may be written to.
    fn increment(
        handle: &dyn Handle,
        key: Text,
        by: i64,
        timeout_ms: u32,
        value: Out<i64>,
        revision: Out<u64>,
    ) -> Outcome {
        let answer = write(handle, "/api/increment", key.read(KEY)?, &format!(",\"by\":{by}"), timeout_ms)?;
        value.set(answer.field("value", Json::as_i64)?);
        revision.set(answer.field("revision", Json::as_u64)?);
        Ok(())
    }
);

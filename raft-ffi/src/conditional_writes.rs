//! Writes of one key with a condition, TTL or lease.

use std::ffi::c_void;

use raft_node::store::{Compare, Op, OperationResult, Value};

use crate::arguments::{self, CStrArg, KEY};
use crate::error::{CallError, CallResult};
use crate::export_for_node_and_client::export_for_node_and_client;
use crate::handle::Handle;
use crate::out_params::OutParam;
use crate::store::{json_value, text_value};
use crate::write_options::WriteOptionsPtr;

/// Executes an operation if the condition holds.
fn write(
    handle: &dyn Handle,
    condition: Option<Compare>,
    operation: Op,
    timeout_ms: u32,
    revision: OutParam<u64>,
) -> Result<OperationResult, CallError> {
    let (result, written_at) = handle.store()?.call(arguments::call(timeout_ms), async |store| {
        store.write_if(Vec::from_iter(condition), operation).await
    })?;
    revision.set(written_at.0);
    Ok(result)
}

fn set_value(
    handle: &dyn Handle,
    key: &str,
    value: Value,
    options: WriteOptionsPtr,
    timeout_ms: u32,
    revision: OutParam<u64>,
) -> CallResult {
    let (condition, set) = options.to_set(key, value)?;
    write(handle, condition, set, timeout_ms, revision).map(drop)
}

export_for_node_and_client!(
    /// Sets a key to `size` bytes, if the condition in `options` holds. Returns RAFT_CONDITION_FAILED if it
    /// does not; raft_last_error_entry() then returns the key's current state. Returns RAFT_LEASE_NOT_FOUND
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
        set_value(handle, key, value, options, timeout_ms, revision)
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
        set_value(handle, key.read(KEY)?, text_value(text)?, options, timeout_ms, revision)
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
        set_value(handle, key.read(KEY)?, json_value(json)?, options, timeout_ms, revision)
    }

    /// Deletes a key, if the condition in `options` holds. Returns RAFT_CONDITION_FAILED if it does not;
    /// raft_last_error_entry() then returns the key's current state. Otherwise like raft_node_delete().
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
        let (condition, delete) = options.to_delete(key.read(KEY)?)?;
        let result = write(handle, condition, delete, timeout_ms, revision)?;
        deleted.set(matches!(result, OperationResult::Deleted { count: 1.., .. }));
        Ok(())
    }

    /// Adds `by` to the integer value of a key; a key that is not set counts as 0. Returns RAFT_CONFLICT if
    /// the key has another value, or if the sum does not fit into an int64_t. The library's own retries add
    /// only once, but a second call adds again: see "Retries" at the top.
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
        let result = write(handle, None, Op::increment(key.read(KEY)?, by), timeout_ms, revision)?;
        if let OperationResult::Incremented { value: sum, .. } = result {
            value.set(sum);
        }
        Ok(())
    }
);

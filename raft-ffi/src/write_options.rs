//! The conditions and leases of a write.

use std::ffi::c_char;
use std::mem::offset_of;
use std::time::Duration;

use raft_node::blocking::Failure;
use raft_node::store::{Compare, Comparison, LeaseId, Op, Revision, Value};
use raft_node::value::from_json;

use crate::arguments::{self, CONDITION, CStrArg};
use crate::error::CallError;

/// The precondition of a conditional write (compare-and-swap).
#[repr(u32)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum raft_condition {
    /// Nothing.
    RAFT_ALWAYS = 0,
    /// The key is not set.
    RAFT_IF_ABSENT = 1,
    /// The key is set.
    RAFT_IF_PRESENT = 2,
    /// The key has the revision `revision`: nobody has written it since. 0 means that it is not set.
    RAFT_IF_REVISION = 3,
    /// The key has the value `value`.
    RAFT_IF_VALUE = 4,
}

use raft_condition::{RAFT_ALWAYS, RAFT_IF_ABSENT, RAFT_IF_PRESENT, RAFT_IF_REVISION, RAFT_IF_VALUE};

/// The options of raft_client_set_with() and similar functions, which copy them. Set `size`, and leave 0 what
/// you do not need, as in `{.size = sizeof(raft_write_options), .condition = RAFT_IF_ABSENT}`.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default)]
pub struct raft_write_options {
    /// sizeof(raft_write_options). Later versions of the library may add fields at the end. This tells them
    /// which ones your program knows.
    pub size: usize,
    /// What must hold for the key: a raft_condition.
    pub condition: u32,
    /// The revision for RAFT_IF_REVISION; otherwise 0.
    pub revision: u64,
    /// The value for RAFT_IF_VALUE, as a JSON text, where {"$base64":"..."} stands for bytes; otherwise NULL.
    pub value: *const c_char,
    /// The key is deleted after this many milliseconds unless it is set again; 0 to keep it. Not for
    /// deletions.
    pub ttl_ms: u64,
    /// The lease to attach the key to: see raft_lease_id(); 0 for none. Not for deletions.
    pub lease: u64,
}

/// The size of the struct in the first version that had it. Later fields must not change this, or programs
/// that were compiled before would be refused.
const MIN_STRUCT_SIZE: usize = offset_of!(raft_write_options, lease) + size_of::<u64>();

/// A `const raft_write_options *` that is NULL, or points at a struct of the size that its first field says,
/// whose value is NULL or a NUL-terminated string. Only C creates one, as an argument.
#[repr(transparent)]
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteOptionsPtr(*const raft_write_options);

impl WriteOptionsPtr {
    fn read(self, key: &str) -> Result<(Option<Compare>, raft_write_options), CallError> {
        if self.0.is_null() {
            return Ok((None, raft_write_options::default()));
        }
        // SAFETY: guaranteed by the caller. Every field may be zero.
        let options = unsafe { arguments::versioned(self.0, MIN_STRUCT_SIZE, "the options")? };
        // SAFETY: guaranteed by the caller.
        Ok((unsafe { options.condition(key) }?, options))
    }

    pub(crate) fn to_set(self, key: &str, value: Value) -> Result<(Option<Compare>, Op), CallError> {
        let (condition, options) = self.read(key)?;
        let set = match (options.ttl_ms, options.lease) {
            (0, 0) => Op::set(key, value),
            (0, lease) => Op::set_with_lease(key, value, LeaseId(lease)),
            (ttl_ms, 0) => Op::set_with_ttl(key, value, Duration::from_millis(ttl_ms)),
            _ => {
                let message = "the options have both ttl_ms and lease: give one of them";
                return Err(CallError::bad_request(message));
            }
        };
        Ok((condition, set))
    }

    pub(crate) fn to_delete(self, key: &str) -> Result<(Option<Compare>, Op), CallError> {
        match self.read(key)? {
            (condition, raft_write_options { ttl_ms: 0, lease: 0, .. }) => Ok((condition, Op::delete(key))),
            _ => Err(CallError::bad_request("ttl_ms and lease do not apply to a deletion: leave them 0")),
        }
    }
}

impl raft_write_options {
    /// # Safety
    /// The value is NULL or a NUL-terminated string.
    unsafe fn condition(&self, key: &str) -> Result<Option<Compare>, CallError> {
        let is = |condition| self.condition == condition as u32;
        // Otherwise a forgotten condition would be a write that always happens.
        if self.revision != 0 && !is(RAFT_IF_REVISION) {
            let message = "the options have a revision, but the condition is not RAFT_IF_REVISION";
            return Err(CallError::bad_request(message));
        }
        if !self.value.is_null() && !is(RAFT_IF_VALUE) {
            let message = "the options have a value, but the condition is not RAFT_IF_VALUE";
            return Err(CallError::bad_request(message));
        }
        let test = match self.condition {
            _ if is(RAFT_ALWAYS) => return Ok(None),
            _ if is(RAFT_IF_ABSENT) => Compare::absent(key),
            _ if is(RAFT_IF_PRESENT) => Compare::exists(key),
            _ if is(RAFT_IF_REVISION) => Compare::revision(key, Comparison::Equal, Revision(self.revision)),
            _ if is(RAFT_IF_VALUE) => {
                // SAFETY: guaranteed by the caller.
                let text = unsafe { CStrArg::new(self.value) };
                let value = from_json(text.read(CONDITION)?).map_err(Failure::from)?;
                Compare::value(key, Comparison::Equal, value)
            }
            other => {
                let message = format!("{other} is not a raft_condition: use RAFT_IF_ABSENT or another");
                return Err(CallError::bad_request(message));
            }
        };
        Ok(Some(test))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONE: raft_write_options = raft_write_options {
        size: size_of::<raft_write_options>(),
        condition: RAFT_ALWAYS as u32,
        revision: 0,
        value: std::ptr::null(),
        ttl_ms: 0,
        lease: 0,
    };

    fn read(options: raft_write_options) -> Result<(), String> {
        let set = WriteOptionsPtr(&raw const options).to_set("k", Value::Json("1".into()));
        set.map(drop).map_err(|error| error.message().to_owned())
    }

    #[test]
    fn options_that_contradict_each_other_are_refused() {
        let no_json = raft_write_options { condition: RAFT_IF_VALUE as u32, value: c"1}".as_ptr(), ..NONE };
        for (options, expected) in [
            (raft_write_options { size: 3, ..NONE }, "set it to sizeof(raft_write_options)"),
            (raft_write_options { condition: 5, ..NONE }, "5 is not a raft_condition"),
            (raft_write_options { revision: 5, ..NONE }, "not RAFT_IF_REVISION"),
            (raft_write_options { value: c"1".as_ptr(), ..NONE }, "not RAFT_IF_VALUE"),
            (raft_write_options { value: std::ptr::null(), ..no_json }, "the value of the condition is NULL"),
            (raft_write_options { ttl_ms: 1, lease: 1, ..NONE }, "give one of them"),
            (no_json, "is not JSON"),
        ] {
            let error = read(options).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}

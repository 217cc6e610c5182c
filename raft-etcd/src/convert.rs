//! Converts keys and leases between etcd's form and the store's.

use bytes::Bytes;
use raft_core::kv::{self, Keys, LeaseId, Value};
use raft_core::types::LogIndex;

use crate::messages::KeyValue;

/// Returns the keys that a request selects. No end means one key, and a zero byte means no limit.
pub(crate) fn keys(key: &Bytes, range_end: &Bytes) -> Keys {
    match &range_end[..] {
        [] => Keys::One(key.clone()),
        [0] => Keys::Range { from: key.clone(), to: None },
        _ => Keys::Range { from: key.clone(), to: Some(range_end.clone()) },
    }
}

/// Returns the store's id of a lease. etcd's ids may be negative.
pub(crate) fn lease(id: i64) -> LeaseId {
    LeaseId(id.cast_unsigned())
}

/// Returns a key as etcd shows it, without copying it. A value that was set as JSON shows its text.
pub(crate) fn key_value(item: kv::KeyValue) -> KeyValue {
    KeyValue {
        key: item.key,
        create_revision: item.created.0.cast_signed(),
        mod_revision: item.revision.0.cast_signed(),
        version: item.version.cast_signed(),
        value: item.value.map(|(Value::Json(bytes) | Value::Bytes(bytes))| bytes).unwrap_or_default(),
        lease: item.lease.map_or(0, |lease| lease.0.cast_signed()),
    }
}

/// Returns the revision that a request names. `None` stands for the current one.
pub(crate) fn revision(number: i64) -> Option<LogIndex> {
    (number > 0).then_some(LogIndex(number.cast_unsigned()))
}

//! The import's writes, and their transactions for `POST /api/txn`.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};

use crate::messages::{Event, EventType, KeyValue};

/// A change of one key.
#[derive(Clone, Debug)]
pub enum Write {
    /// Sets a key, with its lease.
    Put(KeyValue),
    /// Deletes a key.
    Delete(Bytes),
}

impl Write {
    /// Returns the writes that reproduce a watch's events.
    #[must_use]
    pub fn of_events(events: Vec<Event>) -> Vec<Write> {
        let write_of = |event: Event| {
            let item = event.kv?;
            Some(if event.kind == EventType::DELETE { Write::Delete(item.key) } else { Write::Put(item) })
        };
        events.into_iter().filter_map(write_of).collect()
    }

    /// Returns the key that it changes.
    pub fn key(&self) -> &Bytes {
        match self {
            Write::Put(KeyValue { key, .. }) | Write::Delete(key) => key,
        }
    }

    /// The length of key and value.
    pub(super) fn size(&self) -> usize {
        match self {
            Write::Put(item) => super::size(item),
            Write::Delete(key) => key.len(),
        }
    }

    fn operation(&self) -> Value {
        let key = STANDARD.encode(self.key());
        let Write::Put(item) = self else { return json!({"delete": {"key_base64": key}}) };
        let lease = Some(item.lease).filter(|lease| *lease != 0);
        let value = STANDARD.encode(&item.value);
        json!({"set": {"key_base64": key, "value": {"$base64": value}, "lease": lease}})
    }
}

/// Returns the leases that the writes need.
#[must_use]
pub fn leases_of(writes: &[Write]) -> BTreeSet<i64> {
    let lease_of = |write: &Write| match write {
        Write::Put(item) if item.lease != 0 => Some(item.lease),
        _ => None,
    };
    writes.iter().filter_map(lease_of).collect()
}

/// Returns the transaction that applies the writes.
#[must_use]
pub fn transaction_body(writes: &[Write]) -> Bytes {
    let operations: Vec<Value> = writes.iter().map(Write::operation).collect();
    json!({"then": operations}).to_string().into()
}

/// Returns a transaction that changes nothing, and that a node refuses if the item is too large.
#[must_use]
pub fn size_check_body(item: &KeyValue) -> Bytes {
    let write = Write::Put(KeyValue { lease: 0, ..item.clone() });
    json!({"else": [write.operation()]}).to_string().into()
}

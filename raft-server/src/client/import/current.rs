//! Reads the keys that an import replaces, many in each request.

use std::collections::VecDeque;

use raft_common::export_format::{Record, key_range};
use raft_node::Failure;
use raft_node::store::{KeyValue, LeaseId, Op, OperationResult, Range, Store, Txn, Value};

use super::{BATCH_BYTES, OPERATION_BYTES};
use crate::client::value_type::ValueType;

/// An existing key, without its value, which may be large.
#[derive(Clone, Copy, Debug)]
pub(super) struct CurrentKey {
    pub(super) has_same_value: bool,
    pub(super) value_type: Option<ValueType>,
    pub(super) value_bytes: usize,
    pub(super) lease: Option<LeaseId>,
}

impl CurrentKey {
    fn of(item: &KeyValue, record: &Record) -> CurrentKey {
        CurrentKey {
            has_same_value: item.value.as_ref().is_some_and(|value| is_same(value, &record.value)),
            value_type: item.value.as_ref().map(ValueType::of),
            value_bytes: item.value.as_ref().map_or(0, |value| value.len()),
            lease: item.lease,
        }
    }
}

/// Ignores the white space and the escapes of JSON, which tools change when they save a file. Numbers must be
/// written alike, because `1.0` is no integer.
fn is_same(stored: &Value, given: &Value) -> bool {
    let is_number = |json: &[u8]| matches!(json.trim_ascii_start().first(), Some(b'-' | b'0'..=b'9'));
    match (stored, given) {
        (Value::Json(stored), Value::Json(given)) if is_number(stored) => stored.trim_ascii() == given,
        (Value::Json(_), Value::Json(_)) => stored.compare(given).is_eq(),
        _ => stored == given,
    }
}

/// Whether the store has no key from the first of the records to the last, so that none needs to be read.
async fn is_range_empty(store: &Store, records: &[Record]) -> Result<bool, Failure> {
    let Some(keys) = key_range(records) else { return Ok(true) };
    match store.txn(Txn::new().then(Op::get(Range::new(keys).keys_only().limit(1)))).await {
        Ok(response) => {
            Ok(matches!(&response.results[..], [OperationResult::Got(page)] if page.items.is_empty()))
        }
        // The token may not cover the range, or its bounds may not be text.
        Err(failure) if !failure.code.is_transient() => Ok(false),
        Err(failure) => Err(failure),
    }
}

/// Returns the key of each record, or `None` if it is not set. Without `with_values`, it has only a lease.
pub(super) async fn read(
    store: &Store,
    records: &[Record],
    with_values: bool,
) -> Result<Vec<Option<CurrentKey>>, Failure> {
    let mut current = vec![None; records.len()];
    if is_range_empty(store, records).await? {
        return Ok(current);
    }
    let mut pending: VecDeque<usize> = (0..records.len()).collect();
    let mut max_bytes = BATCH_BYTES;
    while !pending.is_empty() {
        let mut bytes = 0;
        let mut fitting = 0;
        for index in &pending {
            bytes += records[*index].key.len() + OPERATION_BYTES;
            if bytes > max_bytes {
                break;
            }
            fitting += 1;
        }
        let count = fitting.max(1);
        let batch: Vec<usize> = pending.drain(..count).collect();
        let ranges = batch.iter().map(|index| Range::new(&records[*index].key[..]));
        let reads = ranges.map(|range| Op::get(if with_values { range } else { range.keys_only() }));
        let results = match store.txn(reads.fold(Txn::new(), Txn::then)).await {
            // The values are too large for one result, or the node's limit on requests is below the default.
            Err(failure) if failure.code == raft_node::FailureCode::TooLarge && count > 1 => {
                max_bytes = max_bytes.min(bytes) / 2;
                pending.extend(batch);
                continue;
            }
            response => response?.results,
        };
        // The next values may be smaller.
        max_bytes = BATCH_BYTES.min(max_bytes + max_bytes / 4 + OPERATION_BYTES);
        for (index, result) in batch.into_iter().zip(results) {
            if let OperationResult::Got(page) = result {
                current[index] = page.items.first().map(|item| CurrentKey::of(item, &records[index]));
            }
        }
    }
    Ok(current)
}

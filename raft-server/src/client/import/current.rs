//! Reads the keys that an import replaces, many in each request.

use std::collections::VecDeque;

use raft_node::Failure;
use raft_node::store::{KeyValue, LeaseId, Op, OperationResult, Store, Txn};

use super::records::Record;
use super::{BATCH_BYTES, OPERATION_BYTES};

/// An existing key, without its value, which may be large.
#[derive(Clone, Copy, Debug)]
pub(super) struct CurrentKey {
    pub(super) has_same_value: bool,
    pub(super) value_bytes: usize,
    pub(super) lease: Option<LeaseId>,
}

impl CurrentKey {
    fn of(item: &KeyValue, record: &Record) -> CurrentKey {
        CurrentKey {
            has_same_value: item.value.as_ref() == Some(&record.value),
            value_bytes: item.value.as_ref().map_or(0, |value| value.len()),
            lease: item.lease,
        }
    }
}

/// Returns the key of each record, or `None` if it is not set.
pub(super) async fn read(store: &Store, records: &[Record]) -> Result<Vec<Option<CurrentKey>>, Failure> {
    let mut current = vec![None; records.len()];
    let mut pending: VecDeque<usize> = (0..records.len()).collect();
    let mut max_bytes = BATCH_BYTES;
    while !pending.is_empty() {
        let mut bytes = 0;
        let fitting = pending.iter().take_while(|index| {
            bytes += records[**index].key.len() + OPERATION_BYTES;
            bytes <= max_bytes
        });
        let count = fitting.count().max(1);
        let batch: Vec<usize> = pending.drain(..count).collect();
        let reads = batch.iter().map(|index| Op::get(&records[*index].key[..]));
        let results = match store.txn(reads.fold(Txn::new(), Txn::then)).await {
            // The node's limit on requests is below the default.
            Err(failure) if failure.code == raft_node::FailureCode::TooLarge && count > 1 => {
                max_bytes /= 2;
                pending.extend(batch);
                continue;
            }
            response => response?.results,
        };
        for (position, (index, result)) in batch.into_iter().zip(results).enumerate() {
            let record = &records[index];
            let item = match result {
                OperationResult::Got(mut page) if !page.more => page.items.pop(),
                // The response was full. Reading its first key alone ensures progress.
                _ if position == 0 => store.entry(&record.key).await?,
                _ => {
                    pending.push_back(index);
                    continue;
                }
            };
            current[index] = item.map(|item| CurrentKey::of(&item, record));
        }
    }
    Ok(current)
}

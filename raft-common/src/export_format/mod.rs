//! Reads the format of `raft-server client export`.
//!
//! The CLI's own crate is not optimised, so its loops over every byte of a file are here.

mod reader;
mod record;

pub use reader::read;
pub use record::Record;

use raft_core::kv::Keys;

/// Returns the size of the keys and values, with an overhead for each record.
#[must_use]
pub fn size(records: &[Record], overhead: usize) -> usize {
    records.iter().map(|record| record.key.len() + record.value.len() + overhead).sum()
}

/// Returns the smallest range with the keys of all records, unless there are none.
#[must_use]
pub fn key_range(records: &[Record]) -> Option<Keys> {
    let keys = records.iter().map(|record| &record.key[..]);
    let from = keys.clone().min()?.to_vec();
    let to = [keys.max()?, &[0]].concat();
    Some(Keys::Range { from: from.into(), to: Some(to.into()) })
}

//! The computations of `raft-server import`, which copies the keys of a running etcd into a cluster.
//!
//! They run for each key or byte. So they are here and not generic: `raft-server` is not optimised.

mod cursor;
mod index;
mod write;

pub use cursor::{Cursor, MAX_PAGE_KEYS, PAGE_BYTES, end_of_prefix, next_limit};
pub use index::KeyIndex;
pub use write::{Write, leases_of, size_check_body, transaction_body};

use std::cmp::Reverse;

use serde_json::Value;

use crate::json;
use crate::messages::{KeyValue, WatchResponse};

/// Returns the length of key and value.
#[must_use]
pub fn size(item: &KeyValue) -> usize {
    item.key.len() + item.value.len()
}

/// Returns the length of all keys and values.
#[must_use]
pub fn total_size(items: &[KeyValue]) -> usize {
    items.iter().map(size).sum()
}

/// Sorts items by the length of their values, with the longest first.
pub fn sort_by_value_size(items: &mut [&KeyValue]) {
    items.sort_by_key(|item| Reverse(item.value.len()));
}

/// Parses a line of a watch of etcd's gateway.
///
/// # Errors
/// The error that the line reports, or why it is not a response.
pub fn parse_watch_line(line: &[u8]) -> Result<WatchResponse, String> {
    let document: Value = serde_json::from_slice(line).map_err(|error| error.to_string())?;
    let result = document.get("result").ok_or_else(|| document["error"]["message"].to_string())?;
    json::from_value(result).map_err(|error| error.to_string())
}

//! Reads the records in servers' logs.

use raft_core::disk::DiskOp;
use raft_core::log::Record;

use crate::disk::frame;

/// Returns the records in a sequence of frames.
pub(super) fn records(mut frames: &[u8]) -> Vec<Record> {
    let mut records = Vec::new();
    while let Some((_, payload, rest)) = frame::next(frames) {
        // The payload begins with a version byte.
        let mut payload = payload.get(1..).unwrap_or_default();
        while let Ok((record, rest)) = postcard::take_from_bytes(payload) {
            records.push(record);
            payload = rest;
        }
        frames = rest;
    }
    records
}

/// Returns the records that a batch writes.
pub(super) fn written(ops: &[DiskOp]) -> impl Iterator<Item = Record> {
    ops.iter().flat_map(|op| match op {
        DiskOp::Write { data, .. } => records(data),
        _ => Vec::new(),
    })
}

//! Checks the log's running count of its unsynced bytes, by which a leader limits its memory.

use raft_core::consensus::EntryLog;
use raft_core::entry::Entry;

/// The recount is cheap, because few entries are unsynced at a time.
pub(crate) fn check(at: usize, log: &EntryLog) {
    let counted = log.unsynced_bytes();
    let found: usize = log.range(log.durable().next()..=log.last_index()).map(Entry::cost).sum();
    assert!(counted == found, "Unsynced Bytes: n{} counts {counted}, but its log has {found}", at + 1);
}

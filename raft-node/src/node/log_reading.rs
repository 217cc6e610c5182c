//! Reads this node's log, and the snapshot that it continues, for the download of a recording.
//!
//! The event loop, or a failed node, responds with what it has in memory. The caller reads the rest from the
//! disk, on another thread.

use std::io;

use raft_core::disk::SnapshotFile;
use raft_core::entry::Entry;
use raft_core::log::read_entries;
use raft_core::replica::Replica;
use raft_core::types::{EntryId, LogIndex};

use super::inbox::LogPart;
use super::{Input, Node, SnapshotSource};
use crate::api::error::RequestError;
use crate::disk::ReadOnlyDir;
use crate::settings::config::Storage;
use crate::system::threads::unblocked;

/// The maximum entries, and approximate bytes, per batch for the reader of a recording.
const MAX_ENTRIES: usize = 4096;
const MAX_ENTRY_BYTES: usize = 1 << 20;

/// How many bytes to read at once.
const READ_BYTES: usize = 256 << 10;

impl Node {
    /// Returns at least one entry of the log from `first` to `last`, and maybe not all.
    pub(crate) async fn entries(&self, first: LogIndex, last: LogIndex) -> Result<Vec<Entry>, RequestError> {
        let part = self.request_report(|respond| Input::Entries { first, last, respond }).await;
        let entries = match (part, &self.config().storage) {
            (Some(LogPart::Stored(stored, terms)), Storage::Directory(directory)) => {
                let directory = ReadOnlyDir::new(directory);
                let read = move || read_entries(&directory, &stored, READ_BYTES).map_err(io::Error::other);
                let failed = |error: io::Error| RequestError::Failed { reason: error.to_string() };
                let read = unblocked(read).await.map_err(failed)?;
                // What follows may have been replaced.
                let ours = read.into_iter().zip(terms).take_while(|(entry, term)| entry.term == *term);
                ours.map(|(entry, _)| entry).collect()
            }
            (Some(LogPart::Here(entries)), _) => entries,
            _ => Vec::new(),
        };
        if entries.is_empty() { Err(self.gone()) } else { Ok(entries) }
    }

    /// Returns the entry before the log's first, and the file of the oldest snapshot that the log continues.
    pub(crate) async fn beginning(&self) -> Result<(EntryId, Option<SnapshotSource>), RequestError> {
        let mut tried = None;
        loop {
            let found = self.request_report(Input::Beginning).await;
            let (base, oldest) = found.ok_or_else(|| self.gone())?;
            let Some(oldest) = oldest else { return Ok((base, None)) };
            if let Some(source) = self.open_snapshot(oldest.index) {
                return Ok((base, Some(source)));
            }
            // If the file was just deleted, a newer snapshot has replaced it.
            let last_tried = tried.replace(oldest);
            if last_tried == Some(oldest) {
                let file = SnapshotFile::Whole(oldest.index).file_name();
                let reason = format!("cannot open {file}, with which the log begins: take two snapshots");
                return Err(RequestError::Failed { reason });
            }
        }
    }
}

/// Returns the entry before the log's first, and the oldest snapshot that the log continues.
pub(super) fn beginning(replica: &Replica) -> (EntryId, Option<EntryId>) {
    (replica.consensus().log().base(), replica.consensus().oldest_snapshot())
}

/// Returns the next entries of a range of the log, few enough to clone them quickly, or where they are.
pub(super) fn entries(replica: &Replica, first: LogIndex, last: LogIndex) -> LogPart {
    let log = replica.consensus().log();
    if let Some(stored) = replica.stored_entries(first) {
        let indexes = (first.0..=last.min(log.cold()).0).take(MAX_ENTRIES);
        return LogPart::Stored(stored, indexes.map_while(|index| log.term_at(LogIndex(index))).collect());
    }
    let mut bytes = 0;
    let mut few = Vec::new();
    for entry in log.range(first..=last.min(log.last_index())).take(MAX_ENTRIES) {
        if bytes >= MAX_ENTRY_BYTES {
            break;
        }
        bytes += entry.cost();
        few.push(entry.clone());
    }
    LogPart::Here(few)
}

//! Reads this node's log, and the snapshot that it continues, for the download of a recording.
//!
//! The event loop, or a failed node, responds with what it has in memory. The caller reads the rest from the
//! disk, on another thread.

use std::io;

use raft_common::system::threads::unblocked;
use raft_core::disk::SnapshotFile;
use raft_core::entry::Entry;
use raft_core::log::{StoredEntries, read_entries};
use raft_core::replica::Replica;
use raft_core::types::{EntryId, LogIndex, Term};

use super::inbox::{LogPart, ReportRequest};
use super::{Node, SnapshotSource};
use crate::api::error::RequestError;
use crate::disk::ReadOnlyDir;
use crate::settings::config::Storage;

/// The maximum entries, and approximate bytes, per batch for the reader of a recording.
const MAX_ENTRIES: usize = 4096;
const MAX_ENTRY_BYTES: usize = 1 << 20;

/// How many bytes of entries to take from the disk at once. Each time, a whole segment is read.
const READ_BYTES: usize = 4 << 20;

impl Node {
    /// Returns at least one entry of the log from `first` to `last`, and maybe not all. Returns `None` if a
    /// snapshot has replaced `first`.
    pub(crate) async fn entries(
        &self,
        first: LogIndex,
        last: LogIndex,
    ) -> Result<Option<Vec<Entry>>, RequestError> {
        let read = match self.log_part(first, last).await? {
            LogPart::Compacted => return Ok(None),
            LogPart::Here(entries) => Ok(entries),
            LogPart::Stored(stored, terms) => self.read_stored(stored, terms).await,
        };
        let reason = match read {
            Ok(entries) if !entries.is_empty() => return Ok(Some(entries)),
            Ok(_) => format!("the log lacks entry {first}"),
            Err(error) => error.to_string(),
        };
        // A compaction may have deleted the segment just before it was read.
        match self.log_part(first, first).await? {
            LogPart::Compacted => Ok(None),
            _ => Err(RequestError::Failed { reason }),
        }
    }

    async fn log_part(&self, first: LogIndex, last: LogIndex) -> Result<LogPart, RequestError> {
        let part = self.request_report(|respond| ReportRequest::Entries { first, last, respond }).await;
        part.ok_or_else(|| self.termination_error())
    }

    /// Reads entries from the disk, as far as they have the expected terms. Others have been replaced.
    async fn read_stored(&self, stored: StoredEntries, terms: Vec<Term>) -> io::Result<Vec<Entry>> {
        let Storage::Directory(directory) = &self.config().storage else { return Ok(Vec::new()) };
        let directory = ReadOnlyDir::new(directory);
        let read = move || read_entries(&directory, &stored, READ_BYTES).map_err(io::Error::other);
        let entries = unblocked(read).await?;
        let expected = entries.into_iter().zip(terms).take_while(|(entry, term)| entry.term == *term);
        Ok(expected.map(|(entry, _)| entry).collect())
    }

    /// Returns the entry before the log's first, and the oldest snapshot that the log continues: its index
    /// and its file.
    pub(crate) async fn beginning(
        &self,
    ) -> Result<(EntryId, Option<(LogIndex, SnapshotSource)>), RequestError> {
        let mut tried = None;
        loop {
            let found = self.request_report(ReportRequest::Beginning).await;
            let (base, oldest) = found.ok_or_else(|| self.termination_error())?;
            let Some(oldest) = oldest else { return Ok((base, None)) };
            if let Some(source) = self.open_snapshot(oldest.index) {
                return Ok((base, Some((oldest.index, source))));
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
    if first <= log.base().index {
        return LogPart::Compacted;
    }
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

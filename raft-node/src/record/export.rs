//! Combines a recording into one stream of bytes: first the log entries that its checkpoints leave out, then
//! the pieces of the ring.

use std::collections::VecDeque;

use bytes::Bytes;
use raft_common::system::threads::unblocked;
use raft_core::types::{EntryId, LogIndex};
use tokio::sync::OwnedSemaphorePermit;

use super::RecordingError;
use crate::disk::recorder::Piece;
use crate::node::{Node, SnapshotSource};

/// How many bytes to read from the ring at once.
const READ_BYTES: usize = 256 << 10;

const COMPACTED: &str = "the log was compacted during the download: try again";
const OUTDATED: &str = "the log was compacted beyond the recording: try again in a few seconds";

/// A complete recording, read in chunks. It contains everything that was recorded before it was requested.
#[derive(Debug)]
pub struct Recording {
    node: Node,
    /// The snapshot at the start of the prologue, and how much of it was read.
    snapshot: Option<(SnapshotSource, u64)>,
    /// The entry before the first in the prologue.
    base: EntryId,
    /// The next entry of the prologue.
    next: LogIndex,
    last: LogIndex,
    pieces: VecDeque<Piece>,
    _permit: OwnedSemaphorePermit,
}

impl Recording {
    /// Starts to read everything recorded so far.
    pub(super) async fn begin(node: Node) -> Result<Recording, RecordingError> {
        let store = node.recording_store().cloned().ok_or(RecordingError::Off)?;
        let permit = store.readers.clone().try_acquire_owned().map_err(|_| RecordingError::Busy)?;
        let pieces = blocking(move || store.pieces()).await?;
        let (base, snapshot) = node.beginning().await?;
        // If the log continues a snapshot, a replay may skip old pieces. Include the entries that the first
        // piece needs which it cannot skip, or else those for the last piece.
        let begins = snapshot.as_ref().map_or(base.index, |(index, _)| *index);
        let first = pieces.iter().find(|piece| begins <= piece.safe_snapshot).or(pieces.back());
        let first = first.ok_or(RecordingError::GivenUp)?;
        let last = first.base;
        if last < base.index || first.snapshot < base.index {
            // The recorder has had a gap, or has not begun a piece since the last snapshots.
            return Err(RecordingError::Unreadable(OUTDATED.to_owned()));
        }
        let snapshot = snapshot.map(|(_, source)| (source, 0));
        Ok(Recording { node, snapshot, base, next: LogIndex::ZERO, last, pieces, _permit: permit })
    }

    /// Returns the next bytes, or `None` at the end.
    ///
    /// # Errors
    /// When the node ends, compacts entries that are still to be read, or cannot read its files. The bytes so
    /// far are not a complete recording.
    pub async fn next(&mut self) -> Result<Option<Bytes>, RecordingError> {
        if let Some((source, offset)) = self.snapshot.take() {
            let read = source.part(offset).await;
            let (source, part) = read.map_err(|error| RecordingError::Unreadable(error.to_string()))?;
            if !part.is_empty() {
                let mut bytes = Vec::new();
                raft_core::recording::prologue_snapshot(self.base, &part, &mut bytes);
                self.snapshot = Some((source, offset + part.len() as u64));
                return Ok(Some(bytes.into()));
            }
        }
        // Return a prologue even if the log is empty.
        if self.next == LogIndex::ZERO || self.next <= self.last {
            return self.prologue().await.map(Some);
        }
        while let Some(mut piece) = self.pieces.pop_front() {
            let (piece, bytes) = blocking(move || {
                let bytes = piece.content.next(READ_BYTES)?;
                Ok((piece, bytes))
            })
            .await?;
            if let Some(bytes) = bytes {
                self.pieces.push_front(piece);
                return Ok(Some(bytes));
            }
        }
        Ok(None)
    }

    async fn prologue(&mut self) -> Result<Bytes, RecordingError> {
        self.next = self.next.max(self.base.index.next());
        let mut entries = Vec::new();
        if self.next <= self.last {
            let read = self.node.entries(self.next, self.last).await?;
            entries = read.ok_or_else(|| RecordingError::Unreadable(COMPACTED.to_owned()))?;
        }
        if let Some(entry) = entries.last() {
            self.next = entry.index.next();
        }
        let mut bytes = Vec::new();
        raft_core::recording::prologue(entries.iter(), &mut bytes);
        Ok(bytes.into())
    }
}

/// Reads files on another thread, so that the event loop does not wait.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, RecordingError> {
    unblocked(work).await.map_err(|error| RecordingError::Unreadable(error.to_string()))
}

//! Reads the snapshots that a leader sends: in the background, one chunk at a time.

use super::super::Replica;
use super::super::background_io::BackgroundIoPurpose;
use crate::checksum::checksum;
use crate::consensus::ChunkRead;
use crate::disk::{BackgroundOp, BackgroundOutcome, SnapshotFile};
use crate::message::SnapshotChunk;

/// The number of bytes of a snapshot's file in one message.
pub(super) const CHUNK_BYTES: u32 = 256 << 10;

impl Replica {
    /// Reads the next chunk if a follower's in-flight window allows one.
    pub(in super::super) fn send_snapshots(&mut self) {
        if self.snapshots.reading.is_some() {
            return;
        }
        let requested = self.snapshots.healing.requested_chunks.front().cloned();
        let next = requested.or_else(|| self.consensus.next_chunk(self.snapshots.read_for.as_ref()));
        let Some(chunk) = next else { return };
        let file = SnapshotFile::Whole(chunk.snapshot.index).file_name();
        let op = BackgroundOp::Read { file, offset: chunk.offset, length: CHUNK_BYTES };
        self.snapshots.read_for = Some(chunk.to.clone());
        self.snapshots.reading = Some(chunk);
        self.background_io.push(BackgroundIoPurpose::Sending, op);
    }

    /// Handles a chunk that was read.
    pub(in super::super) fn chunk_read(&mut self, outcome: BackgroundOutcome) {
        let Some(chunk) = self.snapshots.reading.take() else { return };
        let requested = self.snapshots.healing.requested_chunks.pop_front_if(|first| *first == chunk);
        match outcome {
            Ok(data) => {
                let is_last = data.len() < CHUNK_BYTES as usize;
                match requested {
                    Some(ChunkRead { to, snapshot, offset }) => {
                        let chunk = SnapshotChunk { offset, checksum: checksum(&data), data, is_last };
                        self.consensus.send_requested_snapshot(&to, snapshot, Some(chunk));
                    }
                    None => self.consensus.send_chunk(chunk, data, is_last),
                }
            }
            Err(error) => {
                let ChunkRead { to, snapshot, .. } = chunk;
                self.consensus.chunk_unreadable(&to, &error);
                self.snapshot_unusable(snapshot);
            }
        }
    }
}

//! Reads this node's snapshot files, for backups and recordings.

use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_common::system::threads::unblocked;
use raft_core::disk::SnapshotFile;
use raft_core::replica::{Observation, SnapshotProgress, TaskRefused};
use raft_core::types::LogIndex;
use raft_fork::File;
use raft_platform::fs::FileExt as _;
use tokio::sync::watch;

use super::availability::Unavailable;
use super::timeouts::within;
use super::{Consistency, Input, Node};
use crate::api::error::RequestError;
use crate::disk::MemoryFiles;
use crate::disk::offline::verify_snapshot;
use crate::settings::config::Storage;

/// How many bytes to read at once.
const READ_BYTES: usize = 256 << 10;

/// An open snapshot file. It stays readable if it is deleted.
#[derive(Debug)]
pub(crate) enum SnapshotSource {
    /// In a data directory.
    File(File),
    /// In memory.
    Memory(Bytes),
}

impl SnapshotSource {
    /// Reads the next bytes from an offset, or none at the end of the file. Runs on another thread, so that
    /// the event loop does not wait.
    pub(crate) async fn part(self, offset: u64) -> io::Result<(SnapshotSource, Vec<u8>)> {
        unblocked(move || {
            let part = self.read(offset)?;
            Ok((self, part))
        })
        .await
    }

    fn read(&self, offset: u64) -> io::Result<Vec<u8>> {
        match self {
            SnapshotSource::File(file) => {
                let mut part = vec![0; READ_BYTES];
                let mut length = 0;
                while length < READ_BYTES {
                    match file.read_at(&mut part[length..], offset + length as u64)? {
                        0 => break,
                        read => length += read,
                    }
                }
                part.truncate(length);
                Ok(part)
            }
            SnapshotSource::Memory(bytes) => {
                let start = usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
                Ok(bytes[start..bytes.len().min(start + READ_BYTES)].to_vec())
            }
        }
    }
}

/// What the node knows about its snapshots, outside the replica.
#[derive(Debug)]
pub(super) struct SnapshotState {
    /// The files of a node without a data directory.
    pub(super) in_memory: MemoryFiles,
    /// The replica's progress, as last published by the driver.
    pub(super) progress: watch::Sender<SnapshotProgress>,
}

/// The state at one log index as a file, read in chunks. `raft-server restore` creates a cluster from it.
#[derive(Debug)]
pub struct Backup {
    index: LogIndex,
    /// `None` after the last chunk.
    source: Option<SnapshotSource>,
    offset: u64,
}

impl Backup {
    /// Returns the log index of the state.
    #[must_use]
    pub fn index(&self) -> LogIndex {
        self.index
    }

    /// Returns the file's name in a data directory.
    #[must_use]
    pub fn file_name(&self) -> String {
        SnapshotFile::Whole(self.index).file_name()
    }

    /// Returns the next bytes, or `None` at the end.
    ///
    /// # Errors
    /// `Failed` if the file cannot be read. The bytes so far are not a complete backup.
    pub async fn next(&mut self) -> Result<Option<Bytes>, RequestError> {
        let Some(source) = self.source.take() else { return Ok(None) };
        let unreadable = |error| RequestError::Failed { reason: format!("cannot read a snapshot: {error}") };
        let (source, part) = source.part(self.offset).await.map_err(unreadable)?;
        if part.is_empty() {
            return Ok(None);
        }
        self.offset += part.len() as u64;
        self.source = Some(source);
        Ok(Some(part.into()))
    }
}

impl Node {
    /// Returns the default timeout of a backup. The snapshot of a large store takes longer than the request
    /// timeout. Without a leader, a backup fails as soon as other requests.
    pub(crate) fn backup_timeout(&self) -> Option<Duration> {
        self.leader().leader_id.map(|_| Duration::from_millis(raft_common::api::protocol::MAX_TIMEOUT_MS))
    }

    /// Starts to read a snapshot of the whole store. A stale backup uses this node's newest snapshot. Any
    /// other takes a snapshot first, which contains everything acknowledged before this call.
    ///
    /// # Errors
    /// As [`Node::snapshot`]. Also `Declined` if this node cannot write its snapshot, and `NoSnapshot` if a
    /// stale backup is requested but this node has no snapshot.
    pub async fn backup(
        &self,
        consistency: Consistency,
        timeout: Option<Duration>,
    ) -> Result<Backup, RequestError> {
        let limit = timeout.unwrap_or(self.config().request_timeout);
        if consistency == Consistency::Stale {
            // The snapshot files went with the directory.
            if self.unavailable() == Some(Unavailable::DirectoryGone) {
                let index = self.local_snapshot(consistency, timeout).await?.index;
                if let Some(source) = self.open_snapshot(index) {
                    return Ok(Backup { index, source: Some(source), offset: 0 });
                }
            }
            return self.stale_backup(limit).await;
        }
        let begun = Instant::now();
        loop {
            let left = || limit.saturating_sub(begun.elapsed());
            let index = self.snapshot(Some(left())).await?.index;
            let waited = within(left(), self.has_snapshot(index)).await;
            let SnapshotProgress { missed, problem, .. } = waited.ok_or(RequestError::TaskUnknown)??;
            if let Some(backup) = self.open_kept(index) {
                return Ok(backup);
            }
            if let Some(reason) = problem.filter(|_| missed >= index) {
                return Err(RequestError::Declined(TaskRefused::SnapshotFailed { reason }));
            }
            // This node skipped the snapshot, because it was still busy with an earlier one.
        }
    }

    /// Opens the newest snapshot. If its file is corrupt, the replica first replaces it from memory.
    async fn stale_backup(&self, timeout: Duration) -> Result<Backup, RequestError> {
        let mut progress = self.shared.snapshots.progress.subscribe();
        let mut corruption = None;
        let search = async {
            loop {
                let index = progress.borrow_and_update().index;
                let Storage::Directory(directory) = self.config().storage.clone() else { return };
                if index == LogIndex::ZERO {
                    return;
                }
                let verify = move || verify_snapshot(&directory, index).map_err(io::Error::other);
                let was_intact = corruption.is_none();
                let unusable = |error| format!("the snapshot at index {index} is unusable: {error}");
                corruption = unblocked(verify).await.err().map(unusable);
                if corruption.is_some() && was_intact {
                    let observation = Observation::CorruptSnapshot { index };
                    let _ = self.shared.inbox.send(Input::Observed(observation)).await;
                }
                if corruption.is_none() || progress.changed().await.is_err() {
                    return;
                }
            }
        };
        // A file that takes longer to verify is sent anyway: its reader verifies it too.
        within(timeout, search).await;
        match corruption {
            Some(reason) => Err(RequestError::Declined(TaskRefused::SnapshotFailed { reason })),
            None => self.open_kept(LogIndex(1)).ok_or(RequestError::NoSnapshot),
        }
    }

    /// Waits until this node has a snapshot at `index` or later, or has failed to take one.
    pub(crate) async fn has_snapshot(&self, index: LogIndex) -> Result<SnapshotProgress, RequestError> {
        let mut snapshots = self.shared.snapshots.progress.subscribe();
        let settled = snapshots.wait_for(|progress| progress.index >= index || progress.missed >= index);
        tokio::select! {
            Ok(progress) = settled => Ok(progress.clone()),
            _ = self.stopped_or_failed() => Err(self.termination_error()),
        }
    }

    /// Opens this node's newest snapshot if it is at index `least` or later.
    fn open_kept(&self, least: LogIndex) -> Option<Backup> {
        let mut tried = LogIndex::ZERO;
        loop {
            let index = self.shared.snapshots.progress.borrow().index;
            if index < least || index == tried {
                return None;
            }
            // If the file was just deleted, a newer snapshot has replaced it.
            if let Some(source) = self.open_snapshot(index) {
                return Some(Backup { index, source: Some(source), offset: 0 });
            }
            tried = index;
        }
    }

    pub(super) fn open_snapshot(&self, index: LogIndex) -> Option<SnapshotSource> {
        let name = SnapshotFile::Whole(index).file_name();
        match &self.config().storage {
            Storage::Directory(directory) => File::open(directory.join(name)).ok().map(SnapshotSource::File),
            Storage::Ephemeral => {
                let file = self.shared.snapshots.in_memory.lock().get(&name).cloned();
                file.map(|file| SnapshotSource::Memory(file.into()))
            }
        }
    }
}

//! A write-ahead journal that lets a restart keep a state that was saved after the last snapshot.
//!
//! The replica needs the results of all commands since its snapshot, for its sessions and its state hash. The
//! journal returns those of the commands that the saved state already includes.
//!
//! It is a linked list of segments. Each file has the name of a mark, and contains the calls up to the next
//! mark. It is durable before the state is saved with that mark. So after a crash at any point, the list
//! leads from the snapshot's mark to the one that `open` returns. If not, the node unpacks the snapshot.
//!
//! The exception is a snapshot's save, which does not wait for disk space, because the snapshot may free it.
//! If that snapshot fails, the segments are written later.
//!
//! ```text
//! file   `Segment` in postcard · CRC-32C u32
//! ```

use std::collections::VecDeque;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use crc32c::crc32c;
use raft_core::state_machine::Committed;
use raft_core::types::{Incarnation, LogIndex};
use raft_platform::fs::{sync_all, sync_directory};
use raft_platform::permissions::{create_dir, create_with};
use serde::{Deserialize, Serialize};

use super::state_directories::{ResumeOptions, random_hex, remove_or_warn};

/// The mark of the state before the first command.
pub(super) const INITIAL: &str = "initial";

/// A segment stays in memory until it has this size. It then ends with a mark that no state gets.
const SEGMENT_BYTES: usize = 4 << 20;

/// The journal pauses until the next snapshot once its results exceed their commands by this much.
const MAX_EXCESS_BYTES: isize = 64 << 20;

/// It also pauses once the segments that cannot be written have this size.
const MAX_UNWRITTEN_BYTES: usize = 64 << 20;

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Call {
    Command { index: LogIndex, checksum: u32 },
    Version(u32),
}

impl Call {
    fn of(committed: &Committed<'_>) -> Call {
        Call::Command { index: committed.index, checksum: crc32c(committed.command) }
    }
}

#[derive(Serialize, Deserialize)]
struct Record {
    call: Call,
    result: Bytes,
    /// The digest before the call's batch. The replica uses digests only where every run ends a batch.
    digest: u64,
}

#[derive(Serialize, Deserialize)]
struct Segment {
    incarnation: Incarnation,
    records: VecDeque<Record>,
    next_mark: String,
}

impl Segment {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = postcard::to_vec(self).expect("all its sequences have a length");
        bytes.extend(crc32c(&bytes).to_le_bytes());
        bytes
    }
}

impl ResumeOptions {
    /// Whether a state was saved after the one with this mark, or was about to be.
    pub(super) fn has_segment(&self, mark: &str) -> bool {
        self.path(mark).exists()
    }

    /// A snapshot's mark comes from another node, or from a backup.
    fn path(&self, mark: &str) -> PathBuf {
        self.directory.join(mark.replace(|it: char| !it.is_ascii_alphanumeric(), "_"))
    }

    fn read(&self, mark: &str) -> Result<Segment, String> {
        let path = self.path(mark);
        let bytes = fs::read(&path).map_err(|error| format!("{} cannot be read: {error}", path.display()))?;
        let intact = bytes.split_last_chunk().filter(|(data, sum)| crc32c(data).to_le_bytes() == **sum);
        intact
            .and_then(|(data, _)| postcard::from_bytes::<Segment>(data).ok())
            .filter(|segment| segment.incarnation == self.incarnation)
            .ok_or_else(|| format!("{} is corrupt, or belongs to another log", path.display()))
    }

    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        self.directory.parent().map_or(Ok(()), create_dir)?;
        create_dir(&self.directory)?;
        let mut file = create_with(OpenOptions::new().write(true).create(true).truncate(true), path)?;
        file.write_all(bytes)?;
        sync_all(&file)?;
        sync_directory(&self.directory)
    }
}

/// The journal of an open state. The default one records nothing.
#[derive(Default)]
pub(super) struct ResumeJournal {
    options: Option<ResumeOptions>,
    /// The marks since the node's latest snapshot. The last one names the next segment.
    marks: Vec<String>,
    /// The calls that the replica has yet to repeat: those of one segment, and the marks of the others.
    replayed: VecDeque<Record>,
    unread: VecDeque<String>,
    /// The version to which the state had migrated between the snapshot and `open`, or 0.
    pub(super) version: u32,
    /// The records of the next segment. `None` while the journal pauses.
    recorded: Option<VecDeque<Record>>,
    recorded_bytes: usize,
    /// The complete segments that could not be written yet, with their paths.
    unwritten: VecDeque<(PathBuf, Vec<u8>)>,
    unsaved_bytes: u64,
    excess_bytes: isize,
}

impl ResumeJournal {
    /// Continues from a snapshot's mark, with the state that has the `saved` mark.
    ///
    /// # Errors
    /// Why the replica cannot reach that state.
    pub(super) fn open(options: &ResumeOptions, snapshot: &str, saved: &str) -> Result<Self, String> {
        let mut journal = ResumeJournal {
            options: Some(options.clone()),
            marks: vec![snapshot.to_owned()],
            recorded: Some(VecDeque::new()),
            ..ResumeJournal::default()
        };
        while let Some(mark) = journal.marks.last().filter(|mark| *mark != saved) {
            let segment = options.read(mark)?;
            for Record { call, .. } in segment.records {
                match call {
                    Call::Command { index, .. } if index > options.commit_index => {
                        return Err(format!("its command {index} is beyond the log's commit index"));
                    }
                    Call::Command { .. } => {}
                    Call::Version(version) => journal.version = version,
                }
            }
            journal.unread.push_back(mark.clone());
            journal.marks.push(segment.next_mark);
        }
        journal.skip_versions(0).map(|()| journal)
    }

    /// The digest at the replica's position, while the state is ahead of that.
    pub(super) fn replayed_digest(&self) -> Option<u64> {
        self.replayed.front().map(|record| record.digest)
    }

    /// Whether the state includes calls that the replica has yet to make.
    pub(super) fn is_replaying(&self) -> bool {
        !self.replayed.is_empty()
    }

    pub(super) fn is_recording(&self) -> bool {
        self.recorded.is_some() && !self.is_replaying()
    }

    /// Advances to the next record that is not a migration up to this version.
    pub(super) fn skip_versions(&mut self, version: u32) -> Result<(), String> {
        let Some(options) = &self.options else { return Ok(()) };
        let is_skipped = |it: &mut Record| matches!(it.call, Call::Version(own) if own <= version);
        loop {
            while self.replayed.pop_front_if(is_skipped).is_some() {}
            let Some(mark) = self.unread.pop_front_if(|_| self.replayed.is_empty()) else { return Ok(()) };
            self.replayed = options.read(&mark).map_err(|reason| self.replay_failed(&reason))?.records;
        }
    }

    /// Returns the results of the first commands, as far as the state includes them.
    pub(super) fn replay(&mut self, batch: &[Committed<'_>]) -> Result<Vec<Bytes>, String> {
        let mut results = Vec::new();
        for committed in batch {
            // A start repeats the call for its snapshot's version, which a start from an older one does not.
            self.skip_versions(u32::MAX)?;
            let Some(record) = self.replayed.pop_front() else { break };
            if record.call != Call::of(committed) {
                let index = committed.index;
                return Err(self.replay_failed(&format!("the log has another command at index {index}")));
            }
            self.excess_bytes += excess(committed.command.len(), &record.result);
            results.push(record.result);
        }
        self.skip_versions(0).map(|()| results)
    }

    /// Call this once the replica has reached the stored commit index. A command that remains is from another
    /// history of this node.
    pub(super) fn check_replayed(&self) -> Result<(), String> {
        self.replayed.iter().try_for_each(|record| match record.call {
            Call::Command { index, .. } => {
                Err(self.replay_failed(&format!("the log lacks its command {index}")))
            }
            Call::Version(_) => Ok(()),
        })
    }

    fn replay_failed(&self, reason: &str) -> String {
        // A restart then replaces the state.
        self.options.iter().for_each(|options| remove_or_warn(&options.directory));
        format!("the saved state cannot be resumed: {reason}. Restart the node, which recreates its files")
    }

    /// Records commands that the state machine has applied, and its digest before them.
    pub(super) fn record_commands(&mut self, batch: &[Committed<'_>], results: &[Bytes], digest: u64) {
        for (committed, result) in batch.iter().zip(results) {
            // A result may be a slice of a much larger buffer.
            let result = Bytes::copy_from_slice(result);
            self.record(Record { call: Call::of(committed), result, digest }, committed.command.len());
        }
    }

    pub(super) fn record_version(&mut self, version: u32, digest: u64) {
        self.record(Record { call: Call::Version(version), result: Bytes::new(), digest }, 0);
    }

    fn record(&mut self, record: Record, command_bytes: usize) {
        let Some(recorded) = &mut self.recorded else { return };
        self.recorded_bytes += size_of::<Record>() + record.result.len();
        self.unsaved_bytes += (size_of::<Record>() + command_bytes) as u64;
        self.excess_bytes += excess(command_bytes, &record.result);
        recorded.push_back(record);
        if self.excess_bytes > MAX_EXCESS_BYTES {
            tracing::info!("the results are too large to keep, so the next save comes with a snapshot");
            self.recorded = None;
        } else if self.recorded_bytes > SEGMENT_BYTES {
            self.end_segment(&random_hex());
        }
    }

    pub(super) fn is_save_due(&self, is_final: bool) -> bool {
        let interval = self.options.as_ref().filter(|_| !is_final).map_or(0, |it| it.save_interval);
        self.is_recording() && (self.unsaved_bytes > interval || (is_final && !self.unwritten.is_empty()))
    }

    /// Returns whether a restart could resume a state that is now saved with this mark.
    pub(super) fn prepare_save(&mut self, mark: &str) -> bool {
        self.unsaved_bytes = 0;
        self.end_segment(mark);
        self.is_recording() && self.unwritten.is_empty()
    }

    /// Call this before the state is saved for a snapshot. It ends a pause.
    pub(super) fn prepare_snapshot(&mut self, mark: &str) {
        self.prepare_save(mark);
        self.recorded = self.options.as_ref().map(|_| VecDeque::new());
        self.excess_bytes = 0;
    }

    /// Makes the records durable, or else keeps them for the next attempt.
    fn end_segment(&mut self, next_mark: &str) {
        let (Some(options), Some(mark)) = (&self.options, self.marks.last()) else { return };
        let path = options.path(mark);
        self.marks.push(next_mark.to_owned());
        self.recorded_bytes = 0;
        let Some(records) = self.recorded.take() else { return };
        let segment = Segment { incarnation: options.incarnation, records, next_mark: next_mark.to_owned() };
        self.unwritten.push_back((path, segment.encode()));
        while let Some((path, bytes)) = self.unwritten.front() {
            if let Err(error) = options.write(path, bytes) {
                tracing::warn!(path = %path.display(), %error,
                    "cannot write the results, so only snapshots save the state meanwhile");
                remove_or_warn(path);
                break;
            }
            self.unwritten.pop_front();
        }
        if self.unwritten.iter().map(|(_, bytes)| bytes.len()).sum::<usize>() > MAX_UNWRITTEN_BYTES {
            self.unwritten.clear();
        } else {
            self.recorded = Some(VecDeque::new());
        }
    }

    /// Removes the segments that a start from the snapshot with this mark does not need.
    pub(super) fn compact(&mut self, snapshot: &str) {
        let Some(options) = &self.options else { return };
        let first = self.marks.iter().position(|mark| mark == snapshot).unwrap_or(0);
        self.marks.drain(..first);
        let needed: Vec<PathBuf> = self.marks.iter().map(|mark| options.path(mark)).collect();
        self.unwritten.retain(|(path, _)| needed.contains(path));
        let found = fs::read_dir(&options.directory).into_iter().flatten().flatten().map(|it| it.path());
        found.filter(|path| !needed.contains(path)).for_each(|path| remove_or_warn(&path));
    }
}

/// By how many bytes a result exceeds its command.
fn excess(command_bytes: usize, result: &Bytes) -> isize {
    result.len().cast_signed() - command_bytes.cast_signed()
}

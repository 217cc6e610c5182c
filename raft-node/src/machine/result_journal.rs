//! Checksums of an object's results, with which a restart verifies that the replay has the same outcomes.
//!
//! Without them, corrected code could apply a command that the earlier code had rejected. The journal is
//! local and never synced: a lost record only leaves its command unverified. Each completed snapshot rotates
//! it, so it covers the log that a restart replays.
//!
//! ```text
//! record   log index u64 · CRC-32C of the command u32 · CRC-32C of the result u32
//! ```

use std::collections::VecDeque;
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use crc32c::crc32c;
use raft_core::parts::unrecorded_command;
use raft_core::state_machine::Committed;
use raft_fork::File;
use raft_platform::fs::rename;
use raft_platform::permissions::{create_dir, create_with};

use super::SNAPSHOT_COMMAND;
use super::code_history::{CodeHistory, ReplayGuard};
use super::on_disk::remove_or_warn;

/// The journal's directory, within that of its object, and its two files.
const JOURNAL: &str = "results";
const CURRENT: &str = "current";
const PREVIOUS: &str = "previous";

const RECORD_BYTES: usize = 16;

/// How much of a command a message quotes.
const QUOTED_BYTES: usize = 200;

#[derive(Clone, Copy, Debug)]
struct Record {
    index: u64,
    command: u32,
    result: u32,
}

impl Record {
    fn decode(bytes: [u8; RECORD_BYTES]) -> Record {
        let all = u128::from_le_bytes(bytes);
        Record { index: all as u64, command: (all >> 64) as u32, result: (all >> 96) as u32 }
    }

    fn encode(self) -> [u8; RECORD_BYTES] {
        (u128::from(self.index) | u128::from(self.command) << 64 | u128::from(self.result) << 96)
            .to_le_bytes()
    }
}

/// The journal of one object.
#[derive(Default)]
pub(super) struct ResultJournal {
    directory: PathBuf,
    /// Whether the log has the outcomes of the object's commands, except of those from before level 5.
    records_outcomes: bool,
    /// The records that the replay has yet to reach. `None` until the first command.
    expected: Option<VecDeque<Record>>,
    file: Option<File>,
    code: Option<CodeHistory>,
    /// Whether an I/O error was logged since the last snapshot.
    has_warned: bool,
}

impl ResultJournal {
    pub(super) fn new(object_directory: &Path, records_outcomes: bool) -> ResultJournal {
        let directory = object_directory.join(JOURNAL);
        ResultJournal { directory, records_outcomes, ..ResultJournal::default() }
    }

    /// Also records which code has produced the results.
    pub(super) fn with_code_history(self, name: &str, code: u64, guard: ReplayGuard) -> ResultJournal {
        ResultJournal { code: Some(CodeHistory::load(&self.directory, name, code, guard)), ..self }
    }

    /// Call this before the commands at these log indexes are applied. If other code has executed some of
    /// them before, warns, and returns the last index that is replayed.
    pub(super) fn check_code(&mut self, first: u64, last: u64) -> Option<u64> {
        let code = self.code.as_mut()?;
        let recorded = self.expected.get_or_insert_with(|| load(&self.directory)).back()?.index;
        let last = last.min(recorded);
        (first <= last && code.check_replay(first..=last)).then_some(last)
    }

    /// Where a state on disk keeps whole results. They are deleted together with the checksums.
    pub(super) fn resume_directory(object_directory: &Path) -> PathBuf {
        object_directory.join(JOURNAL).join("saved")
    }

    /// Deletes an object's journal.
    pub(super) fn discard(object_directory: &Path) {
        remove_or_warn(&object_directory.join(JOURNAL));
    }

    /// Compares the results of replayed commands with their records, and records those of new commands,
    /// except at the `unverified` log indexes, which are in ascending order.
    ///
    /// # Errors
    /// Which command has another result, and what to do.
    pub(super) fn verify(
        &mut self,
        batch: &[Committed<'_>],
        results: &[Bytes],
        unverified: &[u64],
    ) -> Result<(), String> {
        let mut new = Vec::new();
        for (committed, result) in batch.iter().zip(results) {
            let command = match self.records_outcomes {
                true => unrecorded_command(committed.command),
                false => Some(&committed.command[..]),
            };
            let Some(command) = command else { continue };
            let own = Record { index: committed.index.0, command: crc32c(command), result: crc32c(result) };
            let expected = self.expected.get_or_insert_with(|| load(&self.directory));
            while expected.pop_front_if(|record| record.index < own.index).is_some() {}
            match expected.pop_front_if(|record| record.index == own.index) {
                Some(record) if record.command != own.command => {
                    // The log was replaced, for example from a backup.
                    expected.clear();
                    remove_or_warn(&self.directory);
                    self.code.iter_mut().for_each(CodeHistory::clear);
                }
                Some(record) if record.result != own.result => return Err(self.describe(own.index, command)),
                None if expected.is_empty() => {}
                _ => continue,
            }
            if unverified.binary_search(&own.index).is_err() {
                new.extend(own.encode());
            }
        }
        if let Some(first) = new.first_chunk().copied().map(Record::decode) {
            let appended = self.append(&new);
            let appended =
                appended.and_then(|()| self.code.as_mut().map_or(Ok(()), |it| it.record(first.index)));
            self.warn_once(appended);
        }
        Ok(())
    }

    /// Drops the records from before the last rotation, if the snapshot at this index includes their
    /// commands. Another object may have made the node's later snapshots fail.
    pub(super) fn rotate(&mut self, snapshot_index: u64) {
        self.has_warned = false;
        let previous = fs::read(self.directory.join(PREVIOUS)).unwrap_or_default();
        let last = previous.as_chunks().0.last().copied().map(Record::decode);
        if last.is_none_or(|last| last.index <= snapshot_index) && self.file.is_some() {
            self.file = None;
            let renamed = rename(self.directory.join(CURRENT), self.directory.join(PREVIOUS));
            self.warn_once(renamed);
        }
    }

    fn append(&mut self, records: &[u8]) -> io::Result<()> {
        // After an error the file is opened again, which removes a partial record.
        let mut file = self.file.take().map_or_else(|| self.open(), Ok)?;
        file.write_all(records)?;
        self.file = Some(file);
        Ok(())
    }

    fn open(&self) -> io::Result<File> {
        self.directory.parent().map_or(Ok(()), create_dir)?;
        create_dir(&self.directory)?;
        // Windows cannot truncate a file that was opened for appending.
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(false);
        let mut file = create_with(&mut options, &self.directory.join(CURRENT))?;
        let length = file.metadata()?.len();
        file.set_len(length - length % RECORD_BYTES as u64)?;
        file.seek(SeekFrom::End(0))?;
        Ok(file)
    }

    fn warn_once(&mut self, done: io::Result<()>) {
        if let Err(error) = done
            && !self.has_warned
        {
            self.has_warned = true;
            let path = self.directory.display();
            tracing::warn!(%path, %error, "cannot write result checksums, so a replay cannot verify them");
        }
    }

    fn describe(&self, index: u64, command: &[u8]) -> String {
        format!(
            "the command at log index {index}, {}, has another result on replay than its caller received. \
             The code has changed, or is not deterministic. Restart the node with the earlier code that \
             last worked, and run {SNAPSHOT_COMMAND}. Raise the version to change a command in a rolling \
             upgrade. If the earlier code cannot take a snapshot, or to accept the new outcomes, delete {} \
             and restart, on each node. That directory holds no state, but commands that the new code \
             rejects, such as calls of a renamed method, lose their effects",
            String::from_utf8_lossy(&command[..command.len().min(QUOTED_BYTES)]),
            self.directory.display()
        )
    }
}

/// Reads the records. A power failure may have left zeros among them.
fn load(directory: &Path) -> VecDeque<Record> {
    let mut records = VecDeque::<Record>::new();
    for path in [PREVIOUS, CURRENT].map(|name| directory.join(name)) {
        let bytes = fs::read(&path).unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                tracing::warn!(path = %path.display(), %error, "cannot read result checksums");
            }
            Vec::new()
        });
        for record in bytes.as_chunks().0.iter().copied().map(Record::decode) {
            if record.index > records.back().map_or(0, |last| last.index) {
                records.push_back(record);
            }
        }
    }
    records
}

#[cfg(test)]
mod tests {
    use raft_core::types::LogIndex;

    use super::*;

    fn verify(journal: &mut ResultJournal, index: u64, command: &'static str, result: &'static str) -> bool {
        let command = Bytes::from(command);
        journal
            .verify(&[Committed { index: LogIndex(index), command: &command }], &[result.into()], &[])
            .is_ok()
    }

    #[test]
    fn a_replay_is_verified_back_to_the_previous_snapshot() {
        let dir = tempfile::tempdir().unwrap();
        let restarted = || ResultJournal::new(dir.path(), false);
        let mut journal = restarted();
        for index in 1..=3 {
            journal.rotate(u64::MAX);
            assert!(verify(&mut journal, index, "pay", "refused"));
        }
        let is_accepted = |index| verify(&mut restarted(), index, "pay", "paid");
        assert_eq!([1, 2, 3].map(is_accepted), [true, false, false]);
        assert!(verify(&mut restarted(), 3, "pay", "refused"));
    }

    #[test]
    fn zeros_and_a_partial_record_are_skipped() {
        let dir = tempfile::tempdir().unwrap();
        let restarted = || ResultJournal::new(dir.path(), false);
        restarted().append(&[0; RECORD_BYTES + 5]).unwrap();
        assert!(verify(&mut restarted(), 1, "pay", "refused"));
        assert!(!verify(&mut restarted(), 1, "pay", "paid"));
    }

    #[test]
    fn another_log_replaces_the_journal() {
        let dir = tempfile::tempdir().unwrap();
        let restarted = || ResultJournal::new(dir.path(), false);
        let mut journal = restarted();
        assert!(verify(&mut journal, 1, "pay", "paid") && verify(&mut journal, 2, "pay", "refused"));
        let mut journal = restarted();
        assert!(verify(&mut journal, 1, "deposit", "done") && verify(&mut journal, 2, "pay", "paid"));
        assert!(!verify(&mut restarted(), 2, "pay", "refused"));
    }
}

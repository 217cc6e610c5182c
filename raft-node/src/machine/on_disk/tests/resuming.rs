//! Restarts with a state that was saved after the last snapshot.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use raft_core::state_machine::{Committed, StateMachine};
use raft_core::types::{Incarnation, LogIndex};

use super::super::{CopyTask, DirectoryLocation, OnDisk, OnDiskMachine, ResumeOptions};
use super::{pieces, read, restore, snapshot};

/// A hash of its commands and migrations. A command is the length of its result.
#[derive(Default)]
struct Hash {
    file: PathBuf,
    hash: u64,
    schema: u32,
    version: u32,
    applied: Arc<AtomicUsize>,
    /// Makes `open` and `copy` fail.
    is_disk_full: Arc<AtomicBool>,
}

const DISK_FULL: &str = "No space left on device";

impl OnDisk for Hash {
    fn open(&mut self, folder: &Path) -> Result<Option<String>, String> {
        if self.is_disk_full.load(Relaxed) {
            return Err(DISK_FULL.to_owned());
        }
        (self.file, self.version) = (folder.join("hash"), 1);
        let mark;
        (self.hash, self.schema, mark) =
            fs::read(&self.file).map_or((0, 1, None), |saved| serde_json::from_slice(&saved).unwrap());
        Ok(mark)
    }

    fn apply(&mut self, batch: &[Committed<'_>]) -> Result<Vec<Bytes>, String> {
        assert_eq!(self.version, self.schema);
        self.applied.fetch_add(batch.len(), Relaxed);
        let apply = |committed: &Committed<'_>| {
            self.hash = self.hash.wrapping_mul(31) ^ committed.index.0;
            let length: usize = serde_json::from_slice(committed.command).unwrap();
            self.hash.to_le_bytes().repeat(length / 8).into()
        };
        Ok(batch.iter().map(apply).collect())
    }

    fn query(&mut self, _: &Bytes) -> Result<Bytes, String> {
        Ok(self.hash.to_string().into())
    }

    fn save(&mut self, mark: &str) -> Result<(), String> {
        let saved = serde_json::to_vec(&(self.hash, self.schema, mark)).unwrap();
        fs::write(&self.file, saved).map_err(|error| error.to_string())
    }

    fn copy(&mut self, folder: PathBuf) -> CopyTask {
        if self.is_disk_full.load(Relaxed) {
            return Box::new(|| Err(DISK_FULL.to_owned()));
        }
        let file = self.file.clone();
        Box::new(move || fs::copy(file, folder.join("hash")).map(drop).map_err(|error| error.to_string()))
    }

    fn run_version(&mut self, version: u32) -> Result<(), String> {
        assert!(version >= self.schema, "a migrated state gets an earlier version");
        self.hash ^= u64::from(version - self.schema) << 40;
        (self.schema, self.version) = (version, version);
        Ok(())
    }

    fn digest(&self) -> u64 {
        self.hash ^ u64::from(self.version)
    }
}

/// What outlasts a process.
struct Host {
    dir: tempfile::TempDir,
    options: ResumeOptions,
    applied: Arc<AtomicUsize>,
    is_disk_full: Arc<AtomicBool>,
}

impl Host {
    fn new() -> Host {
        let dir = tempfile::tempdir().unwrap();
        let options = ResumeOptions {
            directory: dir.path().join("journal"),
            incarnation: Incarnation(1),
            commit_index: LogIndex(100),
            save_interval: 0,
        };
        Host { dir, options, applied: Arc::default(), is_disk_full: Arc::default() }
    }

    fn start(&self) -> OnDiskMachine {
        let place = DirectoryLocation::default();
        place.choose(self.dir.path(), "hash");
        place.resume_options.set(self.options.clone()).unwrap();
        self.applied.store(0, Relaxed);
        let (applied, is_disk_full) = (Arc::clone(&self.applied), Arc::clone(&self.is_disk_full));
        OnDiskMachine::new(Hash { applied, is_disk_full, ..Hash::default() }, place)
    }

    /// Returns one whose state was saved after the command at index 1.
    fn with_saved_command() -> Host {
        let host = Host::new();
        let mut machine = host.start();
        apply(&mut machine, &[1], 8);
        machine.save();
        host
    }

    fn state_file(&self) -> PathBuf {
        self.dir.path().join("database-hash/current/hash")
    }
}

fn apply(machine: &mut OnDiskMachine, indexes: &[u64], result_bytes: usize) -> Vec<Bytes> {
    let command = &Bytes::from(result_bytes.to_string());
    let batch: Vec<_> = indexes.iter().map(|index| Committed { index: LogIndex(*index), command }).collect();
    machine.apply(&batch)
}

/// Commands, versions, saves, complete snapshots, and snapshots that the node does not finish.
const SCRIPT: &[u8] = b"cscvscvcFcSSvscFcsScvs";

fn version_at(end: usize) -> u32 {
    SCRIPT[..end].iter().fold(1, |version, step| version + u32::from(*step == b'v'))
}

/// Executes a step if it is in the log. Returns what enters the state hash.
fn execute(machine: &mut OnDiskMachine, at: usize) -> (Vec<Bytes>, u64) {
    if SCRIPT[at] == b'v' {
        machine.version_raised(version_at(at + 1));
    }
    let results = if SCRIPT[at] == b'c' { apply(machine, &[at as u64 + 1], 8) } else { Vec::new() };
    assert_eq!(machine.errors.take(), None);
    (results, machine.digest())
}

/// Crashes after every so many steps. A crash within a save undoes that, but not the journal's segment.
fn run_with_crashes(every: usize, undoes_save: bool) {
    let mut reference = OnDiskMachine::new(Hash::default(), DirectoryLocation::default());
    let expected: Vec<_> = (0..SCRIPT.len()).map(|at| execute(&mut reference, at)).collect();
    let host = Host::new();
    let (mut machine, mut latest, mut saved_at) = (host.start(), (0, Vec::new()), 0);
    for (at, step) in SCRIPT.iter().enumerate() {
        assert_eq!(execute(&mut machine, at), expected[at]);
        let (crashes, before) = ((at + 1) % every == 0, fs::read(host.state_file()));
        match step {
            b's' => machine.save(),
            b'F' => drop(snapshot(&mut machine)),
            b'S' => latest = (at, snapshot(&mut machine)),
            _ => {}
        }
        if crashes && undoes_save && b"sF".contains(step) {
            fs::remove_file(host.state_file()).unwrap();
            before.into_iter().for_each(|before| fs::write(host.state_file(), before).unwrap());
        } else if b"sFS".contains(step) {
            saved_at = at;
        }
        machine.note_snapshot(latest.0 as u64);
        if crashes {
            drop(machine);
            machine = host.start();
            machine.note_snapshot(latest.0 as u64);
            if latest.0 > 0 {
                assert_eq!(restore(&mut machine, &latest.1), 1, "the snapshot is unpacked after step {at}");
                machine.version_raised(version_at(latest.0));
            }
            (latest.0..=at).for_each(|at| assert_eq!(execute(&mut machine, at), expected[at], "step {at}"));
            let unsaved = (saved_at..=at).filter(|at| SCRIPT[*at] == b'c').count();
            assert_eq!(host.applied.load(Relaxed), unsaved, "after step {at}");
        }
    }
    assert_eq!(fs::read_dir(&host.options.directory).unwrap().count(), 1, "snapshots compact the journal");
}

#[test]
fn a_crash_at_any_step_repeats_only_the_unsaved_commands() {
    for every in [1, 2, 3, 5, SCRIPT.len()] {
        run_with_crashes(every, false);
        run_with_crashes(every, true);
    }
}

#[test]
fn a_state_is_rebuilt_unless_the_log_and_the_journal_lead_to_it() {
    let state_after = |change: &dyn Fn(&mut ResumeOptions)| {
        let mut host = Host::with_saved_command();
        change(&mut host.options);
        read(&host.start())
    };
    let mut host = Host::with_saved_command();
    host.options.commit_index = LogIndex(1);
    let mut resumed = host.start();
    apply(&mut resumed, &[1], 8);
    assert_eq!((read(&resumed), host.applied.load(Relaxed)), ("1".into(), 0));
    assert_eq!(state_after(&|options| options.commit_index = LogIndex::ZERO), "0");
    assert_eq!(state_after(&|options| options.incarnation = Incarnation(2)), "0");
    assert_eq!(state_after(&|options| fs::remove_dir_all(&options.directory).unwrap()), "0");
    let corrupt_the_result = |options: &mut ResumeOptions| {
        let mut bytes = fs::read(options.directory.join("initial")).unwrap();
        bytes[12] ^= 1;
        fs::write(options.directory.join("initial"), bytes).unwrap();
    };
    assert_eq!(state_after(&corrupt_the_result), "0");
}

#[test]
fn another_command_gets_no_recorded_result() {
    let host = Host::with_saved_command();
    let mut machine = host.start();
    apply(&mut machine, &[1], 16);
    assert!(machine.errors.take().unwrap().contains("the log has another command at index 1"));
    assert_eq!(read(&host.start()), "0");
}

#[test]
fn a_state_that_is_ahead_of_the_replica_enters_no_snapshot() {
    let host = Host::with_saved_command();
    let mut machine = host.start();
    machine.freeze();
    assert!(pieces(&mut machine).is_empty());
    assert!(machine.snapshot_problem().unwrap().contains("saved after this log index"));
}

#[test]
fn large_results_span_segments_up_to_a_limit() {
    let host = Host::new();
    let mut machine = host.start();
    let results = apply(&mut machine, &[1, 2, 3], 3 << 20);
    machine.save();
    machine = host.start();
    assert!(apply(&mut machine, &[1, 2, 3, 4], 3 << 20).starts_with(&results));
    assert_eq!(host.applied.load(Relaxed), 1);
    assert!(machine.is_save_due(true));
    apply(&mut machine, &[5], 60 << 20);
    assert!(!machine.is_save_due(true));
    snapshot(&mut machine);
    apply(&mut machine, &[6], 8);
    assert!(machine.is_save_due(true));
}

#[test]
fn a_journal_that_cannot_be_written_prevents_only_the_save() {
    let host = Host::new();
    fs::write(&host.options.directory, "no directory").unwrap();
    let mut machine = host.start();
    apply(&mut machine, &[1], 8);
    machine.save();
    assert!(!host.state_file().exists());
    snapshot(&mut machine);
    assert_eq!(machine.errors.take(), None);
}

#[test]
fn a_failed_copy_keeps_the_state_resumable() {
    for is_journal_writable in [true, false] {
        let host = Host::new();
        let mut machine = host.start();
        let taken = snapshot(&mut machine);
        let results = apply(&mut machine, &[1], 8);
        host.is_disk_full.store(true, Relaxed);
        if !is_journal_writable {
            fs::remove_dir_all(&host.options.directory).unwrap();
            fs::write(&host.options.directory, "no directory").unwrap();
        }
        machine.freeze();
        pieces(&mut machine);
        assert!(machine.snapshot_problem().unwrap().contains(DISK_FULL));
        machine.thaw();
        host.is_disk_full.store(false, Relaxed);
        if !is_journal_writable {
            fs::remove_file(&host.options.directory).unwrap();
            assert!(machine.is_save_due(true));
            machine.save();
        }
        machine = host.start();
        assert_eq!(restore(&mut machine, &taken), 1, "the snapshot is unpacked");
        assert_eq!((apply(&mut machine, &[1], 8), host.applied.load(Relaxed)), (results, 0));
    }
}

#[test]
fn a_start_that_can_neither_open_nor_unpack_keeps_the_files() {
    let host = Host::new();
    let taken = snapshot(&mut host.start());
    host.is_disk_full.store(true, Relaxed);
    let mut machine = host.start();
    machine.restore_piece(&taken[0]).unwrap();
    machine.restored().unwrap_err();
    host.is_disk_full.store(false, Relaxed);
    assert_eq!(restore(&mut host.start(), &taken), 1, "the snapshot is unpacked");
}

#[test]
fn a_start_that_cannot_open_even_an_empty_directory_keeps_the_files() {
    let host = Host::with_saved_command();
    host.is_disk_full.store(true, Relaxed);
    let mut machine = host.start();
    apply(&mut machine, &[1], 8);
    assert_eq!(machine.errors.take().unwrap(), DISK_FULL);
    host.is_disk_full.store(false, Relaxed);
    machine = host.start();
    apply(&mut machine, &[1], 8);
    assert_eq!((read(&machine), host.applied.load(Relaxed)), ("1".into(), 0));
}

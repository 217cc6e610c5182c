use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_core::state_machine::{Committed, PiecesWanted, StateMachine};
use raft_core::types::LogIndex;
use raft_fork::sync::Mutex;

use super::super::tests::wrappers::threaded;
use super::snapshot_format::{DirectoryUnpacker, SnapshotHeader};
use super::{CopyTask, DirectoryLocation, OnDisk, OnDiskMachine};

mod comparison;
mod resuming;
mod runtime;

/// The commands, one after the other. It saves them and its mark in two files of a directory of its own.
#[derive(Clone, Default)]
struct FileBackedList {
    folder: PathBuf,
    text: Vec<u8>,
    /// Copies wait for this lock.
    gate: Arc<Mutex<()>>,
    /// Copies leave this file out.
    forgets: &'static str,
}

impl OnDisk for FileBackedList {
    fn open(&mut self, folder: &Path) -> Result<Option<String>, String> {
        self.folder = folder.join("pages");
        self.text = fs::read(self.folder.join("text")).unwrap_or_default();
        let mark = fs::read(self.folder.join("mark")).ok();
        mark.map(String::from_utf8).transpose().map_err(|error| error.to_string())
    }

    fn apply(&mut self, batch: &[Committed<'_>]) -> Result<Vec<Bytes>, String> {
        batch.iter().for_each(|committed| self.text.extend_from_slice(committed.command));
        Ok(vec![Bytes::new(); batch.len()])
    }

    fn query(&mut self, _: &Bytes) -> Result<Bytes, String> {
        Ok(self.text.clone().into())
    }

    fn save(&mut self, mark: &str) -> Result<(), String> {
        fs::create_dir_all(&self.folder).unwrap();
        fs::write(self.folder.join("text"), &self.text).unwrap();
        fs::write(self.folder.join("mark"), mark).map_err(|error| error.to_string())
    }

    fn copy(&mut self, folder: PathBuf) -> CopyTask {
        let FileBackedList { folder: from, gate, forgets, .. } = self.clone();
        Box::new(move || {
            let _passed = gate.lock();
            fs::create_dir(folder.join("pages")).unwrap();
            for name in ["text", "mark"].into_iter().filter(|name| *name != forgets) {
                fs::copy(from.join(name), folder.join("pages").join(name)).map_err(|e| e.to_string())?;
            }
            Ok(())
        })
    }
}

fn start_with(diary: FileBackedList, data_dir: &Path) -> OnDiskMachine {
    let place = DirectoryLocation::default();
    place.choose(data_dir, "diary");
    OnDiskMachine::new(diary, place)
}

fn start(data_dir: &Path) -> OnDiskMachine {
    start_with(FileBackedList::default(), data_dir)
}

fn write(machine: &mut dyn StateMachine, text: &str) {
    machine.apply(&[Committed { index: LogIndex(7), command: &Bytes::from(text.to_owned()) }]);
}

fn read(machine: &dyn StateMachine) -> Bytes {
    machine.query(&Bytes::new())
}

fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < Duration::from_secs(30), "{what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Returns the remaining pieces of a frozen state.
fn pieces(machine: &mut dyn StateMachine) -> Vec<Bytes> {
    let mut pieces = Vec::new();
    until("the last piece", || machine.next_piece().map(|piece| pieces.push(piece)).is_none());
    pieces.retain(|piece| !piece.is_empty());
    pieces
}

fn snapshot(machine: &mut dyn StateMachine) -> Vec<Bytes> {
    machine.freeze();
    let pieces = pieces(machine);
    assert_eq!(machine.snapshot_problem(), None);
    machine.thaw();
    pieces
}

/// Restores a snapshot as a server that starts. Returns how many pieces that took.
fn restore(machine: &mut dyn StateMachine, pieces: &[Bytes]) -> usize {
    let mut given = 0;
    while given < pieces.len() && machine.pieces_wanted() == PiecesWanted::Next {
        machine.restore_piece(&pieces[given]).unwrap();
        given += 1;
    }
    machine.restored().unwrap();
    given
}

/// The folders of the state, without `copy` while that is empty.
fn folders(data_dir: &Path) -> Vec<String> {
    let root = data_dir.join("database-diary");
    let found = fs::read_dir(&root).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    found.filter(|name| name != "copy" || fs::read_dir(root.join(name)).unwrap().next().is_some()).collect()
}

#[test]
fn a_start_needs_only_the_head_unless_the_folder_has_another_mark() {
    let dir = tempfile::tempdir().unwrap();
    let current = dir.path().join("database-diary/current");
    let mut machine = start(dir.path());
    write(&mut machine, "saved");
    let taken = snapshot(&mut machine);
    write(&mut machine, ", and not saved");
    drop(machine);
    let restart = || {
        let mut machine = start(dir.path());
        let needed = restore(&mut machine, &taken);
        assert_eq!(read(&machine), "saved");
        assert!(folders(dir.path()).iter().all(|name| name == "current" || name.starts_with("previous")));
        (machine, needed)
    };
    assert_eq!(restart().1, 1);

    let (mut ahead, _) = restart();
    write(&mut ahead, ", and in a snapshot that a crash has cut short");
    snapshot(&mut ahead);
    drop(ahead);
    assert_eq!([restart().1, restart().1], [taken.len(), 1]);

    fs::write(current.join("pages/mark"), b"\xff").unwrap();
    assert_eq!(restart().1, taken.len(), "`open` fails");
    fs::remove_dir_all(dir.path().join("database-diary")).unwrap();
    assert_eq!(restart().1, taken.len());
    assert_eq!(read(&start(dir.path())), "", "without a snapshot, the log begins with its first entry");
}

#[test]
fn a_start_that_can_neither_open_nor_unpack_reports_both_errors_and_keeps_the_files() {
    let dir = tempfile::tempdir().unwrap();
    let mark = dir.path().join("database-diary/current/pages/mark");
    let mut machine = start(dir.path());
    write(&mut machine, "saved");
    let taken = snapshot(&mut machine);
    drop(machine);
    let intact = fs::read(&mark).unwrap();
    fs::write(&mark, b"\xff").unwrap();

    let mut machine = start(dir.path());
    machine.restore_piece(&taken[0]).unwrap();
    let error = machine.restore_piece(&Bytes::from_static(b"?")).unwrap_err().to_string();
    assert!(error.contains("unexpected type") && error.contains("invalid utf-8"), "{error}");
    drop(machine);

    fs::write(&mark, intact).unwrap();
    assert_eq!(restore(&mut start(dir.path()), &taken), 1);
}

#[test]
fn a_state_that_is_rebuilt_remains_until_the_next_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = start(dir.path());
    let earlier = snapshot(&mut machine);
    write(&mut machine, "the only copy");
    snapshot(&mut machine);
    for has_snapshot in [true, false, true, false] {
        drop(machine);
        machine = start(dir.path());
        if has_snapshot {
            restore(&mut machine, &earlier);
        }
        assert_eq!(read(&machine), "");
        assert_eq!(
            fs::read(dir.path().join("database-diary/previous/pages/text")).unwrap(),
            b"the only copy"
        );
    }
    snapshot(&mut machine);
    assert_eq!(folders(dir.path()), ["current"]);
}

#[test]
fn a_state_remains_until_the_one_from_a_leader_is_complete() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut leader = start(dirs[0].path());
    let long = "long".repeat(200_000);
    write(&mut leader, &long);
    let taken = snapshot(&mut leader);
    assert!(taken.iter().all(|piece| piece.len() < 300_000));
    let mut follower = start(dirs[1].path());
    write(&mut follower, "behind");
    taken[..taken.len() - 1].iter().for_each(|piece| follower.restore_piece(piece).unwrap());
    assert_eq!(follower.restored().unwrap_err().to_string(), "it ends before its last file");
    assert_eq!(read(&follower), "behind");
    assert_eq!(folders(dirs[1].path()), ["current"]);
    restore(&mut follower, &taken);
    assert_eq!(read(&follower), long);
    assert_eq!(folders(dirs[1].path()), ["current"]);
}

#[test]
fn a_command_during_a_transfer_does_not_reach_the_folder_that_has_its_mark() {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = start(dir.path());
    write(&mut machine, "ab");
    let taken = snapshot(&mut machine);
    drop(machine);
    let mut machine = start(dir.path());
    machine.restore_piece(&taken[0]).unwrap();
    write(&mut machine, "a");
    assert_eq!(read(&machine), "a");
    taken[1..].iter().for_each(|piece| machine.restore_piece(piece).unwrap());
    machine.restored().unwrap();
    assert_eq!(read(&machine), "ab");
}

#[test]
fn commands_continue_while_the_copy_is_written() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let diary = FileBackedList::default();
    let gate = diary.gate.clone();
    let mut beside = threaded(start_with(diary, dirs[0].path()));
    let closed = gate.lock();
    write(&mut beside, "frozen");
    beside.freeze();
    let mut taken = Vec::new();
    until("the head", || {
        taken.extend(beside.next_piece().filter(|piece| !piece.is_empty()));
        !taken.is_empty()
    });
    write(&mut beside, ", and later");
    assert_eq!(beside.next_piece(), Some(Bytes::new()));
    drop(closed);
    taken.extend(pieces(&mut beside));
    let mut other = start(dirs[1].path());
    restore(&mut other, &taken);
    assert_eq!(read(&other), "frozen");
}

#[test]
fn pieces_do_not_pile_up_before_a_busy_thread() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut leader = start(dirs[0].path());
    write(&mut leader, &"long".repeat(1 << 20));
    let mut taken = snapshot(&mut leader).into_iter();
    let diary = FileBackedList::default();
    let gate = diary.gate.clone();
    let mut beside = threaded(start_with(diary, dirs[1].path()));
    // The first piece waits for this copy.
    let closed = gate.lock();
    beside.freeze();
    while beside.pieces_wanted() == PiecesWanted::Next {
        beside.restore_piece(&taken.next().expect("not all of them")).unwrap();
    }
    assert!(taken.len() > 10);
    drop(closed);
    until("it wants more", || beside.pieces_wanted() == PiecesWanted::Next);
}

#[test]
fn a_copy_that_fails_costs_only_the_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let diary = FileBackedList::default();
    let gate = diary.gate.clone();
    let mut machine = start_with(diary, dir.path());
    let closed = gate.lock();
    machine.freeze();
    fs::remove_file(dir.path().join("database-diary/current/pages/mark")).unwrap();
    drop(closed);
    pieces(&mut machine);
    assert!(machine.snapshot_problem().unwrap().contains("cannot be copied: No such file"));
    machine.thaw();
    assert_eq!(folders(dir.path()), ["current"]);
    snapshot(&mut machine);
}

#[test]
fn a_copy_without_the_mark_is_reported() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let forgetful = FileBackedList { forgets: "mark", ..FileBackedList::default() };
    let taken = snapshot(&mut *forgetful.into_state_machine(dirs[0].path()));
    let restore = || restore(&mut *FileBackedList::default().into_state_machine(dirs[1].path()), &taken);
    let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(restore)).unwrap_err();
    assert!(panic.downcast_ref::<String>().unwrap().contains("`open` returns no mark"));
}

#[test]
fn without_a_data_directory_the_folder_is_deleted_with_the_node() {
    let mut machine = OnDiskMachine::new(FileBackedList::default(), DirectoryLocation::default());
    write(&mut machine, "gone");
    let head = SnapshotHeader::decode(&snapshot(&mut machine)[0]).unwrap();
    let is_ours = |path: &PathBuf| {
        fs::read_to_string(path.join("current/pages/mark")).is_ok_and(|mark| mark == head.mark)
    };
    let mut all = fs::read_dir(std::env::temp_dir()).unwrap().flatten().map(|entry| entry.path());
    let folder = all.find(is_ours).unwrap();
    drop(machine);
    assert!(!folder.exists());
}

/// Snapshots and backups of every release have these bytes.
#[test]
fn the_format_of_the_pieces_is_stable() {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = FileBackedList::default().into_state_machine(dir.path());
    write(&mut *machine, "text");
    let expected: [&[u8]; 7] = [
        b"\0folder\x01\x07\0\0\0\0\0\0\x0000000000000000000000000000000007",
        b"\x01pages",
        b"\x02pages/mark",
        b"\x0300000000000000000000000000000007",
        b"\x02pages/text",
        b"\x03text",
        b"\x04",
    ];
    assert_eq!(snapshot(&mut *machine), expected);
}

#[test]
fn other_pieces_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let refused = start(dir.path()).restore_piece(&Bytes::from_static(b"[7,{}]")).unwrap_err();
    assert!(refused.to_string().contains("a state that was in memory"));
    let folder = dir.path().join("inner");
    fs::create_dir(&folder).unwrap();
    let absolute = format!("\x02{}/outside", dir.path().display());
    for piece in ["\x02../outside", "\x01../outside", &absolute, "\x03data before a file", "\x05", ""] {
        DirectoryUnpacker::new(folder.clone()).add(piece.as_bytes()).unwrap_err();
    }
    assert!(!dir.path().join("outside").exists());
}

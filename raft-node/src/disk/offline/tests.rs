//! Tests recovery, restoring, and replacements that are interrupted at every step.

use std::assert_matches;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use raft_core::consensus::Configuration;
use raft_core::disk::SnapshotFile;
use raft_core::entry::{Command, Entry, Genesis, Payload};
use raft_core::kv::{self, Store};
use raft_core::log::{Identity, LogOptions, Record, Recovered, Recovery, create, recover};
use raft_core::snapshot::{Header, Piece, Reader, Writer};
use raft_core::state_machine::{Committed, StateMachine as _};
use raft_core::types::{
    ClusterId, EntryId, HardState, Incarnation, Level, LogIndex, NodeId, StateHash, Term,
};
use tempfile::TempDir;

use super::*;
use crate::disk::DataDir;
use crate::disk::atomic_replace::{FileOperations, FileSystem, commit, complete_with};

const OLD: ClusterId = ClusterId(7);

fn id(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

fn entry(index: u64, term: u64, payload: Payload) -> Record {
    Record::Entry(Entry { index: LogIndex(index), term: Term(term), payload })
}

fn command(index: u64) -> Record {
    let data = format!("of {index}").into();
    entry(index, 2, Payload::Command(Command { session: None, data }))
}

/// Creates the directory of a member of a cluster of three. Its log has `length` entries in term 2.
fn member(at: &Path, name: &str, cluster_id: ClusterId, length: u64, committed: u64) -> PathBuf {
    let path = at.join(name);
    let mut identity = Identity::new(id(name), Incarnation(3));
    identity.cluster_id = Some(cluster_id);
    let (mut writer, mut ops) = create(&identity, LogOptions { segment_size: 4096 });
    let configuration = Configuration::new(["a", "b", "c"].map(id));
    let mut records = vec![Record::HardState(HardState { term: Term(2), voted_for: None }), Record::Admitted];
    if length > 0 {
        records.push(entry(1, 1, Payload::Genesis(Box::new(Genesis { cluster_id, configuration }))));
    }
    records.extend((2..=length).map(command));
    records.push(Record::CommitHint(LogIndex(committed)));
    ops.extend(writer.append(&records).1);
    DataDir::open(&path).unwrap().apply(&ops).unwrap();
    path
}

fn found(path: &Path) -> Recovered {
    let dir = DataDir::open(path).unwrap();
    let name = path.file_name().unwrap().to_str().unwrap();
    match recover(&dir, &id(name), LogOptions::default()) {
        Ok(Recovery::Found(found)) => *found,
        other => panic!("{path:?}: {other:?}"),
    }
}

fn cluster_of(path: &Path) -> ClusterId {
    found(path).genesis().unwrap().cluster_id
}

fn peers(names: &[&str]) -> BTreeMap<NodeId, String> {
    (1..).zip(names).map(|(port, name)| (id(name), format!("h:{port}"))).collect()
}

/// Returns the configuration of a new cluster. It contains the incarnations of its members.
fn founded_in(members: BTreeMap<NodeId, String>, dirs: &[&Path]) -> Configuration {
    let identities = dirs.iter().map(|dir| found(dir).identity);
    let disks = identities.map(|identity| (identity.node_id, identity.incarnation)).collect();
    Configuration::with_addresses(members).naming(&disks)
}

#[test]
fn the_most_up_to_date_of_two_survivors_makes_the_new_cluster() {
    let at = TempDir::new().unwrap();
    let a = member(at.path(), "a", OLD, 5, 4);
    let b = member(at.path(), "b", OLD, 9, 3);
    // The directory also contains recordings.
    fs::create_dir_all(a.join("recording/current")).unwrap();
    fs::write(a.join("recording-1.raftrec"), "saved").unwrap();
    let dirs = [a.clone(), b.clone()];

    let survey = RecoveryPlan::of(&dirs, false).unwrap();
    let reported: Vec<_> = survey.survivors().iter().map(|s| (s.node_id.as_str(), s.last.index.0)).collect();
    assert_eq!(reported, [("b", 9), ("a", 5)]);
    assert_eq!(survey.missing().collect::<Vec<_>>(), [&id("c")]);
    assert!(survey.is_majority());
    let refused = survey.rebuild(&peers(&["a", "b"]), false).unwrap_err();
    assert_matches!(refused, OfflineError::Majority { here: 2, members: 3 });
    assert_eq!((cluster_of(&a), cluster_of(&b)), (OLD, OLD), "nothing was changed");

    let founded = RecoveryPlan::of(&dirs, false).unwrap().rebuild(&peers(&["a", "b"]), true).unwrap();
    assert_eq!(founded.last_index, LogIndex(11), "with the cluster version and the revision bump");
    let one = found(&a);
    let other = found(&b);
    assert_eq!(one.entries, other.entries);
    assert_eq!(one.entries.len(), 11);
    for (this, that) in [(&one, &other), (&other, &one)] {
        assert_eq!(this.identity.cluster_id, Some(founded.cluster_id));
        assert_eq!(this.peers[&that.identity.node_id], that.identity.incarnation);
        assert!(this.admitted);
    }
    let kept = a.join(format!("replaced-{}", founded.cluster_id));
    assert!(kept.join("identity").exists() && kept.join("recording/current").exists());
    assert!(a.join("recording-1.raftrec").exists());
    assert!(!a.join("installing").exists() && !a.join("refounding").exists());
}

#[test]
fn one_survivor_of_three_is_recovered_alone() {
    let at = TempDir::new().unwrap();
    let a = member(at.path(), "a", OLD, 5, 4);
    let dirs = [a.clone()];
    let refused = RecoveryPlan::of(&dirs, false).unwrap().rebuild(&peers(&["a", "d"]), false).unwrap_err();
    assert_matches!(&refused, OfflineError::NoDirectoryOf { node_id } if *node_id == id("d"));
    let founded = RecoveryPlan::of(&dirs, false).unwrap().rebuild(&peers(&["a"]), false).unwrap();
    let alone = founded_in(peers(&["a"]), &[&a]);
    assert_eq!(found(&a).configuration(), Some(&alone));
    assert_ne!(founded.cluster_id, OLD);
    // The new cluster has one member, which is its majority.
    assert!(RecoveryPlan::of(&dirs, false).unwrap().is_majority());
}

#[test]
fn a_directory_without_a_cluster_is_refused() {
    let at = TempDir::new().unwrap();
    let path = |name: &str| at.path().join(name);
    let of = |paths: &[&PathBuf]| {
        RecoveryPlan::of(&paths.iter().map(|p| (*p).clone()).collect::<Vec<_>>(), false)
            .unwrap_err()
            .to_string()
    };
    let a = member(at.path(), "a", OLD, 3, 1);
    let b = member(at.path(), "b", ClusterId(8), 3, 1);
    assert!(of(&[&a, &b]).contains("different clusters"));
    assert!(of(&[&path("nothing")]).contains("not a data directory"));
    // As a directory that another user may not read.
    std::os::unix::fs::symlink("unreadable", path("unreadable")).unwrap();
    assert!(of(&[&path("unreadable")]).contains("cannot read the identity in"));
    assert!(!path("nothing").exists());
    assert!(of(&[&member(at.path(), "c", OLD, 0, 0)]).contains("Leave this directory out"));
    assert!(of(&[&a, &a]).contains("in use by this very process"));
    let copy = path("copy");
    fs::create_dir(&copy).unwrap();
    for file in fs::read_dir(&a).unwrap() {
        let file = file.unwrap();
        fs::copy(file.path(), copy.join(file.file_name())).unwrap();
    }
    assert!(of(&[&a, &copy]).contains("both directories of a"));
    let running = DataDir::open(&a).unwrap();
    assert!(of(&[&a]).contains("in use"));
    drop(running);
    let log = copy.join("log-00000000000000000001");
    let mut bytes = fs::read(&log).unwrap();
    bytes[0] ^= 1;
    fs::write(&log, bytes).unwrap();
    assert!(of(&[&copy]).contains("log-00000000000000000001"), "{}", of(&[&copy]));
}

fn header(cluster_id: ClusterId, index: u64) -> Header {
    Header {
        level: Level::FIRST,
        cluster_id,
        index: LogIndex(index),
        term: Term(2),
        state_hash: StateHash(77),
        configuration_index: LogIndex(1),
        configuration: Configuration::new(["a", "b", "c"].map(id)),
    }
}

/// Creates a snapshot that takes several reads.
fn snapshot(header: &Header) -> Vec<u8> {
    let mut writer = Writer::new(header);
    pieces().iter().for_each(|piece| writer.piece(piece));
    writer.finish();
    writer.take().to_vec()
}

fn pieces() -> Vec<Piece> {
    let noise = (0..300_000_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 24) as u8).collect::<Vec<_>>();
    vec![Piece::Sessions("s".into()), Piece::Machine(noise.into()), Piece::Machine("m".into())]
}

fn content(file: &Path) -> (Header, Vec<Piece>) {
    let mut reader = Reader::new("file".into());
    reader.feed(fs::read(file).unwrap().into());
    let mut found = Vec::new();
    while let Some(piece) = reader.next_piece().unwrap() {
        found.push(piece);
    }
    (reader.finish().unwrap(), found)
}

fn snapshot_file(index: u64) -> String {
    SnapshotFile::Whole(LogIndex(index)).file_name()
}

/// Creates a member whose log begins after a snapshot at index 6 and ends at `length`.
fn compacted(at: &Path, name: &str, length: u64) -> PathBuf {
    let path = at.join(name);
    let mut identity = Identity::new(id(name), Incarnation(3));
    identity.cluster_id = Some(OLD);
    let (mut writer, mut ops) = create(&identity, LogOptions { segment_size: 4096 });
    let mut records = vec![
        Record::HardState(HardState { term: Term(2), voted_for: None }),
        Record::Snapshot { index: LogIndex(6), term: Term(2) },
    ];
    records.extend((7..=length).map(command));
    ops.extend(writer.append(&records).1);
    let dir = DataDir::open(&path).unwrap();
    fs::write(path.join(snapshot_file(6)), snapshot(&header(OLD, 6))).unwrap();
    dir.apply(&ops).unwrap();
    path
}

#[test]
fn a_log_that_begins_after_a_snapshot_makes_a_new_cluster_too() {
    let at = TempDir::new().unwrap();
    // The other member still has its whole log.
    let a = compacted(at.path(), "a", 9);
    let b = member(at.path(), "b", OLD, 8, 3);
    let dirs = [a.clone(), b.clone()];
    let survey = RecoveryPlan::of(&dirs, false).unwrap();
    assert_eq!(survey.members().collect::<Vec<_>>(), [&id("a"), &id("b"), &id("c")]);
    assert_eq!((survey.cluster_id(), survey.survivors()[0].committed), (OLD, LogIndex(6)));
    let founded = survey.without_revision_bump().rebuild(&peers(&["a", "b"]), true).unwrap();
    assert_eq!(founded.last_index, LogIndex(9));
    for path in [&a, &b] {
        let new = found(path);
        assert_eq!((new.base.index, new.last().index, new.entries.len()), (LogIndex(6), LogIndex(9), 3));
        assert!(new.admitted);
        let (header, reported) = content(&path.join(snapshot_file(6)));
        assert_eq!((header.cluster_id, header.state_hash), (founded.cluster_id, StateHash(77)));
        assert_eq!(header.configuration, founded_in(peers(&["a", "b"]), &[&a, &b]));
        assert_eq!(reported, pieces());
        assert!(path.join(format!("replaced-{}", founded.cluster_id)).join("identity").exists());
    }
    assert!(RecoveryPlan::of(&dirs, false).unwrap().is_majority());
}

#[test]
fn a_backup_makes_the_first_member_of_a_new_cluster() {
    let at = TempDir::new().unwrap();
    let backup = at.path().join("backup");
    let whole = snapshot(&header(OLD, 6));
    let x = at.path().join("x");
    let refused = |bytes: &[u8]| {
        fs::write(&backup, bytes).unwrap();
        restore(&backup, &id("x"), &x, "h:1").unwrap_err().to_string()
    };
    // An invalid file must leave no data directory behind.
    for wrong in
        [&whole[..whole.len() - 1], &whole[..50], b"", b"something else, and long enough for a header"]
    {
        refused(wrong);
        assert!(!x.exists(), "a partial directory is left");
    }
    assert!(refused(&whole[..50]).contains("copy the backup again"));
    assert!(refused(b"\x1f\x8b\x08 and so on").contains("gunzip"));
    let mut corrupt = whole.clone();
    corrupt[20_000] ^= 1;
    let message = refused(&corrupt);
    assert!(message.contains("corrupt at offset") && !message.contains("this server's"), "{message}");
    // An existing directory stays.
    fs::create_dir(&x).unwrap();
    refused(&corrupt);
    assert_eq!(fs::read_dir(&x).unwrap().map(|file| file.unwrap().file_name()).collect::<Vec<_>>(), ["lock"]);

    fs::write(&backup, &whole).unwrap();
    let restored = restore(&backup, &id("x"), &x, "h:1").unwrap();
    assert_eq!((restored.from, restored.at), (OLD, EntryId { index: LogIndex(6), term: Term(2) }));
    assert_ne!(restored.cluster_id, OLD);
    let log = found(&x);
    assert!(log.base.index >= LogIndex(6 + 1_000_000_000));
    assert_eq!((log.base.term, log.entries.len(), log.admitted), (Term(2), 0, true));
    assert_eq!((log.identity.cluster_id, log.hard_state.term), (Some(restored.cluster_id), Term(2)));
    let (header, reported) = content(&x.join(snapshot_file(log.base.index.0)));
    assert_eq!((header.index, header.cluster_id), (log.base.index, restored.cluster_id));
    assert_eq!((header.state_hash, reported), (StateHash(77), pieces()));
    let alone = founded_in([(id("x"), "h:1".to_owned())].into(), &[&x]);
    assert_eq!((header.configuration_index, header.configuration), (LogIndex(1), alone));
    assert!(refused(&whole).contains("already holds a node's data"));
}

/// Restores a backup with these pieces. Returns its new index, and the pieces of the new snapshot.
fn restored_pieces(at: &Path, pieces: &[Piece]) -> (LogIndex, Vec<Piece>) {
    let mut writer = Writer::new(&header(OLD, 6));
    pieces.iter().for_each(|piece| writer.piece(piece));
    writer.finish();
    let backup = at.join("backup");
    let new = at.join("new");
    fs::write(&backup, writer.take()).unwrap();
    restore(&backup, &id("new"), &new, "h:1").unwrap();
    let index = found(&new).base.index;
    let reported = content(&new.join(snapshot_file(index.0))).1;
    fs::remove_dir_all(&new).unwrap();
    (index, reported)
}

#[test]
fn a_restored_store_is_above_all_revisions_that_clients_may_know() {
    let at = TempDir::new().unwrap();
    let mut store = Store::new();
    let command = kv::Command::Set { key: kv::Key::new("k").unwrap(), value: kv::Value::Json("1".into()) };
    store.apply(&[Committed { index: LogIndex(5), command: &command.encode() }]);
    store.freeze();
    let pieces: Vec<_> = std::iter::from_fn(|| store.next_piece()).map(Piece::Machine).collect();
    let tokens = Piece::Machine(vec![0xfe, 0xac, 0xce, 0x55, 3, 7].into());
    let mut last = LogIndex(6);
    for pieces in [pieces.clone(), [&[tokens], &pieces[..]].concat()] {
        let (index, reported) = restored_pieces(at.path(), &pieces);
        assert!(index > last && index < LogIndex(1 << 53));
        last = index;
        let mut new = Store::new();
        for piece in reported.iter().skip(pieces.len() - 2) {
            new.restore_piece(piece.bytes()).unwrap();
        }
        new.restored().unwrap();
        assert_eq!((new.revision(), new.oldest()), (index, index));
        let query = kv::Query::Get { key: kv::Key::new("k").unwrap() };
        let kv::QueryAnswer::Item(Some(item)) = kv::QueryAnswer::decode(&new.query(&query.encode())) else {
            panic!("the key is lost")
        };
        assert_eq!(item.revision, LogIndex(5));
    }
    // A state machine of the user's own may have pieces that look like those of the store.
    let own = [vec![0xff, 1, 0, 0, 0, b'x'], vec![1, 0, 3, 0, 0]].map(|piece| Piece::Machine(piece.into()));
    assert_eq!(restored_pieces(at.path(), &own).1, own);
}

/// Executes `left` operations, then fails.
struct CrashingFileSystem {
    left: usize,
}

impl CrashingFileSystem {
    fn then(&mut self, go_on: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.left = self.left.checked_sub(1).ok_or_else(|| io::Error::other("interrupted"))?;
        go_on()
    }
}

impl FileOperations for CrashingFileSystem {
    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        self.then(|| FileSystem.rename(from, to))
    }

    fn create_dir(&mut self, path: &Path) -> io::Result<()> {
        self.then(|| FileSystem.create_dir(path))
    }

    fn remove_dir(&mut self, path: &Path) -> io::Result<()> {
        self.then(|| FileSystem.remove_dir(path))
    }
}

#[test]
fn an_interrupted_exchange_leaves_the_old_directory_or_the_new_one() {
    for steps in 0.. {
        let at = TempDir::new().unwrap();
        let a = member(at.path(), "a", OLD, 5, 4);
        fs::create_dir_all(a.join("recording/current")).unwrap();
        let new = at.path().join("made");
        fs::create_dir(&new).unwrap();
        fs::rename(member(&new, "a", ClusterId(8), 7, 7), a.join("refounding")).unwrap();

        let mut hands = CrashingFileSystem { left: steps };
        let outcome = commit(&a, &mut hands).and_then(|()| complete_with(&a, &mut hands));
        // Interrupt the completion as well, at different steps.
        for again in 0..3 {
            drop(complete_with(&a, &mut CrashingFileSystem { left: again }));
        }
        let now = found(&a);
        let (expected, length) = if steps == 0 { (OLD, 5) } else { (ClusterId(8), 7) };
        assert_eq!((now.identity.cluster_id, now.entries.len()), (Some(expected), length), "{steps} steps");
        let kept = a.join(format!("replaced-{}", ClusterId(8)));
        if steps > 0 {
            let names: Vec<_> = ["identity", "log-00000000000000000001", "recording"]
                .into_iter()
                .filter(|name| kept.join(name).exists())
                .collect();
            assert_eq!(names.len(), 3, "{steps} steps: what was there is kept");
            assert!(!a.join("installing").exists() && !a.join("refounded").exists());
        }
        if outcome.is_ok() {
            assert!(steps > 5);
            return;
        }
    }
}

#[test]
fn a_recovery_that_reached_only_one_directory_is_completed() {
    let at = TempDir::new().unwrap();
    let a = member(at.path(), "a", OLD, 5, 4);
    let b = member(at.path(), "b", OLD, 9, 3);
    let dirs = [a.clone(), b.clone()];
    RecoveryPlan::of(&dirs, false).unwrap().rebuild(&peers(&["a", "b"]), true).unwrap();
    // Restore the state before the directory of `b` was exchanged: its new data is still beside the old.
    let new = cluster_of(&a);
    let kept = b.join(format!("replaced-{new}"));
    fs::create_dir(b.join("refounding")).unwrap();
    for name in ["identity", "log-00000000000000000001"] {
        fs::rename(b.join(name), b.join("refounding").join(name)).unwrap();
        fs::rename(kept.join(name), b.join(name)).unwrap();
    }
    assert_eq!(cluster_of(&b), OLD);
    let refused = RecoveryPlan::of(&dirs, false).unwrap_err();
    assert_matches!(&refused, OfflineError::Interrupted { path } if *path == b);
    let survey = RecoveryPlan::of(&dirs, true).unwrap();
    assert_eq!(survey.completed(), std::slice::from_ref(&b));
    assert_eq!(survey.cluster_id(), new);
    drop(survey);
    assert_eq!((cluster_of(&a), cluster_of(&b)), (new, new));
}

#[test]
fn each_restore_continues_above_the_one_before() {
    let after = |backup| {
        std::thread::sleep(std::time::Duration::from_millis(1));
        super::restore::first_index_after_restore(backup)
    };
    let first = after(LogIndex(6));
    let indexes = [first, after(first), after(first), after(LogIndex(6))];
    assert!(indexes.is_sorted_by(|earlier, later| earlier < later), "{indexes:?}");
    let ahead_of_the_clock = LogIndex(first.0 * 2);
    assert!(after(ahead_of_the_clock).0 >= ahead_of_the_clock.0 + 1_000_000_000);
}

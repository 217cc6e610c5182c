//! Snapshots that are restored after a start, or sent from one server to another.

mod interrupted;
mod outcomes;
mod receiving;
mod replay;
mod sending;
mod servers;
mod startup;
mod streaming;
mod superseded;

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::assert_matches;
use core::time::Duration;

use bytes::Bytes;

use super::super::{Action, CheckpointBase, Event, Notice, Replica, ResumeError, Task, Token};
use crate::disk::{BackgroundError, BackgroundErrorKind, FileName, SnapshotFile};
use crate::entry::{Command, Entry, Payload};
use crate::kv::{self, Store};
use crate::log::{Record, Recovery, recover};
use crate::message::{AppendEntries, Message, Round};
use crate::types::{EntryId, LogIndex, StateHash, Term};
use servers::{LOG, Server, connect, disk, elect, exchange, node, round, set, snapshot_file};

fn noop(index: u64, term: u64) -> Entry {
    Entry { index: LogIndex(index), term: Term(term), payload: Payload::Noop }
}

#[test]
fn a_state_is_restored_from_the_servers_own_snapshot() {
    let snapshot = snapshot_file(40, 30_000);
    let server = Server::leader("n1", &snapshot);
    let consensus = server.replica.consensus();
    assert_eq!(server.replica.last_applied(), snapshot.0.index);
    assert_eq!(server.replica.applied_hash(), StateHash(40));
    assert_eq!((consensus.commit_index(), consensus.log().base()), (snapshot.0.index, snapshot.0));
    assert_ne!(server.get(39), server.get(40), "one is there, the other is not");
}

#[test]
fn nothing_is_applied_or_read_before_the_state_is_restored() {
    use super::super::{Consistency, Reply, Token};
    let snapshot = snapshot_file(40, 30_000);
    let mut server = Server::leader("n1", &snapshot);
    server = Server { completes_background_io: false, ..server };
    let mut server = Server { completes_background_io: false, ..Server::start(&server.id, server.files) };
    server.happens(Event::Tick);
    let append = AppendEntries {
        term: Term(2),
        prev_log_index: snapshot.0.index,
        prev_log_term: snapshot.0.term,
        entries: vec![noop(42, 2)],
        leader_commit: LogIndex(42),
        round: Round(0),
    };
    server.receives("n2", Message::AppendEntries(append));
    assert_eq!(server.replica.consensus().commit_index(), LogIndex(42), "it follows");
    let query = kv::Query::Get { key: kv::Key::new("k1").expect("a key") }.encode();
    let token = Token(1);
    let consistency = Consistency::Stale;
    server.replica.step(
        server.now,
        Event::Query { token, deadline: server.now + Duration::from_secs(9), consistency, query },
    );
    let answered = |actions: &[Action]| {
        actions.iter().any(|action| matches!(action, Action::Answer { reply: Reply::Found(_), .. }))
    };
    assert!(!answered(&server.replica.drain()));
    assert_eq!((server.replica.last_applied(), server.replica.has_checkpoint()), (LogIndex(0), false));
    assert!(server.replica.deadline() > server.now, "it waits for the disk without spinning");
    // The disk answers now.
    let mut all = Vec::new();
    let mut seq = 1;
    while server.replica.last_applied() < LogIndex(42) {
        let outcome = server.asked.last().expect("a read").carry_out(&mut server.files);
        server
            .replica
            .step(server.now, Event::BackgroundDone { seq: crate::disk::BackgroundSeq(seq), outcome });
        for _ in 0..50 {
            let actions = server.replica.drain();
            server.asked.extend(actions.iter().filter_map(|action| match action {
                Action::Background { op, .. } => Some(op.clone()),
                _ => None,
            }));
            all.extend(actions);
        }
        seq += 1;
    }
    assert!(answered(&all));
}

#[test]
fn a_corrupt_snapshot_keeps_a_server_from_starting() {
    let (id, mut file) = snapshot_file(40, 30_000);
    file[600_000] ^= 1;
    let server = Server::leader("n1", &(id, file));
    let reason = server.replica.failed().expect("it has failed");
    let expected = "the state cannot be restored: snapshot-00000000000000000041 is corrupt at offset ";
    assert!(reason.starts_with(expected), "{reason}");
    assert!(reason.contains("the checksum of a chunk is wrong. Do not delete"), "{reason}");
}

#[test]
fn a_follower_without_a_log_gets_a_snapshot() {
    let snapshot = snapshot_file(200, 30_000);
    let mut leader = Server::leader("n1", &snapshot);
    let mut follower = Server::fresh("n2");
    connect(&mut leader, &mut follower);
    elect(&mut leader);
    exchange(&mut leader, &mut follower, u64::MAX);
    let consensus = follower.replica.consensus();
    assert_eq!((consensus.log().base(), consensus.latest_snapshot()), (snapshot.0, Some(snapshot.0)));
    assert_eq!(consensus.log().last_index(), LogIndex(202), "the log goes on after it");
    assert_eq!(follower.get(199), leader.get(199));
    assert_eq!(follower.written(), snapshot.1.len() as u64, "every byte came once");
    assert!(follower.notices.contains(&Notice::SnapshotInstalled { index: snapshot.0.index }));
    let name = SnapshotFile::Whole(snapshot.0.index).file_name();
    assert_eq!(follower.files[&name], snapshot.1);
    assert_eq!(follower.replica.applied_hash(), leader.replica.applied_hash());
    // The follower still has the snapshot after a restart.
    let mut again = follower.restart();
    again.drain();
    assert!(again.replica.last_applied() >= snapshot.0.index);
    assert_eq!(again.get(199), leader.get(199));
    assert_eq!(again.replica.consensus().log().base(), snapshot.0);
}

/// Either the follower or the leader restarts, or the connection is lost. Durable bytes are not sent again.
#[test]
fn an_interrupted_transfer_resumes_at_its_offset() {
    let snapshot = snapshot_file(200, 30_000);
    let length = snapshot.1.len() as u64;
    for cut in 0..12 {
        let mut leader = Server::leader("n1", &snapshot);
        let mut follower = Server::fresh("n2");
        connect(&mut leader, &mut follower);
        elect(&mut leader);
        let at = length / 12 * cut + 1;
        exchange(&mut leader, &mut follower, at);
        assert!(follower.replica.last_applied() == LogIndex(0), "not yet, after {at}");
        follower = match cut % 3 {
            0 => follower.restart(),
            1 => {
                for (server, peer) in [(&mut leader, "n2"), (&mut follower, "n1")] {
                    server.happens(Event::Disconnected { peer: node(peer), process_died: false });
                }
                follower
            }
            _ => {
                leader = Server::leader("n1", &snapshot);
                follower.happens(Event::Disconnected { peer: node("n1"), process_died: true });
                elect(&mut leader);
                follower
            }
        };
        leader.sent.clear();
        follower.sent.clear();
        leader.happens(Event::Disconnected { peer: node("n2"), process_died: true });
        connect(&mut leader, &mut follower);
        exchange(&mut leader, &mut follower, u64::MAX);
        assert_eq!(follower.replica.applied_hash(), leader.replica.applied_hash());
        let twice = follower.written() - length;
        assert!(twice <= 64 << 10, "{twice} bytes were written again after a cut at {at}");
    }
}

#[test]
fn an_older_snapshot_replaces_nothing() {
    use crate::message::{InstallSnapshot, SnapshotChunk};
    let snapshot = snapshot_file(5, 10);
    let mut follower = Server::fresh("n2");
    let entries = (1..=9).map(|index| noop(index, 1)).collect();
    let append = AppendEntries {
        term: Term(1),
        prev_log_index: LogIndex(0),
        prev_log_term: Term(0),
        entries,
        leader_commit: LogIndex(6),
        round: Round(0),
    };
    follower.receives("n1", Message::AppendEntries(append));
    let data = Bytes::from(snapshot.1);
    let chunk =
        Some(SnapshotChunk { offset: 0, checksum: crate::checksum::checksum(&data), data, is_last: true });
    let install = InstallSnapshot { term: Term(1), round: Round(1), snapshot: snapshot.0, sent: 0, chunk };
    follower.sent.clear();
    follower.receives("n1", Message::InstallSnapshot(install));
    assert_eq!(follower.written(), 0);
    assert_eq!(follower.replica.last_applied(), LogIndex(6));
    let result = follower.takes(&node("n1"));
    assert_matches!(&result[..], [Message::AppendReply(_)], "{result:?}");
}

/// Entries after the snapshot's last one are kept (paper §7).
#[test]
fn a_log_that_holds_the_snapshots_last_entry_keeps_what_follows() {
    for (term_here, kept) in [(1, true), (0, false)] {
        let snapshot = snapshot_file(200, 30_000);
        let mut leader = Server::leader("n1", &snapshot);
        let mut follower = Server::fresh("n2");
        let entries = (1..=210).map(|index| noop(index, term_here)).collect();
        let append = AppendEntries {
            term: Term(1),
            prev_log_index: LogIndex(0),
            prev_log_term: Term(0),
            entries,
            leader_commit: LogIndex(0),
            round: Round(0),
        };
        follower.receives("n3", Message::AppendEntries(append));
        assert_eq!(follower.replica.consensus().log().last_index(), LogIndex(210));
        connect(&mut leader, &mut follower);
        elect(&mut leader);
        // The follower refuses the first probe, and the leader's log no longer has the entries before it.
        exchange(&mut leader, &mut follower, u64::MAX);
        let consensus = follower.replica.consensus();
        assert_eq!(consensus.commit_index(), LogIndex(202));
        assert_eq!(consensus.log().last_index(), LogIndex(202), "the leader's log");
        assert_eq!(follower.written() > 0, !kept, "one that holds it needs no snapshot");
    }
}

#[test]
fn a_snapshot_corrupted_in_transit_is_rejected() {
    let snapshot = snapshot_file(200, 30_000);
    let mut leader = Server::leader("n1", &snapshot);
    let mut follower = Server::fresh("n2");
    let name = SnapshotFile::Whole(snapshot.0.index).file_name();
    leader.files.get_mut(&name).expect("its file")[2_000_000] ^= 1;
    connect(&mut leader, &mut follower);
    elect(&mut leader);
    let is_refused = |notice: &Notice| matches!(notice, Notice::SnapshotNotReceived { .. });
    while !follower.notices.iter().any(is_refused) {
        round(&mut leader, &mut follower, u64::MAX);
    }
    let reported: Vec<String> = follower.notices.iter().map(crate::describe::notice).collect();
    let refused = "gives up the snapshot 201: snapshot-00000000000000000201.part is corrupt at offset ";
    assert!(reported.iter().any(|line| line.starts_with(refused)), "{reported:?}");
    assert_eq!((follower.replica.last_applied(), follower.replica.failed()), (LogIndex(0), None));
    let part = follower.files.get(&SnapshotFile::Part(snapshot.0.index).file_name());
    assert!(part.is_none_or(Vec::is_empty), "nothing of it is kept");
    // The file is repaired, and the leader tries again after its pause.
    leader.files.get_mut(&name).expect("its file")[2_000_000] ^= 1;
    exchange(&mut leader, &mut follower, u64::MAX);
    assert_eq!(follower.replica.applied_hash(), leader.replica.applied_hash());
}

#[test]
fn a_full_disk_ends_the_attempt_and_not_the_server() {
    let snapshot = snapshot_file(200, 30_000);
    let mut leader = Server::leader("n1", &snapshot);
    let mut follower = Server::fresh("n2");
    connect(&mut leader, &mut follower);
    elect(&mut leader);
    follower.completes_background_io = false;
    while follower.asked.is_empty() {
        round(&mut leader, &mut follower, u64::MAX);
    }
    let full = BackgroundError { kind: BackgroundErrorKind::NoRoom, reason: "no space left".into() };
    follower.completes_background_io = true;
    follower.happens(Event::BackgroundDone { seq: crate::disk::BackgroundSeq(1), outcome: Err(full) });
    let is_it = |reason: &str| reason == "no space left";
    let reported =
        |notice: &Notice| matches!(notice, Notice::SnapshotNotReceived { reason, .. } if is_it(reason));
    assert!(follower.notices.iter().any(reported), "{:?}", follower.notices);
    exchange(&mut leader, &mut follower, u64::MAX);
    assert_eq!(follower.replica.applied_hash(), leader.replica.applied_hash());
}

/// Once a snapshot is recorded, the server discards the part of the log that it does not need any more.
#[test]
fn a_complete_snapshot_compacts_the_log() {
    let id = node("n1");
    let mut server = Server::start(&id, disk(&id, &[]));
    let append = |prev: u64, entries: Vec<Entry>| {
        let last = LogIndex(prev + entries.len() as u64);
        Message::AppendEntries(AppendEntries {
            term: Term(1),
            prev_log_index: LogIndex(prev),
            prev_log_term: Term(u64::from(prev > 0)),
            entries,
            leader_commit: last,
            round: Round(0),
        })
    };
    let entry = |index: u64| {
        let payload = Payload::Command(Command { session: None, data: set(index, 900) });
        Entry { index: LogIndex(index), term: Term(1), payload }
    };
    for index in 0..120 {
        server.receives("n2", append(index, vec![entry(index + 1)]));
    }
    let segments = |server: &Server| server.files.keys().filter(|name| name.starts_with("log-")).count();
    let before = segments(&server);
    for (nth, index) in [40, 80, 120].into_iter().enumerate() {
        let snapshot = EntryId { index: LogIndex(index), term: Term(1) };
        server.files.insert(SnapshotFile::Whole(snapshot.index).file_name(), vec![1]);
        server.replica.snapshot_file_complete(snapshot);
        server.drain();
        assert_eq!(server.replica.consensus().latest_snapshot(), Some(snapshot));
        // The log is kept from the second-newest snapshot on.
        let base = [40, 40, 80][nth];
        assert_eq!(server.replica.consensus().log().base().index, LogIndex(base));
    }
    assert!(segments(&server) < before / 2, "{} of {before} segments", segments(&server));
    let kept: Vec<&FileName> = server.files.keys().filter(|name| name.starts_with("snapshot-")).collect();
    assert_eq!(
        kept,
        [80, 120].map(|index| SnapshotFile::Whole(LogIndex(index)).file_name()).iter().collect::<Vec<_>>()
    );
    let Ok(Recovery::Found(found)) = recover(&server.files, &id, LOG) else { panic!("it is refused") };
    assert_eq!((found.earlier.len(), found.snapshot.unwrap_or_default().index), (1, LogIndex(120)));
    assert_eq!(found.last().index, LogIndex(120));
}

/// The newer snapshot can be recorded at once, so the older one is not needed.
#[test]
fn a_snapshot_that_is_superseded_before_its_record_is_durable_is_removed() {
    let mut server = Server::fresh("n1");
    server.writes_log = false;
    for index in [40, 80, 80] {
        let snapshot = EntryId { index: LogIndex(index), term: Term(1) };
        server.files.insert(SnapshotFile::Whole(snapshot.index).file_name(), vec![1]);
        server.replica.snapshot_file_complete(snapshot);
        server.drain();
    }
    let kept: Vec<&FileName> = server.files.keys().filter(|name| name.starts_with("snapshot-")).collect();
    assert_eq!(kept, [&SnapshotFile::Whole(LogIndex(80)).file_name()]);
}

/// The record of a snapshot has to follow all entries that the snapshot covers.
#[test]
fn a_snapshot_that_overtakes_its_entries_is_recorded_after_them() {
    use crate::message::{InstallSnapshot, SnapshotChunk};
    let snapshot = snapshot_file(5, 10);
    let mut follower = Server::fresh("n2");
    let append = |prev: u64, entries: Vec<Entry>| {
        Message::AppendEntries(AppendEntries {
            term: Term(1),
            prev_log_index: LogIndex(prev),
            prev_log_term: Term(u64::from(prev > 0)),
            entries,
            leader_commit: LogIndex(0),
            round: Round(0),
        })
    };
    follower.writes_log = false;
    follower.receives("n1", append(0, vec![noop(1, 1)]));
    follower.receives("n1", append(1, (2..=9).map(|index| noop(index, 1)).collect()));
    let data = Bytes::from(snapshot.1);
    let install =
        |chunk| InstallSnapshot { term: Term(1), round: Round(1), snapshot: snapshot.0, sent: 0, chunk };
    follower.receives("n1", Message::InstallSnapshot(install(None)));
    let chunk = SnapshotChunk { offset: 0, checksum: crate::checksum::checksum(&data), data, is_last: true };
    follower.receives("n1", Message::InstallSnapshot(install(Some(chunk))));
    assert!(follower.notices.contains(&Notice::SnapshotInstalled { index: snapshot.0.index }));
    follower.writes_log_again();
    let again = follower.restart();
    let consensus = again.replica.consensus();
    assert_eq!(again.replica.failed(), None);
    assert_eq!((consensus.latest_snapshot(), consensus.log().last_index()), (Some(snapshot.0), LogIndex(9)));
}

/// A newer snapshot is complete before the older one could be recorded.
#[test]
fn a_snapshot_that_is_superseded_before_it_is_recorded_is_removed() {
    let mut server = Server::fresh("n2");
    let append = AppendEntries {
        term: Term(1),
        prev_log_index: LogIndex(0),
        prev_log_term: Term(0),
        entries: (1..=9).map(|index| noop(index, 1)).collect(),
        leader_commit: LogIndex(9),
        round: Round(0),
    };
    server.writes_log = false;
    server.receives("n1", Message::AppendEntries(append));
    let file = |index: u64| SnapshotFile::Whole(LogIndex(index)).file_name();
    for index in [5, 7, 7] {
        server.files.insert(file(index), vec![1]);
        server.replica.snapshot_file_complete(EntryId { index: LogIndex(index), term: Term(1) });
        server.drain();
    }
    let there = [5, 7].map(|index| server.files.contains_key(&file(index)));
    assert_eq!((there, server.replica.consensus().latest_snapshot()), ([false, true], None));
    server.writes_log_again();
    assert_eq!(server.replica.consensus().latest_snapshot().map(|kept| kept.index), Some(LogIndex(7)));
}

/// An earlier process completed the same snapshot but did not record it in the log.
#[test]
fn files_of_an_earlier_process_do_not_cause_the_removal_of_newer_snapshots() {
    use crate::message::InstallSnapshot;
    let id = node("n2");
    let command = |index: u64| Payload::Command(Command { session: None, data: set(index, 900) });
    let entry = |index: u64, payload| Record::Entry(Entry { index: LogIndex(index), term: Term(1), payload });
    let mut log: Vec<Record> = (1..=40).map(|index| entry(index, command(index))).collect();
    log.push(entry(41, Payload::Snapshot));
    let mut files = disk(&id, &log);
    let whole = SnapshotFile::Whole(LogIndex(41)).file_name();
    files.insert(whole.clone(), snapshot_file(40, 900).1);
    let mut follower = Server::start(&id, files);
    let heartbeat = AppendEntries {
        term: Term(1),
        prev_log_index: LogIndex(41),
        prev_log_term: Term(1),
        entries: vec![],
        leader_commit: LogIndex(41),
        round: Round(0),
    };
    follower.receives("n1", Message::AppendEntries(heartbeat));
    let taken = |notice: &Notice| matches!(notice, Notice::SnapshotTaken { index: LogIndex(41), .. });
    assert!(follower.notices.iter().any(taken), "{:?}", follower.notices);
    let snapshot = snapshot_file(200, 10).0;
    let install = InstallSnapshot { term: Term(1), round: Round(1), snapshot, sent: 0, chunk: None };
    follower.receives("n1", Message::InstallSnapshot(install));
    let receives = |notice: &Notice| matches!(notice, Notice::ReceivingSnapshot { .. });
    assert!(follower.notices.iter().any(receives), "{:?}", follower.notices);
    assert!(follower.files.contains_key(&whole), "{:?}", follower.files.keys());
    let again = follower.restart();
    assert_eq!(again.replica.failed(), None);
    assert_eq!(again.replica.consensus().latest_snapshot().map(|kept| kept.index), Some(LogIndex(41)));
}

/// A replay needs this when the server's log begins after a snapshot.
#[test]
fn a_replica_is_resumed_after_a_snapshot() {
    let snapshot = snapshot_file(40, 30_000);
    let server = Server::leader("n1", &snapshot);
    let log = server.replica.consensus().log();
    let beginning = |file: &[u8]| CheckpointBase {
        base: log.base(),
        entries: log.range(LogIndex(1)..=log.last_index()).cloned().collect(),
        snapshot: Some(Bytes::copy_from_slice(file)),
    };
    let resumed =
        |file: &[u8]| Replica::resume(server.replica.checkpoint(), beginning(file), Box::new(Store::new()));
    let again = resumed(&snapshot.1).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(again.applied_hash(), server.replica.applied_hash());
    assert_eq!(again.checkpoint().base(), server.replica.checkpoint().base());
    let later = resumed(&snapshot_file(41, 10).1).err();
    let made = snapshot.0.index;
    let begins = LogIndex(42);
    assert_eq!(later, Some(ResumeError::TooOld { made, begins }));
    let other = resumed(&snapshot_file(39, 10).1).err();
    assert_matches!(other, Some(ResumeError::OtherState { .. } | ResumeError::LogMissing { .. }));
    let corrupt = resumed(&snapshot.1[..snapshot.1.len() - 1]).err();
    assert_matches!(corrupt, Some(ResumeError::Snapshot { .. }));
}

/// The follower asks its leader for another mark once there is space.
#[test]
fn a_follower_retries_a_snapshot_once_its_disk_has_space() {
    let snapshot = snapshot_file(20, 1000);
    let mut leader = Server::leader("n1", &snapshot);
    let mut follower = Server::fresh("n2");
    connect(&mut leader, &mut follower);
    elect(&mut leader);
    exchange(&mut leader, &mut follower, u64::MAX);
    follower.completes_background_io = false;
    let token = Token(1);
    let deadline = leader.now + Duration::from_secs(5);
    leader.happens(Event::Administer { token, deadline, task: Task::Snapshot });
    while follower.replica.snapshots().taking.is_none() {
        round(&mut leader, &mut follower, u64::MAX);
    }
    let had = leader.replica.snapshots().index;
    let full = BackgroundError { kind: BackgroundErrorKind::NoRoom, reason: "no space left".into() };
    let seq = follower.replica.background_io.last;
    follower.completes_background_io = true;
    follower.happens(Event::BackgroundDone { seq, outcome: Err(full) });
    follower.replica.fill_disk();
    follower.happens(Event::Tick);
    exchange(&mut leader, &mut follower, u64::MAX);
    assert_eq!(follower.replica.snapshots().problem.as_deref(), Some("no space left"));
    follower.happens(Event::DiskHasSpace);
    for _ in 0..4 {
        round(&mut leader, &mut follower, u64::MAX);
    }
    let theirs = leader.replica.snapshots().index;
    let ours = follower.replica.snapshots();
    assert_eq!((ours.index, ours.problem), (theirs, None));
    assert_eq!(theirs, had, "the others need no further one");
}

//! How a follower receives a snapshot: what it accepts, what it reports, and when it aborts.

use alloc::vec;
use alloc::vec::Vec;
use core::assert_matches;

use bytes::Bytes;

use super::super::restoring::SnapshotRestorer;
use super::interrupted::{Snapshot, follower_with_a_part, restarted};
use super::noop;
use super::servers::{Server, connect, elect, node, round, snapshot_file};
use crate::checksum::checksum;
use crate::disk::{BackgroundError, BackgroundErrorKind, BackgroundOp, SnapshotFile};
use crate::kv::Store;
use crate::message::{AppendEntries, InstallSnapshot, Message, Round, SnapshotChunk, SnapshotReceipt};
use crate::replica::sessions::Sessions;
use crate::replica::{Action, Event, Notice};
use crate::types::{EntryId, Incarnation, LogIndex, Term};

/// The number of bytes in a chunk.
const CHUNK: usize = 256 << 10;

/// A message without a chunk, from a leader that has sent `sent` bytes of the snapshot.
fn offer(term: u64, snapshot: EntryId, sent: u64) -> Message {
    let install = InstallSnapshot { term: Term(term), round: Round(1), snapshot, sent, chunk: None };
    Message::InstallSnapshot(install)
}

/// A message with the chunk that begins at `offset`.
fn chunk(term: u64, (snapshot, file): &Snapshot, offset: u64) -> Message {
    let start = usize::try_from(offset).expect("small");
    let end = file.len().min(start + CHUNK);
    let data = Bytes::copy_from_slice(&file[start..end]);
    let checksum = checksum(&data);
    let is_last = end == file.len();
    let chunk = Some(SnapshotChunk { offset, checksum, data, is_last });
    let snapshot = *snapshot;
    let sent = end as u64;
    let install = InstallSnapshot { term: Term(term), round: Round(1), snapshot, sent, chunk };
    Message::InstallSnapshot(install)
}

/// All entries up to `last`, which the leader has committed.
fn log_up_to(term: u64, last: LogIndex) -> Message {
    Message::AppendEntries(AppendEntries {
        term: Term(term),
        prev_log_index: LogIndex(0),
        prev_log_term: Term(0),
        entries: (1..=last.0).map(|index| noop(index, 1)).collect(),
        leader_commit: last,
        round: Round(0),
    })
}

/// The index of the snapshot that the server is receiving, and the number of bytes received.
fn part(server: &Server) -> Option<(LogIndex, u64)> {
    server.replica.snapshots().receiving.map(|part| (part.index, part.bytes))
}

fn not_received(server: &Server) -> Vec<&Notice> {
    server.notices.iter().filter(|notice| matches!(notice, Notice::SnapshotNotReceived { .. })).collect()
}

#[test]
fn a_server_reads_its_own_snapshot_before_it_receives_one() {
    let own = snapshot_file(40, 30_000);
    let offered = snapshot_file(200, 10).0;
    let server = Server::leader("n2", &own);
    let mut server = Server { completes_background_io: false, ..Server::start(&server.id, server.files) };
    server.happens(Event::Tick);
    server.receives("n1", offer(2, offered, 0));
    let results = server.takes(&node("n1"));
    let [Message::InstallReply(result)] = &results[..] else { panic!("{results:?}") };
    assert_eq!((result.received, part(&server)), (SnapshotReceipt::Unknown, None));
    server.completes_background_io_again();
    server.receives("n1", offer(2, offered, 0));
    assert_eq!(part(&server), Some((offered.index, 0)));
}

/// If a server has a part of another snapshot, the leader may have the rest. A chunk from the first byte
/// shows that it does not.
#[test]
fn another_snapshot_is_accepted_only_from_offset_zero() {
    let older = snapshot_file(20, 30_000);
    let newer = snapshot_file(40, 30_000);
    let mut follower = follower_with_a_part(&older, 300_000);
    let had = part(&follower).expect("a part");
    follower.receives("n3", chunk(3, &newer, had.1));
    assert_eq!((part(&follower), follower.written()), (Some(had), had.1));
    follower.receives("n3", chunk(3, &newer, 0));
    assert_eq!(part(&follower), Some((newer.0.index, 0)));

    for (offset, taken) in [(had.1, &older), (0, &newer)] {
        let mut follower = restarted(follower_with_a_part(&older, 300_000));
        follower.receives("n3", chunk(3, &newer, offset));
        assert_eq!(part(&follower).map(|part| part.0), Some(taken.0.index), "after a chunk at {offset}");
    }
}

/// The follower has caught up through the log, so it does not need the snapshot. That holds for a part from
/// this process and for one from an earlier process.
#[test]
fn a_partial_snapshot_of_committed_entries_is_discarded() {
    let older = snapshot_file(20, 30_000);
    let newer = snapshot_file(40, 30_000);
    let file = SnapshotFile::Part(older.0.index).file_name();
    let mut follower = follower_with_a_part(&older, 300_000);
    assert!(follower.files.contains_key(&file) && !follower.replica.has_checkpoint());
    follower.receives("n3", log_up_to(3, older.0.index));
    assert_eq!((part(&follower), follower.files.contains_key(&file)), (None, false));
    assert!(follower.replica.has_checkpoint());

    let mut follower = restarted(follower_with_a_part(&older, 300_000));
    follower.receives("n3", log_up_to(3, older.0.index));
    follower.receives("n3", offer(3, newer.0, 0));
    assert_eq!(part(&follower), Some((newer.0.index, 0)), "it does not begin with that");
}

/// The disk may still finish an operation for the transfer that was dropped.
#[test]
fn the_outcome_of_an_earlier_transfer_does_not_affect_a_later_one() {
    let older = snapshot_file(20, 30_000);
    let newer = snapshot_file(40, 30_000);
    let mut follower = follower_with_a_part(&older, 300_000);
    let had = part(&follower).expect("a part");
    follower.completes_background_io = false;
    follower.receives("n1", chunk(2, &older, had.1));
    assert_matches!(follower.asked.last(), Some(BackgroundOp::Write { .. }));
    follower.receives("n3", chunk(3, &newer, 0));
    follower.completes_background_io = true;
    let full = BackgroundError { kind: BackgroundErrorKind::NoRoom, reason: "no space left".into() };
    follower.happens(Event::BackgroundDone { seq: follower.replica.background_io.last, outcome: Err(full) });
    assert_eq!((part(&follower), not_received(&follower)), (Some((newer.0.index, 0)), vec![]));
}

/// This slows the leader down when the follower's state machine is slow. All bytes are durable here, so only
/// the state machine limits what is acknowledged.
#[test]
fn a_follower_acknowledges_chunks_at_the_pace_of_its_state_machine() {
    let snapshot = snapshot_file(200, 30_000);
    let mut follower = Server::fresh("n2");
    follower.receives("n1", offer(2, snapshot.0, 0));
    let from = node("n1");
    let incarnation = Incarnation(1);
    let now = follower.now;
    let arrives = |message| Event::Received { from: from.clone(), incarnation, message };
    for nth in 0..20 {
        follower.replica.step(now, arrives(chunk(2, &snapshot, nth * CHUNK as u64)));
    }
    let mut written = 0;
    while written < 20 {
        for action in follower.replica.drain() {
            if let Action::Background { seq, op } = action {
                let outcome = op.carry_out(&mut follower.files);
                follower.replica.step(now, Event::BackgroundDone { seq, outcome });
                written += 1;
            }
        }
    }
    assert_eq!(follower.replica.deadline(), now, "it comes back to the rest of itself");
    let sent = 20 * CHUNK as u64;
    follower.replica.step(now, arrives(offer(2, snapshot.0, sent)));
    let text = follower.replica.drain().into_iter().find_map(|action| match action {
        Action::Send { message: Message::InstallReply(reply), .. } => Some(reply.received),
        _ => None,
    });
    let Some(SnapshotReceipt::UpTo(reported)) = text else { panic!("{text:?}") };
    assert!((3 << 20..5 << 20).contains(&reported), "{reported} of {sent} bytes");
    follower.drain();
    follower.sent.clear();
    follower.receives("n1", offer(2, snapshot.0, sent));
    let results = follower.takes(&node("n1"));
    let [Message::InstallReply(result)] = &results[..] else { panic!("{results:?}") };
    assert_eq!(result.received, SnapshotReceipt::UpTo(sent));
}

/// The file never gets the name of a complete snapshot.
#[test]
fn a_snapshot_that_ends_too_early_is_refused() {
    let snapshot = snapshot_file(40, 30_000);
    let mut leader = Server::leader("n1", &snapshot);
    let mut follower = Server::fresh("n2");
    let name = SnapshotFile::Whole(snapshot.0.index).file_name();
    leader.files.get_mut(&name).expect("its file").truncate(snapshot.1.len() - 10);
    connect(&mut leader, &mut follower);
    elect(&mut leader);
    while not_received(&follower).is_empty() {
        round(&mut leader, &mut follower, u64::MAX);
    }
    assert!(!follower.asked.iter().any(|op| matches!(op, BackgroundOp::Finish { .. })));
    let reported: Vec<_> = not_received(&follower).into_iter().map(crate::describe::notice).collect();
    let expected = "snapshot-00000000000000000041.part ends before its end mark";
    assert!(reported[0].contains(expected), "{reported:?}");
}

#[test]
fn a_follower_buffers_few_chunks() {
    let (_, file) = snapshot_file(40, 30_000);
    let mut machine = crate::parts::CompositeMachine::new(alloc::boxed::Box::new(Store::new()));
    let mut sessions = Sessions::new();
    let mut restoring = SnapshotRestorer::new("the snapshot".into());
    restoring.feed(file.into());
    while restoring.has_more() {
        let before = restoring.verified();
        assert!(restoring.work(&mut machine, &mut sessions).is_ok());
        let taken = restoring.verified() - before;
        assert!(taken < 200 << 10, "{taken} bytes");
    }
    assert!(restoring.is_whole());
}

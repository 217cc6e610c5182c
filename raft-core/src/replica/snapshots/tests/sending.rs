//! How a leader sends a snapshot: which follower gets which chunk, and when nothing is sent.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::assert_matches;
use core::time::Duration;

use super::servers::{LOG, Server, connect, elect, exchange, node, round, set, snapshot_file};
use crate::consensus::Timing;
use crate::disk::{BackgroundOp, SnapshotFile};
use crate::entry::Command;
use crate::kv::Store;
use crate::log::{Recovery, execute_log_read, recover};
use crate::message::{AppendReply, AppendResult, InstallReply, Message, Round, SnapshotReceipt};
use crate::replica::{CheckpointBase, Event, Notice, Task, Token};
use crate::types::{Applied, EntryId, LogIndex, NodeId, Term};

/// Delivers a follower's report of how much of a snapshot it has.
fn says(leader: &mut Server, peer: &str, snapshot: EntryId, received: SnapshotReceipt) {
    let term = leader.replica.consensus().term();
    let reply = InstallReply { term, round: Round(0), snapshot, received };
    leader.receives(peer, Message::InstallReply(reply));
}

/// Connects a follower that has an empty log and nothing of the snapshot.
fn begins(leader: &mut Server, peer: &str, snapshot: EntryId) {
    leader.happens(Event::Connected { peer: node(peer) });
    let term = leader.replica.consensus().term();
    let rejected = snapshot.index;
    let result = AppendResult::Conflict { rejected, hint_index: LogIndex(0), hint_term: Term(0) };
    let refusal = AppendReply { term, round: Round(0), result, applied: Applied::default() };
    leader.receives(peer, Message::AppendReply(refusal));
    says(leader, peer, snapshot, SnapshotReceipt::UpTo(0));
}

/// The chunks that were sent, each with its receiver and offset.
fn chunks(leader: &Server) -> Vec<(NodeId, u64)> {
    let chunk = |(to, message): &(NodeId, Message)| match message {
        Message::InstallSnapshot(install) => Some((to.clone(), install.chunk.as_ref()?.offset)),
        _ => None,
    };
    leader.sent.iter().filter_map(chunk).collect()
}

/// A leader whose disk is reading the first chunk for `n2`.
fn leader_that_reads(snapshot: &(EntryId, Vec<u8>)) -> Server {
    let mut leader = Server::leader("n1", snapshot);
    elect(&mut leader);
    leader.completes_background_io = false;
    begins(&mut leader, "n2", snapshot.0);
    assert_matches!(leader.asked.last(), Some(BackgroundOp::Read { offset: 0, .. }));
    leader
}

#[test]
fn followers_get_their_chunks_round_robin() {
    let snapshot = snapshot_file(40, 30_000);
    let mut leader = leader_that_reads(&snapshot);
    begins(&mut leader, "n3", snapshot.0);
    leader.completes_background_io_again();
    let sent = chunks(&leader);
    assert_eq!(sent.len(), 10, "all of it, to both");
    for (nth, (to, offset)) in (0..).zip(sent) {
        assert_eq!((to, offset), (node(["n2", "n3"][nth % 2]), (nth as u64 / 2) << 18));
    }
}

/// While the disk reads a chunk, the follower may come to need another one, or none.
#[test]
fn a_chunk_of_a_cancelled_transfer_is_not_sent() {
    let snapshot = snapshot_file(40, 30_000);
    let is_gone = || Event::Disconnected { peer: node("n2"), process_died: false };
    type Meanwhile<'a> = &'a dyn Fn(&mut Server);
    let cases: [(&str, Meanwhile<'_>); 4] = [
        ("another part is wanted", &|leader| says(leader, "n2", snapshot.0, SnapshotReceipt::From(100))),
        ("all is refused", &|leader| says(leader, "n2", snapshot.0, SnapshotReceipt::Refused)),
        ("the stream ends", &|leader| leader.happens(is_gone())),
        ("another stream begins", &|leader| {
            leader.happens(is_gone());
            leader.happens(Event::Connected { peer: node("n2") });
        }),
    ];
    for (case, meanwhile) in cases {
        let mut leader = leader_that_reads(&snapshot);
        meanwhile(&mut leader);
        leader.background_io_is_done();
        assert_eq!(chunks(&leader), [], "{case}");
    }
}

/// The leader has the whole state in memory. Nothing can be committed meanwhile: one of the others is
/// unavailable, and the other one waits for the snapshot.
#[test]
fn a_missing_or_corrupt_snapshot_is_taken_again() {
    let snapshot = snapshot_file(40, 30_000);
    let name = SnapshotFile::Whole(snapshot.0.index).file_name();
    for is_corrupt in [false, true] {
        let mut leader = Server::leader("n1", &snapshot);
        let mut follower = Server::fresh("n2");
        connect(&mut leader, &mut follower);
        elect(&mut leader);
        let file = leader.files.remove(&name).expect("it is there");
        if is_corrupt {
            let mut corrupt = file.clone();
            corrupt[600_000] ^= 1;
            leader.files.insert(name.clone(), corrupt);
        }
        let since = leader.now;
        while follower.replica.last_applied() < snapshot.0.index {
            round(&mut leader, &mut follower, u64::MAX);
            assert!(leader.now.since(since) < Timing::default().election_timeout_max * 30, "{is_corrupt}");
        }
        assert!(leader.notices.iter().any(|notice| matches!(notice, Notice::SnapshotNotSent { .. })));
        assert_eq!((leader.files.get(&name), follower.get(39)), (Some(&file), leader.get(39)));
    }
}

/// The follower's disk may be the reason, so the leader keeps a file that it finds intact.
#[test]
fn a_snapshot_that_a_follower_refuses_is_checked_and_sent_again_after_ten_election_timeouts() {
    let snapshot = snapshot_file(40, 30_000);
    let mut leader = Server::leader("n1", &snapshot);
    elect(&mut leader);
    begins(&mut leader, "n2", snapshot.0);
    let sent = chunks(&leader).len();
    for nth in 1..=2 {
        let asked = leader.asked.len();
        says(&mut leader, "n2", snapshot.0, SnapshotReceipt::Refused);
        let reads = leader.asked.len() - asked;
        assert_eq!(reads, if nth == 1 { sent } else { 0 }, "it reads the file once");
        let since = leader.now;
        while chunks(&leader).len() == nth * sent {
            leader.now = leader.now + Timing::default().election_timeout_max / 2;
            says(&mut leader, "n2", snapshot.0, SnapshotReceipt::UpTo(0));
        }
        assert_eq!(leader.now.since(since), Timing::default().election_timeout_max * 10);
    }
    assert!(!leader.asked.iter().any(|op| matches!(op, BackgroundOp::Create { .. })), "it takes no other");
}

/// A leader that has committed 100 small entries while `n3` was absent.
fn leader_with_log_cache(bytes: usize) -> Server {
    let mut leader = Server::fresh("n1");
    let mut other = Server::fresh("n2");
    leader.replica.limit_log_memory(bytes);
    connect(&mut leader, &mut other);
    elect(&mut leader);
    for key in 0..100 {
        let command = Command { session: None, data: set(key, 100) };
        let token = Token(key);
        let deadline = leader.now + Duration::from_secs(5);
        leader.happens(Event::Propose { token, deadline, command });
        exchange(&mut leader, &mut other, u64::MAX);
    }
    leader
}

/// A leader with a short log in memory and a long one on the disk, and a follower that has nothing of it.
fn leader_with_cold_entries() -> (Server, Server) {
    let leader = leader_with_log_cache(1000);
    let log = leader.replica.consensus().log();
    assert!(log.cold() > LogIndex(80) && log.base().index == LogIndex::ZERO, "{}", log.cold());
    (leader, Server::fresh("n3"))
}

#[test]
fn small_entries_stay_in_memory_until_every_follower_has_them() {
    // The entries fit only without their overhead.
    let (mut leader, mut follower) = (leader_with_log_cache(20_000), Server::fresh("n3"));
    assert_eq!(leader.replica.free_deadline(), None, "it does not poll while it waits for the follower");
    connect(&mut leader, &mut follower);
    exchange(&mut leader, &mut follower, u64::MAX);
    assert_eq!(follower.replica.applied_hash(), leader.replica.applied_hash());
    assert!(!leader.asked.iter().any(|op| matches!(op, BackgroundOp::Entries { .. })), "it read its disk");
    assert!(leader.replica.consensus().log().cold() > LogIndex(80));
}

#[test]
fn a_follower_gets_entries_that_the_leader_has_only_on_its_disk() {
    let (mut leader, mut follower) = leader_with_cold_entries();
    connect(&mut leader, &mut follower);
    exchange(&mut leader, &mut follower, u64::MAX);
    assert_eq!(follower.replica.applied_hash(), leader.replica.applied_hash());
    assert_eq!((follower.get(7), follower.written()), (leader.get(7), 0));
    assert!(leader.asked.iter().any(|op| matches!(op, BackgroundOp::Entries { .. })));
    assert!(leader.replica.consensus().log().must_recall(LogIndex(7)), "they are not kept");
}

#[test]
fn a_follower_gets_a_snapshot_if_the_leader_cannot_read_its_log() {
    let (mut leader, mut follower) = leader_with_cold_entries();
    leader.files.remove("log-00000000000000000002").expect("the log has several segments");
    connect(&mut leader, &mut follower);
    exchange(&mut leader, &mut follower, u64::MAX);
    assert_eq!(follower.replica.applied_hash(), leader.replica.applied_hash());
    assert_eq!(follower.get(7), leader.get(7));
    assert!(follower.written() > 0);
}

/// The read begins before the log of the replay, although the follower needs only later entries by then.
#[test]
fn a_replay_skips_a_file_with_a_read_of_compacted_entries() {
    let (mut leader, _) = leader_with_cold_entries();
    let acknowledge = |leader: &mut Server, from: &str, match_index: LogIndex| {
        let (term, result) = (leader.replica.consensus().term(), AppendResult::Matched { match_index });
        let reply = AppendReply { term, round: Round(0), result, applied: Default::default() };
        leader.receives(from, Message::AppendReply(reply));
    };
    let [older, latest] = [100, 200].map(|first| {
        let deadline = leader.now + Duration::from_secs(5);
        leader.happens(Event::Administer { token: Token(first), deadline, task: Task::Snapshot });
        for key in first + 1..first + 20 {
            let command = Command { session: None, data: set(key, 20) };
            leader.happens(Event::Propose { token: Token(key), deadline, command });
        }
        let last = leader.replica.consensus().log().last_index();
        acknowledge(&mut leader, "n2", last);
        leader.replica.consensus().latest_snapshot().unwrap()
    });
    leader.completes_background_io = false;
    acknowledge(&mut leader, "n3", LogIndex(latest.index.0 - 2));
    leader.happens(Event::Connected { peer: node("n3") });
    acknowledge(&mut leader, "n3", latest.index);
    assert!(
        leader.replica.pending_readback().is_some_and(|first| first > older.index && first < latest.index)
    );
    leader.record();
    let outcome = execute_log_read(&leader.files, leader.asked.last().unwrap()).unwrap();
    leader.happens(Event::BackgroundDone { seq: leader.replica.background_io.last, outcome });
    leader.record();

    let Ok(Recovery::Found(mut found)) = recover(&leader.files, &leader.id, LOG) else { panic!("no log") };
    found.entries.retain(|entry| entry.index > latest.index);
    let snapshot = Some(leader.files[&SnapshotFile::Whole(latest.index).file_name()].clone().into());
    let base = Some(CheckpointBase { base: latest, entries: found.entries, snapshot });
    let recording = leader.recording.unwrap().1.concat();
    let replayed =
        crate::recording::replay(&recording, base, "1", &mut || Box::new(Store::new()), &mut |_, _| {});
    assert_eq!(replayed.map(|summary| summary.passed_over), Ok(1));
}

//! Tests of a server that is still reading its own snapshot or log after a start.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicUsize, Ordering};
use core::time::Duration;

use bytes::Bytes;

use super::servers::{Server, connect, disk, elect, node, round, set, snapshot_file};
use crate::consensus::Configuration;
use crate::disk::{BackgroundOp, BackgroundSeq, SnapshotFile};
use crate::entry::{Command, Entry, Payload};
use crate::kv::{Key, Query, Store};
use crate::log::Record;
use crate::message::{AppendEntries, Message, Round};
use crate::replica::{Consistency, Event, Reply, Role, Token};
use crate::state_machine::{Committed, PiecesWanted, RestoreError, StateMachine};
use crate::types::{EntryId, LogIndex, Term};

/// A server with a snapshot that it has not begun to read, and with these records in the log after it.
fn reading(name: &str, (snapshot, file): (EntryId, Vec<u8>), log: &[Record]) -> Server {
    let id = node(name);
    let EntryId { index, term } = snapshot;
    let records: Vec<Record> = [Record::Snapshot { index, term }].iter().chain(log).cloned().collect();
    let mut files = disk(&id, &records);
    files.insert(SnapshotFile::Whole(index).file_name(), file);
    let mut server = Server { completes_background_io: false, ..Server::start(&id, files) };
    server.drain();
    server
}

fn reads_on(server: &mut Server) {
    server.completes_background_io = true;
    let outcome = server.asked.last().expect("a read").carry_out(&mut server.files);
    server.happens(Event::BackgroundDone { seq: BackgroundSeq(1), outcome });
}

/// The server could not lead without its state. So it starts an election neither after a timeout nor at its
/// leader's request, even if the log after the snapshot names the voters.
#[test]
fn a_server_does_not_campaign_before_it_has_restored_its_state() {
    let (snapshot, file) = snapshot_file(40, 900);
    let members = Box::new(Configuration::new(["n1", "n2", "n3"].map(node)));
    let index = snapshot.index.next();
    let term = snapshot.term;
    let configuration = Record::Entry(Entry { index, term, payload: Payload::Configuration(members) });
    for log in [vec![], vec![configuration]] {
        let mut server = reading("n1", (snapshot, file.clone()), &log);
        let role = |server: &Server| server.replica.consensus().role();
        assert_eq!(server.replica.consensus().knows_configuration(), !log.is_empty());
        let prev_log_index = LogIndex(snapshot.index.0 + log.len() as u64);
        let prev_log_term = term;
        let heard = AppendEntries {
            term: Term(2),
            prev_log_index,
            prev_log_term,
            entries: vec![],
            leader_commit: snapshot.index,
            round: Round(1),
        };
        server.receives("n2", Message::AppendEntries(heard));
        server.receives("n2", Message::TimeoutNow { term: Term(2) });
        assert_eq!(role(&server), Role::Follower, "its leader wants it to");
        for _ in 0..3 {
            server.now = server.now + Duration::from_millis(400);
            server.happens(Event::Tick);
            assert_eq!(role(&server), Role::Follower, "no leader is heard");
        }
        reads_on(&mut server);
        assert!(server.replica.consensus().knows_configuration());
        server.now = server.now + Duration::from_millis(400);
        server.happens(Event::Tick);
        assert_eq!(role(&server), Role::PreCandidate);
    }
}

#[test]
fn a_server_that_restores_its_snapshot_evicts_committed_entries_and_applies_them_afterwards() {
    let (snapshot, file) = snapshot_file(40, 900);
    let mut server = reading("n1", (snapshot, file), &[]);
    server.replica.limit_log_memory(0);
    let entry = |key: u64| Entry {
        index: LogIndex(key + 2),
        term: Term(2),
        payload: Payload::Command(Command { session: None, data: set(key, 900) }),
    };
    let append = |prev: EntryId, entries: Vec<Entry>, commit: u64| {
        Message::AppendEntries(AppendEntries {
            term: Term(2),
            prev_log_index: prev.index,
            prev_log_term: prev.term,
            entries,
            leader_commit: LogIndex(commit),
            round: Round(1),
        })
    };
    server.receives("n2", append(snapshot, (40..60).map(entry).collect(), 55));
    assert_eq!(server.replica.last_applied(), LogIndex::ZERO);
    assert_eq!(server.replica.consensus().log().cold(), LogIndex(55), "only uncommitted entries remain");
    reads_on(&mut server);
    server.receives("n2", append(EntryId { index: LogIndex(61), term: Term(2) }, vec![], 61));
    assert_eq!(server.replica.last_applied(), LogIndex(61));
    assert!((40..60).all(|key| server.get(key) != server.get(60)), "each key exists");
}

/// Takes as many pieces as it is allowed, and then says what it wants instead.
struct ThrottlingMachine {
    allowed: Arc<AtomicUsize>,
    then: PiecesWanted,
}

impl StateMachine for ThrottlingMachine {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        vec![Bytes::new(); batch.len()]
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn restore_piece(&mut self, _: &Bytes) -> Result<(), RestoreError> {
        assert!(self.allowed.fetch_sub(1, Ordering::Relaxed) > 0, "it did not want this piece");
        Ok(())
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        Ok(())
    }

    fn pieces_wanted(&self) -> PiecesWanted {
        if self.allowed.load(Ordering::Relaxed) > 0 { PiecesWanted::Next } else { self.then }
    }
}

/// Starts a server from a snapshot that takes three reads, with a state machine that wants one piece.
fn choosy(then: PiecesWanted) -> (Server, EntryId, Arc<AtomicUsize>) {
    let id = node("n1");
    let (snapshot, file) = snapshot_file(60, 10_000);
    let mut files = disk(&id, &[Record::Snapshot { index: snapshot.index, term: snapshot.term }]);
    files.insert(SnapshotFile::Whole(snapshot.index).file_name(), file);
    let allowed = Arc::new(AtomicUsize::new(1));
    let mut server =
        Server::start_with(&id, files, Box::new(ThrottlingMachine { allowed: allowed.clone(), then }));
    server.drain();
    (server, snapshot, allowed)
}

fn reads(server: &Server) -> usize {
    server.asked.iter().filter(|op| matches!(op, BackgroundOp::Read { .. })).count()
}

#[test]
fn a_server_reads_no_further_once_its_state_machine_has_the_state() {
    let (server, snapshot, _) = choosy(PiecesWanted::None);
    assert_eq!((server.replica.last_applied(), reads(&server)), (snapshot.index, 1));
}

#[test]
fn a_server_waits_for_a_state_machine_that_is_behind() {
    let (mut server, snapshot, allowed) = choosy(PiecesWanted::Later);
    assert_eq!((server.replica.last_applied(), reads(&server)), (LogIndex::ZERO, 1));
    assert!(server.replica.deadline() > server.now, "it does not spin");
    allowed.store(usize::MAX, Ordering::Relaxed);
    server.drain();
    assert_eq!((server.replica.last_applied(), reads(&server)), (snapshot.index, 3));
}

/// A server without a snapshot that has yet to read its committed commands, which set the keys 1 to 40.
fn replaying(name: &str) -> Server {
    let entry = |index| {
        let payload = Payload::Command(Command { session: None, data: set(index, 500) });
        Record::Entry(Entry { index: LogIndex(index), term: Term(1), payload })
    };
    let log: Vec<Record> = (1..=40).map(entry).chain([Record::CommitHint(LogIndex(40))]).collect();
    let server = Server::start_loading(&node(name), disk(&node(name), &log), Box::new(Store::new()), 1000);
    let mut server = Server { completes_background_io: false, ..server };
    server.drain();
    assert!(server.replica.is_starting());
    server
}

fn finish_replay(server: &mut Server) {
    server.completes_background_io = true;
    let outcome = crate::log::execute_log_read(&server.files, &server.asked[0]).expect("a read of entries");
    server.happens(Event::BackgroundDone { seq: BackgroundSeq(1), outcome });
    while server.replica.can_apply() {
        server.drain();
    }
    assert!(!server.replica.is_starting());
}

#[test]
fn a_server_neither_serves_nor_campaigns_before_its_stored_commit_index() {
    let mut server = replaying("n1");
    let query = Query::Get { key: Key::new("k40").unwrap() }.encode();
    let deadline = server.now + Duration::from_secs(9);
    server.happens(Event::Query { token: Token(1), deadline, consistency: Consistency::Stale, query });
    server.now = server.now + Duration::from_secs(1);
    server.happens(Event::Tick);
    assert_eq!((server.replica.consensus().role(), server.answers.len()), (Role::Follower, 0));
    finish_replay(&mut server);
    assert_eq!(server.answers, [(Token(1), Reply::Found(server.get(40)))]);
    elect(&mut server);
}

#[test]
fn a_start_that_hangs_does_not_prevent_an_election() {
    let mut server = replaying("n1");
    server.happens(Event::MachineHangs);
    elect(&mut server);
}

#[test]
fn a_stopping_leader_hands_over_to_a_server_that_has_started() {
    for (current, starting) in [("n2", "n3"), ("n3", "n2")] {
        let [mut leader, mut current, mut starting] = ["n1", current, starting].map(replaying);
        finish_replay(&mut leader);
        finish_replay(&mut current);
        elect(&mut leader);
        for follower in [&mut current, &mut starting] {
            connect(&mut leader, follower);
            (0..3).for_each(|_| round(&mut leader, follower, u64::MAX));
        }
        leader.happens(Event::Stop { deadline: leader.now + Duration::from_secs(2) });
        assert_eq!(leader.replica.consensus().transfer_target(), Some(&current.id));
        // Without an alternative, the request must not arrive while the server would ignore it.
        leader.happens(Event::Disconnected { peer: current.id.clone(), process_died: true });
        round(&mut leader, &mut starting, u64::MAX);
        finish_replay(&mut starting);
        (0..2).for_each(|_| round(&mut leader, &mut starting, u64::MAX));
        assert_eq!(starting.replica.consensus().role(), Role::Candidate);
    }
}

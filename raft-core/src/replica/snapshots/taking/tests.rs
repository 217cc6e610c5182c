//! Snapshots of a server that is the only member: taking them, failing to, and restarting from them.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;
use core::assert_matches;
use core::time::Duration;

use bytes::Bytes;

use super::SnapshotEvery;
use crate::consensus::{Configuration, Timing};
use crate::disk::{
    BackgroundError, BackgroundErrorKind, BackgroundOp, BackgroundSeq, FileName, SnapshotFile,
};
use crate::entry::{ClientId, Command, Payload, Sequence, SessionStep};
use crate::hash;
use crate::kv::{self, Query, QueryAnswer, Store};
use crate::log::{Identity, LogOptions, Recovery, create, recover};
use crate::replica::{
    Action, Event, Notice, Options, Outcome, RecoveredState, Replica, Reply, Role, Task, TaskRefused,
    TaskResult, Token,
};
use crate::snapshot::Reader;
use crate::state_machine::{Committed, StateMachine};
use crate::types::{Incarnation, LogIndex, NodeId, Time};

mod replacing;
mod retention;
mod scheduling;
mod shrinking;
mod write_limits;

const LOG: LogOptions = LogOptions { segment_size: 4096 };

const EVERY: SnapshotEvery = SnapshotEvery { bytes: 10_000, entries: 1000 };

/// A server with its disk.
struct Server {
    files: BTreeMap<FileName, Vec<u8>>,
    replica: Replica,
    now: Time,
    /// Background operations that wait because the disk is held up.
    background_io: VecDeque<(BackgroundSeq, BackgroundOp)>,
    is_held_up: bool,
    /// The results of the next background operations: an error, or `None` for success.
    failures: VecDeque<Option<BackgroundErrorKind>>,
    notices: Vec<Notice>,
    replies: Vec<Reply>,
    /// The number of snapshots that were requested.
    asked: u64,
}

fn name() -> NodeId {
    NodeId::new("n1").unwrap()
}

impl Server {
    fn new(every: SnapshotEvery) -> Server {
        Server::fresh(every, Box::new(Store::new()))
    }

    /// A server whose state machine takes no snapshots.
    fn mute() -> Server {
        Server::fresh(EVERY, Box::new(NoSnapshotMachine))
    }

    fn fresh(every: SnapshotEvery, machine: Box<dyn StateMachine>) -> Server {
        let identity = Identity::new(name(), Incarnation(1));
        let (writer, ops) = create(&identity, LOG);
        let mut files = BTreeMap::new();
        ops.iter().for_each(|op| op.carry_out(&mut files));
        Server::start(files, RecoveredState::fresh(identity, writer), every, machine)
    }

    fn start(
        files: BTreeMap<FileName, Vec<u8>>,
        stored: RecoveredState,
        snapshot_every: SnapshotEvery,
        machine: Box<dyn StateMachine>,
    ) -> Server {
        let options = Options {
            level: crate::types::Level::FIRST,
            configuration: Configuration::new([name()]),
            timing: Timing::default(),
            seed: 1,
            snapshot_every,
            now: Time::ZERO,
        };
        Server::run(files, Replica::new(stored, machine, options))
    }

    fn run(files: BTreeMap<FileName, Vec<u8>>, replica: Replica) -> Server {
        let mut server = Server {
            files,
            replica,
            now: Time::ZERO,
            background_io: VecDeque::new(),
            is_held_up: false,
            failures: VecDeque::new(),
            notices: vec![],
            replies: vec![],
            asked: 0,
        };
        // As the only member, it leads soon after it has restored its state.
        while server.replica.consensus().role() != Role::Leader {
            server.now = server.now + Duration::from_millis(100);
            assert!(server.now < Time::ZERO + Duration::from_secs(9), "it does not lead");
            server.happens(Event::Tick);
        }
        server
    }

    /// Kills the process and starts another from the same disk.
    fn restart(self) -> Server {
        let recovery = recover(&self.files, &name(), LOG).unwrap();
        let Recovery::Found(found) = recovery else { panic!("an empty directory") };
        let mut files = self.files;
        found.repairs.iter().for_each(|op| op.carry_out(&mut files));
        Server::start(files, (*found).into(), EVERY, Box::new(Store::new()))
    }

    /// Feeds in an event and executes all actions, until the replica only waits for time to pass.
    fn happens(&mut self, event: Event) {
        self.replica.step(self.now, event);
        loop {
            let mut events = vec![];
            for action in self.replica.drain() {
                match action {
                    Action::Disk(batch) => {
                        batch.ops.iter().for_each(|op| op.carry_out(&mut self.files));
                        events.extend(batch.sync.then_some(Event::Persisted(batch.seq)));
                    }
                    Action::Background { seq, op } => self.background_io.push_back((seq, op)),
                    Action::Notice(notice) => self.notices.push(notice),
                    Action::Answer { reply, .. } => self.replies.push(reply),
                    _ => {}
                }
            }
            if !self.is_held_up {
                while let Some((seq, op)) = self.background_io.pop_front() {
                    events.push(self.background_io_done(seq, &op));
                }
            }
            if events.is_empty() && self.replica.deadline() > self.now {
                return;
            }
            events.push(Event::Tick);
            events.into_iter().for_each(|event| self.replica.step(self.now, event));
        }
    }

    fn background_io_done(&mut self, seq: BackgroundSeq, op: &BackgroundOp) -> Event {
        let outcome = match self.failures.pop_front().flatten() {
            Some(kind) => Err(BackgroundError { kind, reason: "as the test wants".to_string() }),
            None => op.carry_out(&mut self.files),
        };
        Event::BackgroundDone { seq, outcome }
    }

    fn propose(&mut self, session: Option<Box<SessionStep>>, command: &kv::Command) {
        let token = Token(1);
        let deadline = self.now + Duration::from_secs(9);
        let command = Command { session, data: command.encode() };
        self.happens(Event::Propose { token, deadline, command });
    }

    /// Writes `values` values of 100 bytes each to 300 keys.
    fn write(&mut self, values: u64) {
        for n in 0..values {
            let key = kv::Key::new(&format!("{}", n * 7 % 300)).unwrap();
            let value = kv::Value::Bytes(Bytes::from(vec![n as u8; 100]));
            self.propose(None, &kv::Command::Set { key, value });
        }
    }

    /// The number of keys, and a hash of everything in the store.
    fn content(&self) -> (u64, u64) {
        let list = Query::List { prefix: String::new(), after: None, limit: u32::MAX, values: true };
        let result = self.replica.query_machine(&list.encode());
        let QueryAnswer::Page(page) = QueryAnswer::decode(&result) else { panic!("not a page") };
        (page.keys, hash::of_bytes(&result))
    }

    fn first_index(&self) -> u64 {
        self.replica.consensus().log().first_index().0
    }

    fn taken(&self) -> Vec<u64> {
        let taken = self.notices.iter().filter_map(|notice| match notice {
            Notice::SnapshotTaken { index, .. } => Some(index.0),
            _ => None,
        });
        taken.collect()
    }

    fn snapshot_files(&self) -> Vec<FileName> {
        self.files.keys().filter(|name| name.starts_with("snapshot-")).cloned().collect()
    }

    /// The last applied index, the state hash, and the content of the store.
    fn state(&self) -> (u64, String, (u64, u64)) {
        let applied = self.replica.last_applied();
        let hash = self.replica.applied_hash();
        (applied.0, hash.to_string(), self.content())
    }
}

/// Snapshots keep the log short, and a restart restores the whole state from what is left.
#[test]
fn a_restart_restores_the_snapshot_and_the_log_after_it() {
    let mut server = Server::new(EVERY);
    server.write(1000);
    let taken = server.taken();
    assert!(taken.len() > 4, "{taken:?}");
    let progress = server.replica.snapshots();
    assert_eq!((progress.index.0, progress.taken), (*taken.last().unwrap(), taken.len() as u64));
    assert_eq!((progress.taking, progress.problem), (None, None));
    let kept = &taken[taken.len() - 2..];
    assert_eq!(server.first_index(), kept[0] + 1);
    let (reported_at, _) = server.replica.consensus().configuration_at(LogIndex::ZERO);
    assert_eq!(reported_at, LogIndex(1), "nothing is kept of what was before that");
    let names = kept.iter().map(|index| SnapshotFile::Whole(LogIndex(*index)).file_name());
    assert_eq!(server.snapshot_files(), names.collect::<Vec<_>>());
    assert_eq!(server.files.get(&server.snapshot_files()[1]).unwrap().len() as u64, progress.bytes);
    let segments = server.files.keys().filter(|name| name.starts_with("log-")).count();
    assert!(segments * 4096 < 8 * 10_000, "{segments} segments");

    let (applied, _, content) = server.state();
    let mut again = server.restart();
    assert_eq!(again.content(), content);
    assert_eq!(again.replica.last_applied().0, applied + 1, "a new term has its first entry");
    again.write(200);
    let state = again.state();
    assert_eq!(again.restart().content(), state.2);
}

/// A server that started from a snapshot gets the same state hash as one that applied the whole log.
#[test]
fn the_state_hash_continues_from_a_snapshot() {
    let mut server = Server::new(EVERY);
    server.write(300);
    let disk = server.files.clone();
    let snapshot = server.snapshot_files().pop().unwrap();
    let mut reader = Reader::new(snapshot.clone());
    reader.feed(Bytes::from(disk[&snapshot].clone()));
    let header = reader.finish().unwrap();
    let ours = server.replica.snapshots().index;
    assert_eq!((header.index, header.configuration_index), (ours, LogIndex(1)));
    let mut plain = Server::new(SnapshotEvery { bytes: u64::MAX, entries: u64::MAX });
    let mut marks = server.taken();
    for n in 0..300 {
        if marks.first() == Some(&(plain.replica.last_applied().0 + 1)) {
            marks.remove(0);
            plain.replica.consensus.append_own(Payload::Snapshot);
            plain.happens(Event::Tick);
        }
        let key = kv::Key::new(&format!("{}", n * 7 % 300)).unwrap();
        let value = kv::Value::Bytes(Bytes::from(vec![n as u8; 100]));
        plain.propose(None, &kv::Command::Set { key, value });
    }
    assert_eq!(plain.state(), server.state());
    let restarted = server.restart();
    assert_eq!(restarted.content(), plain.content());
}

#[test]
fn sessions_outlive_the_log() {
    let mut server = Server::new(EVERY);
    let client = ClientId::new(b"order 17").unwrap();
    let step = Some(Box::new(SessionStep { client, sequence: Sequence::Only }));
    let delete = kv::Command::Delete { key: kv::Key::new("gone").unwrap() };
    server.propose(step.clone(), &delete);
    let Some(Reply::Done(first)) = server.replies.last().cloned() else { panic!("no answer") };
    server.write(1000);
    assert!(server.first_index() > first.index.0);
    let mut again = server.restart();
    again.propose(step, &delete);
    let Some(Reply::Done(Outcome { index, result })) = again.replies.last() else { panic!("no answer") };
    assert_eq!((index, result), (&first.index, &first.result), "executed once");
}

/// Writes are answered while the disk holds up the snapshot. The snapshot still has the state at its mark.
#[test]
fn writes_continue_while_a_snapshot_is_taken() {
    let mut server = Server::new(EVERY);
    server.is_held_up = true;
    server.write(400);
    assert_eq!(server.replies.len(), 400);
    let at = server.replica.snapshots().taking.expect("one is being taken");
    assert!(server.taken().is_empty(), "and no other is begun");
    let marks = |server: &Server| {
        let log = server.replica.consensus().log();
        log.range(LogIndex(1)..=log.last_index()).filter(|entry| entry.payload == Payload::Snapshot).count()
    };
    assert_eq!(marks(&server), 1);
    assert_eq!(server.replica.snapshots().missed, LogIndex::ZERO);
    server.is_held_up = false;
    server.happens(Event::Tick);
    assert_eq!(server.taken()[0], at.0);
    let state = server.state();
    assert_eq!(server.restart().content(), state.2);
}

/// Whichever operation fails, the server removes the file, keeps the log, and takes a snapshot at the next
/// mark.
#[test]
fn a_snapshot_that_cannot_be_written_is_abandoned() {
    for failing in 0..3 {
        let mut server = Server::new(EVERY);
        server.failures =
            vec![None; failing].into_iter().chain([Some(BackgroundErrorKind::NoRoom)]).collect();
        while server.replica.snapshots().problem.is_none() {
            server.write(1);
        }
        let index = server.replica.consensus().log().last_index();
        assert_matches!(server.notices.last(), Some(Notice::SnapshotNotTaken { reason, .. })
            if reason == "as the test wants");
        assert_eq!((server.snapshot_files(), server.first_index()), (vec![], 1), "operation {failing}");
        assert_eq!(server.replica.failed(), None);
        assert!(server.replica.snapshots().missed > LogIndex::ZERO);
        server.write(300);
        assert!(server.taken()[0] > index.0);
        assert_eq!(server.replica.snapshots().problem, None);
        let state = server.state();
        assert_eq!(server.restart().content(), state.2);
    }
}

/// A crash during the write leaves an incomplete file, which the next start removes.
#[test]
fn a_partial_snapshot_is_ignored() {
    let mut server = Server::new(EVERY);
    server.is_held_up = true;
    server.write(200);
    let (seq, op) = server.background_io.pop_front().unwrap();
    let done = server.background_io_done(seq, &op);
    server.happens(done);
    assert_eq!(server.snapshot_files().len(), 1);
    let content = server.content();
    let mark = server.replica.snapshots().taking.unwrap();
    let mut again = server.restart();
    assert_eq!(again.content(), content);
    assert_eq!(again.taken()[0], mark.0, "the mark is still there, and was applied again");
    assert_eq!(again.snapshot_files()[0], SnapshotFile::Whole(mark).file_name());
    again.write(300);
    let state = again.state();
    assert_eq!(again.restart().content(), state.2);
}

/// A state machine that gives empty answers and takes no snapshots.
struct NoSnapshotMachine;

impl StateMachine for NoSnapshotMachine {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        vec![Bytes::new(); batch.len()]
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }
}

#[test]
fn a_machine_without_snapshots_keeps_its_log() {
    let mut server = Server::mute();
    server.write(1000);
    assert_eq!((server.taken(), server.first_index()), (vec![], 1));
    let last = server.replica.consensus().log().last_index();
    assert_eq!(last, LogIndex(1001), "and no mark is put into it");
}

/// A state machine without content. It needs three calls to find out that there is no piece.
struct SlowMachine(u32);

impl StateMachine for SlowMachine {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        vec![Bytes::new(); batch.len()]
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn takes_snapshots(&self) -> bool {
        true
    }

    fn freeze(&mut self) {
        self.0 = 3;
    }

    fn next_piece(&mut self) -> Option<Bytes> {
        self.0 = self.0.checked_sub(1)?;
        Some(Bytes::new())
    }
}

/// The search continues in the next turn, even if no other event happens.
#[test]
fn a_slow_piece_is_polled_until_it_is_ready() {
    let mut server = Server::fresh(EVERY, Box::new(SlowMachine(0)));
    server.request_snapshot();
    assert_eq!(server.taken(), [2]);
}

/// Snapshots write at most as many bytes as the log, however large the state is.
#[test]
fn a_large_state_is_not_written_more_often_than_it_changes() {
    let mut server = Server::new(SnapshotEvery { bytes: 1, entries: 1 });
    let mut noise = 1_u64;
    for n in 0..600_u64 {
        let value: Vec<u8> = (0..100)
            .map(|_| {
                noise = noise.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (noise >> 56) as u8
            })
            .collect();
        let key = kv::Key::new(&format!("{n}")).unwrap();
        server.propose(None, &kv::Command::Set { key, value: kv::Value::Bytes(value.into()) });
    }
    let bytes = server.notices.iter().map(|notice| match notice {
        Notice::SnapshotTaken { bytes, .. } => *bytes,
        _ => 0,
    });
    let written = bytes.sum::<u64>();
    let log = 600 * 150;
    assert!(server.taken().len() > 3 && written < 2 * log, "{written} bytes for {log} of log");
}

impl Server {
    fn request_snapshot(&mut self) {
        self.ask_for_snapshot_within(Duration::from_secs(9));
    }

    fn ask_for_snapshot_within(&mut self, time: Duration) {
        self.asked += 1;
        let token = Token(100 + self.asked);
        let deadline = self.now + time;
        self.happens(Event::Administer { token, deadline, task: Task::Snapshot });
    }

    fn last_index(&self) -> LogIndex {
        self.replica.consensus().log().last_index()
    }
}

#[test]
fn a_requested_snapshot_is_taken_at_once() {
    let mut server = Server::new(EVERY);
    server.write(10);
    server.request_snapshot();
    let index = server.last_index();
    let file = &server.files[&SnapshotFile::Whole(index).file_name()];
    let bytes = file.len() as u64;
    let took = Duration::ZERO;
    let done = TaskResult::SnapshotTaken { index, bytes, took };
    assert_eq!(server.replies.last(), Some(&Reply::Administered(done)));
    assert_eq!(server.replica.snapshots().index, index);
    let state = server.state();
    assert_eq!(server.restart().content(), state.2);
}

/// Writes that were acknowledged while a snapshot was being taken are only in the next one.
#[test]
fn a_snapshot_in_progress_does_not_satisfy_a_later_request() {
    let mut server = Server::new(EVERY);
    server.is_held_up = true;
    server.request_snapshot();
    let first = server.last_index();
    server.write(10);
    let acknowledged = server.last_index();
    server.request_snapshot();
    server.now = server.now + Duration::from_millis(70);
    server.happens(Event::Tick);
    assert_eq!(server.replies.len(), 10, "neither is answered");
    assert_eq!(server.last_index(), acknowledged, "and the second has no mark");
    server.is_held_up = false;
    server.happens(Event::Tick);
    let reported = server.replies[10..].iter().map(|reply| match reply {
        Reply::Administered(TaskResult::SnapshotTaken { index, took, .. }) => (*index, took.as_millis()),
        other => panic!("{other:?}"),
    });
    assert_eq!(reported.collect::<Vec<_>>(), [(first, 70), (acknowledged.next(), 0)]);
}

/// The second request has expired. The first still gets its response.
#[test]
fn a_snapshot_whose_request_expired_is_not_taken() {
    let mut server = Server::new(EVERY);
    server.is_held_up = true;
    server.request_snapshot();
    let mark = server.last_index();
    server.write(1);
    server.ask_for_snapshot_within(Duration::from_millis(10));
    server.now = server.now + Duration::from_millis(20);
    server.happens(Event::Tick);
    assert_eq!(server.replies.len(), 2, "the write is done, and one waits no longer");
    server.is_held_up = false;
    server.happens(Event::Tick);
    let last = server.replies.last();
    assert_matches!(last, Some(Reply::Administered(TaskResult::SnapshotTaken { index, .. }))
        if *index == mark);
    assert_eq!(server.taken(), [mark.0]);
}

/// The file is complete before the record in the log is durable. A restart at that moment would not find the
/// snapshot.
#[test]
fn a_snapshot_request_completes_once_the_log_records_it() {
    let mut server = Server::new(EVERY);
    server.is_held_up = true;
    server.request_snapshot();
    loop {
        let (seq, op) = server.background_io.pop_front().expect("it is being taken");
        let done = server.background_io_done(seq, &op);
        if matches!(op, BackgroundOp::Finish { .. }) {
            server.replica.step(server.now, done);
            break;
        }
        server.happens(done);
    }
    let mut batches = vec![];
    for action in server.replica.drain() {
        match action {
            Action::Disk(batch) => batches.push(batch),
            Action::Answer { .. } => panic!("it is answered"),
            _ => {}
        }
    }
    let [batch] = &batches[..] else { panic!("{batches:?}") };
    server.happens(Event::Persisted(batch.seq));
    assert_matches!(server.replies[..], [Reply::Administered(_)], "{:?}", server.replies);
}

#[test]
fn a_snapshot_request_reports_a_write_error() {
    let mut server = Server::new(EVERY);
    server.failures = [None, Some(BackgroundErrorKind::NoRoom)].into();
    server.request_snapshot();
    let reason = TaskRefused::SnapshotFailed { reason: "as the test wants".to_string() };
    assert_eq!(server.replies, [Reply::Declined(reason)]);
    server.request_snapshot();
    assert_matches!(server.replies[1], Reply::Administered(_), "it may be asked for again");
}

#[test]
fn a_machine_without_snapshots_declines_to_take_one() {
    let mut server = Server::mute();
    server.request_snapshot();
    assert_eq!(server.replies, [Reply::Declined(TaskRefused::NoSnapshots)]);
    assert_eq!(server.last_index(), LogIndex(1));
}

/// The server takes the snapshot as soon as there is space, without waiting for the log to grow.
#[test]
fn a_snapshot_is_retried_once_the_disk_has_space() {
    let mut server = Server::new(EVERY);
    server.failures = [None, Some(BackgroundErrorKind::NoRoom)].into();
    server.replica.fill_disk();
    server.happens(Event::Tick);
    assert_eq!(server.replica.snapshots().problem.as_deref(), Some("as the test wants"));
    server.happens(Event::DiskHasSpace);
    assert_eq!((server.taken().len(), server.replica.snapshots().problem), (1, None));
    server.replica.fill_disk();
    server.happens(Event::Tick);
    let taken = server.taken().len();
    server.happens(Event::DiskHasSpace);
    assert_eq!(server.taken().len(), taken, "one that succeeded is not taken again");
}

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_core::consensus::{Configuration, Timing};
use raft_core::entry::{Command, Entry};
use raft_core::kv::{self, Key, Store, Value};
use raft_core::log::{Identity, LogOptions, create};
use raft_core::parts::{Address, CompositeMachine, Object};
use raft_core::recording::{Summary, replay};
use raft_core::replica::{
    Action, CheckpointBase, Event, Options, RecoveredState, Replica, SnapshotEvery, Token,
};
use raft_core::state_machine::{Committed, StateMachine};
use raft_core::types::{Incarnation, Level, LogIndex, NodeId, Time};

use super::buffer::{EventBatch, EventBuffer, PieceBytes, PieceStart};
use super::ring::{MAX_PIECES, Piece, PieceRing, RecordingSelector, read_pieces};
use super::{CHECKPOINT_RETRY_DELAY, Recorder, RecordingStore};

fn start(base: u64) -> PieceStart {
    PieceStart {
        base: LogIndex(base),
        snapshot: LogIndex::ZERO,
        safe_snapshot: LogIndex::ZERO,
        after_gap: false,
    }
}

fn part(start: Option<PieceStart>, bytes: &[u8]) -> PieceBytes<'_> {
    PieceBytes { start, bytes }
}

fn content(piece: Piece) -> (u64, Vec<u8>) {
    let Piece { base, mut content, .. } = piece;
    let mut bytes = Vec::new();
    while let Some(some) = content.next(if bytes.len() < 100 { 3 } else { 1 << 20 }).unwrap() {
        bytes.extend(some);
    }
    (base.0, bytes)
}

fn contents(ring: &PieceRing) -> Vec<(u64, Vec<u8>)> {
    ring.pieces().unwrap().into_iter().map(content).collect()
}

fn on_disk(directory: &Path, which: RecordingSelector) -> String {
    String::from_utf8(read_pieces(directory, which).unwrap()).unwrap()
}

#[test]
fn a_batch_knows_where_pieces_start() {
    let buffer = EventBuffer::default();
    let mut batch = EventBatch::default();
    assert!(batch.parts().next().is_none());
    assert!(buffer.append(b"end of one"));
    buffer.start(start(7), b"begin");
    assert!(buffer.append(b" and go on"));
    buffer.start(start(9), b"another");
    buffer.take(&mut batch);
    let parts: Vec<PieceBytes<'_>> = batch.parts().collect();
    let expected = [
        part(None, b"end of one"),
        part(Some(start(7)), b"begin and go on"),
        part(Some(start(9)), b"another"),
    ];
    assert_eq!(parts, expected);
    batch.clear();
    buffer.take(&mut batch);
    assert!(batch.is_empty());
}

#[test]
fn the_queue_is_bounded_and_a_gap_waits_for_space() {
    let buffer = EventBuffer::default();
    let turn = vec![0; 1 << 20];
    let taken = (0..100).take_while(|_| buffer.append(&turn)).count();
    assert_eq!(taken, 8);
    assert!(!buffer.can_resume());
    buffer.take(&mut EventBatch::default());
    assert!(buffer.can_resume() && buffer.append(&turn));
}

#[test]
fn a_long_checkpoint_causes_no_gap() {
    let buffer = EventBuffer::default();
    let checkpoint = vec![0; 9 << 20];
    buffer.start(start(1), &checkpoint);
    assert!(buffer.append(b"the next iteration"));
    buffer.start(start(2), &checkpoint);
    assert!(!buffer.append(b"the next iteration"), "the buffer stays bounded");
}

#[test]
fn both_rings_keep_the_last_pieces() {
    let directory = tempfile::tempdir().unwrap();
    for mut ring in [PieceRing::in_memory(), PieceRing::in_directory(directory.path()).unwrap()] {
        assert!(contents(&ring).is_empty());
        for number in 0..10 {
            ring.add(&part(Some(start(number)), b"piece ")).unwrap();
            ring.add(&part(None, number.to_string().as_bytes())).unwrap();
        }
        let kept: Vec<(u64, Vec<u8>)> = (10 - MAX_PIECES as u64..10)
            .map(|number| (number, format!("piece {number}").into_bytes()))
            .collect();
        assert_eq!(contents(&ring), kept);
        // A replay cannot get across the gap, so earlier pieces are removed.
        ring.add(&part(Some(PieceStart { after_gap: true, ..start(20) }), b"new")).unwrap();
        assert_eq!(contents(&ring), [(20, b"new".to_vec())]);
    }
    assert_eq!(on_disk(directory.path(), RecordingSelector::Current), "new");
}

#[test]
fn a_reader_sees_the_pieces_that_existed_when_it_opened() {
    let directory = tempfile::tempdir().unwrap();
    for mut ring in [PieceRing::in_memory(), PieceRing::in_directory(directory.path()).unwrap()] {
        ring.add(&part(Some(start(1)), b"early")).unwrap();
        let pieces = ring.pieces().unwrap();
        ring.add(&part(None, b" late")).unwrap();
        for number in 2..10 {
            ring.add(&part(Some(start(number)), b"later")).unwrap();
        }
        let read: Vec<(u64, Vec<u8>)> = pieces.into_iter().map(content).collect();
        assert_eq!(read, [(1, b"early".to_vec())]);
    }
}

#[test]
fn the_recording_of_the_process_before_is_kept_once() {
    let directory = tempfile::tempdir().unwrap();
    for (process, before) in [("first", ""), ("second", "first"), ("third", "second")] {
        let mut ring = PieceRing::in_directory(directory.path()).unwrap();
        assert_eq!(on_disk(directory.path(), RecordingSelector::Current), "");
        ring.add(&part(Some(start(0)), process.as_bytes())).unwrap();
        assert_eq!(on_disk(directory.path(), RecordingSelector::Current), process);
        assert_eq!(on_disk(directory.path(), RecordingSelector::Previous), before);
    }
}

#[test]
fn pieces_before_a_gap_that_a_crash_left_are_not_read() {
    let directory = tempfile::tempdir().unwrap();
    let current = directory.path().join("recording/current");
    fs::create_dir_all(&current).unwrap();
    for (name, text) in [
        ("piece-00000000000000000003", "before"),
        ("piece-00000000000000000004-after-gap", "after "),
        ("piece-00000000000000000005", "and on"),
        ("other", "no piece"),
    ] {
        fs::write(current.join(name), text).unwrap();
    }
    assert_eq!(on_disk(directory.path(), RecordingSelector::Current), "after and on");
}

fn until(what: &str, condition: impl Fn() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < Duration::from_secs(20), "{what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

#[test]
fn the_thread_flushes_periodically_and_at_shutdown() {
    let directory = tempfile::tempdir().unwrap();
    let (store, writer) = RecordingStore::start(PieceRing::in_directory(directory.path()).unwrap()).unwrap();
    store.buffer.start(start(0), b"a");
    store.buffer.wake_writer();
    until("the beginning is written", || on_disk(directory.path(), RecordingSelector::Current) == "a");
    assert!(store.buffer.append(b"b"));
    store.buffer.wake_writer();
    until("it goes on", || on_disk(directory.path(), RecordingSelector::Current) == "ab");
    // Readers get events of an unfinished turn, for which the thread was not woken.
    assert!(store.buffer.append(b"c"));
    let read: Vec<(u64, Vec<u8>)> = store.pieces().unwrap().into_iter().map(content).collect();
    assert_eq!(read, [(0, b"abc".to_vec())]);
    assert!(store.buffer.append(b"d"));
    drop(writer);
    assert_eq!(on_disk(directory.path(), RecordingSelector::Current), "abcd");
}

#[test]
fn a_recording_continues_with_a_gap_after_a_failed_write() {
    let directory = tempfile::tempdir().unwrap();
    let (store, writer) = RecordingStore::start(PieceRing::in_directory(directory.path()).unwrap()).unwrap();
    let recording = directory.path().join("recording");
    fs::remove_dir_all(&recording).unwrap();
    fs::write(&recording, "in the way").unwrap();
    store.buffer.start(start(0), b"a");
    store.buffer.wake_writer();
    until("the write fails", || !store.buffer.append(b"b"));
    fs::remove_file(&recording).unwrap();
    until("it may go on", || store.buffer.can_resume());
    assert!(!store.buffer.append(b"c"), "a new piece comes first");
    store.buffer.start(PieceStart { after_gap: true, ..start(7) }, b"d");
    assert!(store.buffer.append(b"e"));
    drop(writer);
    assert_eq!(on_disk(directory.path(), RecordingSelector::Current), "de");
}

/// A single replica with its recorder. Its disk answers in the next iteration.
struct Recorded {
    replica: Replica,
    recorder: Recorder,
    now: Time,
    answers: Vec<Event>,
    requests: u64,
}

impl Recorded {
    fn new(recorder: Recorder) -> Recorded {
        Recorded::with(recorder, Level::FIRST, CompositeMachine::new(Box::new(Store::new())))
    }

    fn with(recorder: Recorder, level: Level, parts: CompositeMachine) -> Recorded {
        let id = NodeId::new("n1").unwrap();
        let identity = Identity::new(id.clone(), Incarnation(1));
        let (writer, _) = create(&identity, LogOptions::default());
        let options = Options {
            level,
            configuration: Configuration::new([id]),
            timing: Timing::default(),
            seed: 1,
            now: Time::ZERO,
            snapshot_every: SnapshotEvery::default(),
        };
        let replica = Replica::with_parts(RecoveredState::fresh(identity, writer), parts, options);
        let mut recorded = Recorded { replica, recorder, now: Time::ZERO, answers: Vec::new(), requests: 0 };
        recorded.drain();
        (0..5).for_each(|_| recorded.turn(None));
        recorded
    }

    fn step(&mut self, event: Event) {
        self.recorder.step(self.now, &event);
        self.replica.step(self.now, event);
    }

    fn drain(&mut self) {
        let actions = self.replica.drain();
        self.recorder.drained(&self.replica, actions.len());
        for action in actions {
            if let Action::Disk(batch) = action {
                self.answers.push(Event::Persisted(batch.seq));
            }
        }
        self.recorder.wake_writer();
    }

    fn turn(&mut self, value_bytes: Option<usize>) {
        self.now = self.now + Duration::from_millis(200);
        for result in std::mem::take(&mut self.answers) {
            self.step(result);
        }
        self.step(Event::Tick);
        if let Some(bytes) = value_bytes {
            self.propose(bytes);
        }
        self.drain();
    }

    fn propose(&mut self, value_bytes: usize) {
        let value = Value::Bytes(vec![7; value_bytes].into());
        let data = kv::Command::Set { key: Key::new("k").unwrap(), value }.encode();
        self.requests += 1;
        let token = Token(self.requests);
        let deadline = self.now + Duration::from_secs(5);
        self.step(Event::Propose { token, deadline, command: Command { session: None, data } });
    }

    fn entries(&self) -> Vec<Entry> {
        let log = self.replica.consensus().log();
        log.range(LogIndex(1)..=log.last_index()).cloned().collect()
    }

    /// Replays the pieces. The result must be the replica's present state.
    fn again(&self, pieces: Vec<(u64, Vec<u8>)>) -> Summary {
        let bytes: Vec<u8> = pieces.into_iter().flat_map(|(_, bytes)| bytes).collect();
        let program = env!("CARGO_PKG_VERSION");
        let beginning = CheckpointBase::of(self.entries());
        let summary =
            replay(&bytes, Some(beginning), program, &mut || Box::new(Store::new()), &mut |_, _| {}).unwrap();
        assert_eq!(summary.applied_hash, self.replica.applied_hash());
        assert_eq!((summary.last_applied, summary.torn_bytes), (self.replica.last_applied(), 0));
        summary
    }
}

fn read(store: &RecordingStore) -> Vec<(u64, Vec<u8>)> {
    store.pieces().unwrap().into_iter().map(content).collect()
}

#[test]
fn a_recording_continues_with_a_gap_after_a_hung_disk() {
    let directory = tempfile::tempdir().unwrap();
    let (store, writer) = RecordingStore::start(PieceRing::in_directory(directory.path()).unwrap()).unwrap();
    let recorder = Recorder::new(NodeId::new("n1").unwrap(), 1 << 30, store.clone(), writer);
    let mut recorded = Recorded::new(recorder);
    recorded.turn(Some(1000));
    assert_eq!(recorded.again(read(&store)).from, Time::ZERO);

    // The lock keeps the thread from writing. The driver continues.
    let hung = store.ring.lock();
    for _ in 0..20 {
        recorded.turn(Some(1 << 20));
    }
    drop(hung);
    until("there is room again", || store.buffer.can_resume());
    // Events within the gap are missing, but the checkpoint after it contains their effects.
    recorded.turn(None);
    recorded.turn(Some(10));
    recorded.turn(None);
    let pieces = read(&store);
    assert_eq!(pieces.len(), 1, "what is before the gap is of no use any more");
    let summary = recorded.again(pieces);
    assert!(summary.from > Time::from_micros(5_000_000) && summary.turns == 2, "{summary:?}");
    let on_disk = read_pieces(directory.path(), RecordingSelector::Current).unwrap();
    assert_eq!(on_disk, read(&store).remove(0).1);
}

#[test]
fn a_piece_that_is_full_is_followed_by_another() {
    let (store, writer) = RecordingStore::start(PieceRing::in_memory()).unwrap();
    let recorder = Recorder::new(NodeId::new("n1").unwrap(), 10_000, store.clone(), writer);
    let mut recorded = Recorded::new(recorder);
    for turn in 1..40 {
        recorded.turn(Some(1000));
        let pieces = read(&store);
        assert_eq!(pieces.len(), MAX_PIECES.min(1 + turn * 1000 / 10_000), "after {turn} turns");
        assert!(pieces.iter().all(|(_, bytes)| bytes.len() < 14_000));
        // A replay can start with any piece.
        for first in 0..pieces.len() {
            recorded.again(pieces[first..].to_vec());
        }
    }
}

/// A replica whose pieces end after one large write, and whose checkpoints may have 8 MiB.
fn with_short_pieces() -> (Recorded, Arc<RecordingStore>) {
    let (store, writer) = RecordingStore::start(PieceRing::in_memory()).unwrap();
    let recorder = Recorder::new(NodeId::new("n1").unwrap(), 10_000, store.clone(), writer);
    (Recorded::new(recorder), store)
}

/// Proposes a write in an iteration of its own. It stays pending until the next `turn`. Returns the length
/// of the recording, which also empties the buffer.
fn add_pending(recorded: &mut Recorded, store: &RecordingStore, mib: usize) -> usize {
    recorded.propose(mib << 20);
    recorded.drain();
    read(store).iter().map(|(_, bytes)| bytes.len()).sum()
}

/// Completes the pending writes, and waits until the recorder tries another checkpoint.
fn complete_pending(recorded: &mut Recorded) {
    (0..10).for_each(|_| recorded.turn(None));
    std::thread::sleep(CHECKPOINT_RETRY_DELAY);
    recorded.turn(None);
}

#[test]
fn a_piece_is_extended_while_the_next_checkpoint_is_too_long() {
    let (mut recorded, store) = with_short_pieces();
    // A checkpoint has each pending write twice.
    add_pending(&mut recorded, &store, 5);
    assert!(add_pending(&mut recorded, &store, 3) < 9 << 20, "no checkpoint was added");
    complete_pending(&mut recorded);
    assert_eq!(recorded.again(read(&store)).from, Time::ZERO, "there is no gap");

    // The extension ends with a short checkpoint, and the next piece can be extended in turn.
    for _ in 0..2 {
        add_pending(&mut recorded, &store, 3);
        complete_pending(&mut recorded);
    }
    assert_eq!(read(&store).len(), 2);
    add_pending(&mut recorded, &store, 5);
    complete_pending(&mut recorded);
    assert_eq!(recorded.again(read(&store)).from, Time::ZERO, "there is no gap");
}

#[test]
fn a_gap_follows_the_extension_until_a_checkpoint_is_short_enough() {
    let (mut recorded, store) = with_short_pieces();
    add_pending(&mut recorded, &store, 5);
    add_pending(&mut recorded, &store, 5);
    let before_gap = add_pending(&mut recorded, &store, 5);
    assert!(before_gap < 16 << 20, "{before_gap}");
    std::thread::sleep(CHECKPOINT_RETRY_DELAY);
    assert_eq!(add_pending(&mut recorded, &store, 1), before_gap, "earlier events stay during the gap");

    let gap_began = recorded.now;
    complete_pending(&mut recorded);
    recorded.turn(Some(10));
    recorded.turn(None);
    assert!(recorded.again(read(&store)).from > gap_began);
}

#[test]
fn an_iteration_that_is_too_long_leaves_a_gap() {
    let (mut recorded, store) = with_short_pieces();
    (0..4).for_each(|_| recorded.propose(3 << 20));
    assert!(add_pending(&mut recorded, &store, 1) < 10_000, "no part of the iteration is recorded");

    let gap_began = recorded.now;
    complete_pending(&mut recorded);
    recorded.turn(Some(10));
    recorded.turn(None);
    assert!(recorded.again(read(&store)).from > gap_began);
}

#[test]
fn the_first_checkpoint_may_have_any_length() {
    let mut recorded = Recorded::new(Recorder::default());
    recorded.propose(5 << 20);
    let (store, writer) = RecordingStore::start(PieceRing::in_memory()).unwrap();
    recorded.recorder = Recorder::new(NodeId::new("n1").unwrap(), 10_000, store.clone(), writer);
    recorded.drain();
    let began = recorded.now;
    complete_pending(&mut recorded);
    assert_eq!(recorded.again(read(&store)).from, began);
}

#[test]
fn an_idle_replica_gives_the_thread_nothing_to_write() {
    let (store, writer) = RecordingStore::start(PieceRing::in_memory()).unwrap();
    let recorder = Recorder::new(NodeId::new("n1").unwrap(), 1 << 30, store.clone(), writer);
    let mut recorded = Recorded::new(recorder);
    (0..5).for_each(|_| recorded.turn(None));
    // The lock keeps the thread from taking the batches.
    let _ring = store.ring.lock();
    let mut is_due_after = |turns, value_bytes| {
        (0..turns).for_each(|_| recorded.turn(value_bytes));
        let mut batch = EventBatch::default();
        store.buffer.take(&mut batch);
        assert!(!batch.is_empty());
        batch.is_due()
    };
    is_due_after(1, None);
    assert!(!is_due_after(100, None));
    assert!(is_due_after(1, Some(10)));
}

/// Works on another thread, and never finishes its first command.
struct Hung;

impl StateMachine for Hung {
    fn apply(&mut self, _: &[Committed<'_>]) -> Vec<Bytes> {
        unreachable!("commands are submitted")
    }

    fn submit(&mut self, _: &[Committed<'_>]) -> Option<Vec<Bytes>> {
        None
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }
}

#[test]
fn a_piece_stays_short_while_the_store_runs_ahead_of_an_object() {
    let (store, writer) = RecordingStore::start(PieceRing::in_memory()).unwrap();
    let recorder = Recorder::new(NodeId::new("n1").unwrap(), 10_000, store.clone(), writer);
    let address = Address::shared("hits").unwrap();
    let command = Command { session: None, data: address.command(b"") };
    let object = Object { address, version: 1, machine: Box::new(Hung) };
    let mut recorded =
        Recorded::with(recorder, Level::LATEST, CompositeMachine::new(Box::new(Store::new())).with(object));
    (0..5).for_each(|_| recorded.turn(None));
    recorded.step(Event::Propose { token: Token(0), deadline: recorded.now, command });
    (0..40).for_each(|_| recorded.turn(Some(1000)));
    assert!(recorded.replica.handed_out().0 > recorded.replica.last_applied().0 + 30);
    assert!(read(&store).iter().all(|(_, bytes)| bytes.len() < 14_000));
}

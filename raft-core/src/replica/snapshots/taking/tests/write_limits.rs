//! How much of a snapshot is collected in one turn, and how much is written in one operation. Nothing is kept
//! of one that the state machine cannot complete.

use alloc::sync::Arc;
use core::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::super::{FLUSH_EVERY, TURN_BYTES, WRITE_BYTES};
use super::*;

const PIECE: usize = TURN_BYTES / 16;

/// What the state machine was requested.
#[derive(Default)]
struct MachineCalls {
    is_frozen: AtomicBool,
    /// The number of bytes collected in this turn.
    bytes: AtomicUsize,
    found_nothing: AtomicBool,
}

/// A state machine with `left` pieces. Now and then it needs another turn to find the next one.
struct PieceMachine {
    left: u32,
    /// If set, the pieces are random bytes, which do not compress.
    random: Option<ChaCha8Rng>,
    asked: Arc<MachineCalls>,
}

impl StateMachine for PieceMachine {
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
        self.asked.is_frozen.store(true, Relaxed);
    }

    fn thaw(&mut self) {
        self.asked.is_frozen.store(false, Relaxed);
    }

    fn next_piece(&mut self) -> Option<Bytes> {
        assert!(!self.asked.found_nothing.load(Relaxed), "it is asked again in the same turn");
        self.left = self.left.checked_sub(1)?;
        if self.left % 100 == 50 {
            self.asked.found_nothing.store(true, Relaxed);
            return Some(Bytes::new());
        }
        self.asked.bytes.fetch_add(PIECE, Relaxed);
        let mut piece = vec![0; PIECE];
        if let Some(rng) = &mut self.random {
            rng.fill_bytes(&mut piece);
        }
        Some(Bytes::from(piece))
    }
}

/// Takes a snapshot of `pieces` pieces. Returns the most bytes collected in one turn, and the length of each
/// write with whether it synced the file.
fn written(pieces: u32, random: Option<ChaCha8Rng>) -> (usize, Vec<(usize, bool)>) {
    let asked = Arc::new(MachineCalls::default());
    let machine = PieceMachine { left: pieces, random, asked: Arc::clone(&asked) };
    let mut server = Server::fresh(EVERY, Box::new(machine));
    server.is_held_up = true;
    server.request_snapshot();
    assert!(asked.is_frozen.load(Relaxed));
    let mut max = 0;
    let mut writes = vec![];
    let mut events = VecDeque::new();
    while !server.background_io.is_empty() || !events.is_empty() || server.replica.deadline() <= server.now {
        if let Some((seq, op)) = server.background_io.pop_front() {
            if let BackgroundOp::Write { data, sync, .. } = &op {
                writes.push((data.len(), *sync));
            }
            events.push_back(server.background_io_done(seq, &op));
        }
        asked.found_nothing.store(false, Relaxed);
        server.replica.step(server.now, events.pop_front().unwrap_or(Event::Tick));
        for action in server.replica.drain() {
            match action {
                Action::Background { seq, op } => server.background_io.push_back((seq, op)),
                Action::Disk(batch) if batch.sync => events.push_back(Event::Persisted(batch.seq)),
                Action::Notice(notice) => server.notices.push(notice),
                _ => {}
            }
        }
        max = max.max(asked.bytes.swap(0, Relaxed));
    }
    assert_eq!(server.taken().len(), 1);
    assert!(!asked.is_frozen.load(Relaxed), "what was frozen is let go of");
    (max, writes)
}

#[test]
fn iterations_and_writes_of_a_snapshot_are_bounded() {
    let (max, writes) = written(1000, Some(ChaCha8Rng::seed_from_u64(1)));
    assert!(max <= WRITE_BYTES + PIECE, "{max} bytes in a turn, of which a write can be made");
    let (last, others) = writes.split_last().unwrap();
    assert!(others.len() > 100);
    let mut unflushed = 0;
    for (length, sync) in others {
        assert!((WRITE_BYTES..2 * WRITE_BYTES).contains(length), "{length} bytes in one write");
        unflushed += *length as u64;
        assert_eq!(*sync, unflushed >= FLUSH_EVERY, "{unflushed} bytes are not flushed");
        if *sync {
            unflushed = 0;
        }
    }
    assert!(last.0 < 2 * WRITE_BYTES);

    // Pieces that compress well fill a write only after many turns. The turns are no longer for that.
    let (max, writes) = written(1000, None);
    assert_eq!(max, TURN_BYTES);
    assert!(writes.len() < 5, "{writes:?}");
}

/// A state machine that finds a problem after many pieces.
struct FailingMachine(PieceMachine);

impl StateMachine for FailingMachine {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        self.0.apply(batch)
    }

    fn query(&self, query: &Bytes) -> Bytes {
        self.0.query(query)
    }

    fn takes_snapshots(&self) -> bool {
        true
    }

    fn next_piece(&mut self) -> Option<Bytes> {
        self.0.asked.found_nothing.store(false, Relaxed);
        self.0.next_piece()
    }

    fn snapshot_problem(&self) -> Option<String> {
        Some("as planned".into())
    }
}

#[test]
fn a_failed_snapshot_does_not_compact_the_log() {
    let pieces = PieceMachine { left: 99, random: None, asked: Arc::default() };
    let mut server = Server::fresh(EVERY, Box::new(FailingMachine(pieces)));
    server.write(300);
    let progress = server.replica.snapshots();
    assert_eq!((progress.taking, progress.problem.as_deref()), (None, Some("as planned")));
    assert_eq!((server.snapshot_files(), server.first_index()), (vec![], 1));
    assert_eq!(server.replica.failed(), None);
}

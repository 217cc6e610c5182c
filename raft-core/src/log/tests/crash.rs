//! Crashes at every operation, of the writer and of the repairs. No crash may lose flushed data or make
//! recovery fail.

use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;

use proptest::prelude::*;

use super::disk::{SeededRng, TornDisk};
use super::{Model, OPTIONS, entry, identity, node, recover_any, recover_found};
use crate::disk::{DiskOp, FileName, SnapshotFile};
use crate::log::{FrameSeq, Record, Recovered, Recovery, Writer, create};
use crate::types::{EntryId, HardState, Incarnation, LogIndex, Term};

#[derive(Clone, Debug)]
enum CrashTestStep {
    /// Encodes a batch and hands it to the disk.
    Append(Vec<RecordTemplate>),
    /// The disk flushes, but the writer does not know it yet.
    Flush,
    /// The writer learns of the last flush.
    Hear,
    /// Removes the oldest segment, if the durable snapshot allows it.
    Remove,
}

/// A record whose index depends on the log so far.
#[derive(Clone, Debug)]
enum RecordTemplate {
    Entry {
        back: u8,
        size: u16,
    },
    /// An entry that holds a copy of the log's own current segment.
    CopyOfLog,
    Vote(u8),
    Peer(u8),
    Admitted,
    Hint,
    /// A snapshot of flushed entries, or one that reaches beyond the log.
    Snapshot {
        ahead: u8,
    },
}

/// A log under test, and its expected content after a crash.
#[derive(Clone)]
struct CrashTest {
    disk: TornDisk,
    writer: Writer,
    /// The log's content after each number of frames.
    states: Vec<Model>,
    flushed: FrameSeq,
}

impl CrashTest {
    fn new() -> CrashTest {
        let (writer, ops) = create(&identity(), OPTIONS);
        let mut disk = TornDisk::default();
        disk.apply_all(&ops);
        disk.sync();
        CrashTest { disk, writer, states: vec![Model::default()], flushed: FrameSeq(0) }
    }

    fn records(&mut self, drafts: &[RecordTemplate]) -> Vec<Record> {
        let mut state = self.states.last().expect("never empty").clone();
        let mut records = Vec::new();
        for draft in drafts {
            let length = state.last().0;
            let term = self.states.len() as u64;
            let record = match draft {
                RecordTemplate::Entry { back, size } => {
                    let index = (length + 1).saturating_sub(u64::from(*back)).max(state.snapshot.index.0 + 1);
                    entry(index, term, vec![*back ^ 0x5A; usize::from(*size)])
                }
                RecordTemplate::CopyOfLog => {
                    let file = self.writer.segment().file_name();
                    entry(length + 1, term, self.disk.bytes(&file).clone())
                }
                RecordTemplate::Vote(who) => {
                    Record::HardState(HardState { term: Term(term), voted_for: Some(node(&who.to_string())) })
                }
                RecordTemplate::Peer(who) => {
                    Record::Peer { node_id: node(&who.to_string()), incarnation: Incarnation(term) }
                }
                RecordTemplate::Admitted => Record::Admitted,
                RecordTemplate::Hint => Record::CommitHint(LogIndex(length)),
                // A snapshot record must come before the entries of its frame.
                RecordTemplate::Snapshot { .. } if records.iter().any(|r| matches!(r, Record::Entry(_))) => {
                    Record::Admitted
                }
                RecordTemplate::Snapshot { ahead } => match self.snapshot(&state, *ahead, term) {
                    Some(EntryId { index, term }) => Record::Snapshot { index, term },
                    None => Record::Admitted,
                },
            };
            state.take(&record);
            records.push(record);
        }
        self.states.push(state);
        records
    }

    /// Creates the file of a snapshot that may be recorded here.
    fn snapshot(&mut self, state: &Model, ahead: u8, term: u64) -> Option<EntryId> {
        let flushed = &self.states[usize::try_from(self.flushed.0).expect("small")];
        let snapshot = if ahead > 0 {
            EntryId { index: LogIndex(state.last().0 + u64::from(ahead)), term: Term(term) }
        } else {
            // Flushed entries count as committed, unless this frame has replaced them.
            let middle = LogIndex(flushed.last().0.midpoint(flushed.base.index.0));
            flushed.id_at(middle).filter(|id| state.id_at(middle) == Some(*id))?
        };
        if snapshot.index <= state.snapshot.index {
            return None;
        }
        self.disk.put(&SnapshotFile::Whole(snapshot.index).file_name(), vec![1]);
        Some(snapshot)
    }

    /// The segment that can be removed here.
    fn dispensable(&self) -> Option<FileName> {
        let flushed = self.states[usize::try_from(self.flushed.0).expect("small")].snapshot;
        (flushed.index > LogIndex::ZERO).then(|| self.writer.oldest_dispensable(flushed.index))?
    }

    /// Returns the operations of a step, to be executed by the caller.
    fn step(&mut self, step: &CrashTestStep) -> Vec<DiskOp> {
        match step {
            CrashTestStep::Append(drafts) => {
                let records = self.records(drafts);
                let (_, ops) = self.writer.append(&records);
                return ops;
            }
            CrashTestStep::Flush => {
                self.disk.sync();
                self.flushed = self.writer.last_frame();
            }
            CrashTestStep::Hear => self.writer.note_durable(self.flushed),
            CrashTestStep::Remove => {
                if let Some(file) = self.dispensable() {
                    self.writer.segment_removed();
                    return vec![DiskOp::Remove { file }];
                }
            }
        }
        Vec::new()
    }

    /// Recovers the log and checks that at least everything flushed is there.
    fn check(&self) -> Recovered {
        let found = recover_found(&self.disk);
        let frames = found.writer.last_frame();
        assert!(frames >= self.flushed, "only {frames} of {} flushed frames left", self.flushed);
        let state = usize::try_from(frames.0).expect("small");
        self.states[state].assert_is(&found);
        found
    }

    /// Restarts from what recovery finds. First tries, in copies, a crash within each operation of the
    /// repairs.
    fn restart(&mut self, rng: &mut SeededRng) {
        let found = self.check();
        let in_flight = self.disk.outcomes();
        for done in 0..found.repairs.len() {
            let mut interrupted = self.clone();
            interrupted.disk.apply_all(&found.repairs[..done]);
            interrupted.disk.crash_within(&found.repairs[done], rng);
            let again = interrupted.check();
            // If only the process died, the second crash may still lose what was in flight at the first.
            let same = again.writer.last_frame() == found.writer.last_frame();
            assert!(same || in_flight > 1, "the repair changed the log");
            interrupted.disk.apply_all(&again.repairs);
            interrupted.disk.sync();
            interrupted.check_clean();
        }
        self.disk.apply_all(&found.repairs);
        self.disk.sync();
        self.flushed = found.writer.last_frame();
        self.states.truncate(usize::try_from(self.flushed.0).expect("small") + 1);
        self.writer = found.writer;
        self.check_clean();
    }

    fn check_clean(&self) {
        let found = self.check();
        assert_eq!(found.torn, None, "something was left behind the cut");
        let changes = |op: &DiskOp| !matches!(op, DiskOp::Write { data, .. } if data.starts_with(b"RFrm"));
        assert_eq!(found.repairs.iter().filter(|op| changes(op)).count(), 0, "repairs were left over");
    }

    /// Tries crashes at this point: all outcomes if there are few, otherwise the two extremes and some random
    /// ones.
    fn crash_now(&self, rng: &mut SeededRng) {
        let outcomes = self.disk.outcomes();
        for nth in 0..outcomes.min(12) {
            let mut crashed = self.clone();
            let mut left = nth;
            crashed.disk.crash(|versions| {
                if outcomes > 12 {
                    return match nth {
                        0 => 0,
                        1 => versions - 1,
                        _ => rng.below(versions),
                    };
                }
                let version = left % versions;
                left /= versions;
                version
            });
            let mut after = SeededRng(rng.0);
            crashed.restart(&mut after);
        }
    }
}

/// Runs a script. Tries a crash at every operation in a copy, and now and then crashes the run itself.
fn run(steps: &[CrashTestStep], seed: u64) {
    let mut rng = SeededRng(seed);
    let mut run = CrashTest::new();
    for step in steps {
        for op in run.step(step) {
            let mut within = run.clone();
            within.disk.crash_within(&op, &mut rng);
            within.restart(&mut rng);
            run.disk.apply(&op);
            run.crash_now(&mut rng);
        }
        match rng.below(12) {
            0 => {
                run.disk.crash(|versions| rng.below(versions));
                run.restart(&mut rng);
            }
            // Only the process dies. Recovery sees all writes, but no more of them are durable than before.
            1 => run.restart(&mut rng),
            _ => {}
        }
    }
}

fn draft() -> impl Strategy<Value = RecordTemplate> {
    prop_oneof![
        6 => (0_u8..4, 0_u16..700).prop_map(|(back, size)| RecordTemplate::Entry { back, size }),
        1 => (0_u8..2, 1500_u16..5000).prop_map(|(back, size)| RecordTemplate::Entry { back, size }),
        1 => Just(RecordTemplate::CopyOfLog),
        2 => (0_u8..4).prop_map(RecordTemplate::Vote),
        1 => (0_u8..4).prop_map(RecordTemplate::Peer),
        1 => Just(RecordTemplate::Admitted),
        2 => Just(RecordTemplate::Hint),
        2 => Just(RecordTemplate::Snapshot { ahead: 0 }),
        1 => (1_u8..4).prop_map(|ahead| RecordTemplate::Snapshot { ahead }),
    ]
}

fn step() -> impl Strategy<Value = CrashTestStep> {
    prop_oneof![
        5 => prop::collection::vec(draft(), 1..4).prop_map(CrashTestStep::Append),
        2 => Just(CrashTestStep::Flush),
        2 => Just(CrashTestStep::Hear),
        2 => Just(CrashTestStep::Remove),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn flushed_records_survive_any_crash(
        steps in prop::collection::vec(step(), 1..40),
        seed in any::<u64>(),
    ) {
        run(&steps, seed);
    }
}

#[test]
fn an_interrupted_creation_is_restarted_or_completed() {
    let (_, ops) = create(&identity(), OPTIONS);
    for seed in 0..200 {
        let mut rng = SeededRng(seed);
        for done in 0..=ops.len() {
            let mut disk = TornDisk::default();
            disk.apply_all(&ops[..done]);
            match ops.get(done) {
                Some(op) => disk.crash_within(op, &mut rng),
                None => disk.crash(|versions| rng.below(versions)),
            }
            match recover_any(&disk) {
                Ok(Recovery::Empty) => assert!(done < ops.len(), "a made directory was taken for empty"),
                Ok(Recovery::Found(found)) => {
                    assert!(done + 1 >= ops.len(), "found before the identity was there");
                    Model::default().assert_is(&found);
                    assert_eq!(found.torn, None);
                }
                Err(error) => panic!("refused after {done} operations: {error}"),
            }
        }
    }
}

/// Recovery may read data from the system's cache that is not durable. The repairs make it durable.
#[test]
fn recovered_records_are_durable_after_the_repair() {
    let mut run = CrashTest::new();
    for op in run.step(&CrashTestStep::Append(vec![RecordTemplate::Entry { back: 0, size: 3 }])) {
        run.disk.apply(&op);
    }
    let found = run.check();
    assert_eq!(found.entries.len(), 1);
    let mut lost = run.clone();
    lost.disk.crash(|_| 0);
    assert_eq!(lost.check().entries.len(), 0);

    // The repairs must write the frame again: after a failed flush, the cache may hold it and call it clean.
    lost.disk.apply_all(&found.repairs);
    lost.disk.sync();
    assert_eq!(lost.check().entries, found.entries);
}

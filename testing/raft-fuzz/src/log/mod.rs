//! The target `log`: recovery reads any data directory.
//!
//! The first byte selects how the directory is created: from raw bytes; from a real log, with corruption;
//! from a real log with corruption and then corrected checksums; or from frames with valid checksums and any
//! payloads.
//!
//! - Recovery never panics.
//! - Its result is stable. A crash during any of its repairs leads to the same log, and so do the complete
//!   repairs. After them, nothing is left to repair.
//! - The log can continue: recovery finds the old records and those appended later.
//! - A replica can start from the log.
//! - Corruption without a matching checksum adds nothing: an accepted log is in a state that it once had.

mod directory;
mod format;
mod generator;

use raft_core::consensus::{Configuration, Timing};
use raft_core::disk::DiskOp;
use raft_core::entry::{Entry, Payload};
use raft_core::kv::Store;
use raft_core::log::{LogOptions, Record, Recovered, Recovery, RecoveryError, recover};
use raft_core::replica::{Event, Options, RecoveredState, Replica, SnapshotEvery};
use raft_core::types::{HardState, LogIndex, NodeId, Term, Time};

pub use directory::Directory;

/// Small segments, so that a short log has several.
pub(crate) const OPTIONS: LogOptions = LogOptions { segment_size: LogOptions::MIN_SEGMENT_SIZE };

/// The owner of every directory.
pub(crate) fn node() -> NodeId {
    NodeId::new("node_1").expect("a valid name")
}

/// Runs one input.
pub fn run(input: &[u8]) {
    let Some((&mode, input)) = input.split_first() else { return };
    match mode % 4 {
        0 => drop(check_recovery(&directory::raw(input))),
        1 => generator::run_corrupted(input),
        2 => drop(check_recovery(&generator::run_resealed(input))),
        _ => drop(check_recovery(&directory::forged(input))),
    }
}

/// The input for exactly this directory.
#[must_use]
pub fn input_of(directory: &Directory) -> Vec<u8> {
    let mut input = vec![0];
    input.extend(directory::raw_input(directory));
    input
}

/// Creates a directory with the writer. `draft` selects its content.
#[must_use]
pub fn written(draft: &[u8]) -> Directory {
    generator::directory(draft)
}

/// The input for frames with these payloads and valid checksums.
#[must_use]
pub fn input_of_payloads<'a>(payloads: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut input = vec![3];
    for payload in payloads {
        crate::chunks::push(&mut input, 0, payload);
    }
    input
}

fn found(directory: &Directory) -> Result<Option<Recovered>, RecoveryError> {
    match recover(directory, &node(), OPTIONS)? {
        Recovery::Empty => Ok(None),
        Recovery::Found(found) => Ok(Some(*found)),
    }
}

/// Recovers a directory, and checks the result.
pub(crate) fn check_recovery(directory: &Directory) -> Option<Recovered> {
    let first = match found(directory) {
        Ok(first) => first?,
        Err(error) => {
            // The error must describe the problem in one line.
            assert!(!error.to_string().is_empty() && !error.to_string().contains('\n'), "{error}");
            return None;
        }
    };
    let mut repaired = directory.clone();
    for op in &first.repairs {
        let mut half = repaired.clone();
        apply_half(&mut half, op);
        same(&first, &recover_again(&half));
        op.carry_out(&mut repaired);
        same(&first, &recover_again(&repaired));
    }
    let second = recover_again(&repaired);
    assert_eq!(second.torn, None, "the torn tail is gone");
    let mut still = repaired.clone();
    second.repairs.iter().for_each(|op| op.carry_out(&mut still));
    assert_eq!(still, repaired, "a repaired directory needs no repair");
    check_appending(repaired, second);
    check_replica_starts(first.clone());
    Some(first)
}

fn recover_again(directory: &Directory) -> Recovered {
    match found(directory) {
        Ok(Some(found)) => found,
        Ok(None) => panic!("what was repaired is taken for empty"),
        Err(error) => panic!("what was repaired is refused: {error}"),
    }
}

fn same(first: &Recovered, second: &Recovered) {
    assert_eq!(first.identity, second.identity);
    assert_eq!(first.hard_state, second.hard_state);
    assert_eq!(first.entries, second.entries);
    assert_eq!((first.base, first.snapshot), (second.base, second.snapshot));
    assert_eq!(first.commit_hint, second.commit_hint);
    assert_eq!(first.peers, second.peers);
    assert_eq!(first.admitted, second.admitted);
    assert_eq!(first.writer.last_frame(), second.writer.last_frame());
}

/// Loses power in the middle of a write. Other operations are atomic, so they are skipped here.
fn apply_half(directory: &mut Directory, op: &DiskOp) {
    if let DiskOp::Write { file, offset, data } = op {
        let data = data.slice(..data.len() / 2);
        DiskOp::Write { file: file.clone(), offset: *offset, data }.carry_out(directory);
    }
}

/// Appends records in several frames, so that the log reaches another segment, and recovers them.
fn check_appending(mut directory: Directory, found: Recovered) {
    let mut writer = found.writer;
    let base = found.base.index.0;
    let mut entries = found.entries;
    let term = found.hard_state.term;
    let vote = HardState { term, voted_for: Some(node()) };
    for _ in 0..3 {
        let index = LogIndex(base + entries.len() as u64 + 1);
        let entry = Entry { index, term, payload: Payload::Noop };
        entries.push(entry.clone());
        let records = [Record::HardState(vote.clone()), Record::Entry(entry), Record::CommitHint(index)];
        let (frame, ops) = writer.append(&records);
        ops.iter().for_each(|op| op.carry_out(&mut directory));
        writer.note_durable(frame);
    }
    let last = recover_again(&directory);
    assert_eq!(last.entries, entries);
    assert_eq!(last.hard_state, vote);
    assert_eq!((last.torn, last.commit_hint), (None, LogIndex(base + entries.len() as u64)));
    assert_eq!((last.peers, last.admitted), (found.peers, found.admitted));
}

/// Starts a replica from the log, which applies the committed entries and stands for election.
fn check_replica_starts(found: Recovered) {
    let entries = found.entries.clone();
    let committed = found.commit_hint;
    let term = found.hard_state.term;
    let others = ["node_0", "node_2"].map(|name| NodeId::new(name).expect("a valid name"));
    let options = Options {
        level: raft_core::types::Level::FIRST,
        configuration: Configuration::new(others.into_iter().chain([node()])),
        timing: Timing::default(),
        seed: 1,
        snapshot_every: SnapshotEvery::default(),
        now: Time::ZERO,
    };
    let mut replica = Replica::new(RecoveredState::from(found), Box::new(Store::new()), options);
    for _ in 0..3 {
        replica.step(replica.deadline(), Event::Tick);
        drop(replica.drain());
    }
    assert!(replica.failed().is_none() && replica.consensus().term() >= term);
    assert!(
        replica.consensus().commit_index() >= committed
            && replica.last_applied() >= committed.min(LogIndex(1))
    );
    let log = replica.consensus().log();
    assert!(log.range(LogIndex(1)..=log.last_index()).eq(&entries));
    assert!(log.last_term() <= Term::MAX);
}

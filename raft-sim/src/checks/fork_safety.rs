//! Invariants that hold even if rollbacks and wipes have lost committed entries. The history may fork then,
//! but each server stays on one branch, and cooperates only with servers on the same branch.

use std::any::Any;
use std::collections::BTreeMap;

use bytes::Bytes;
use raft_core::replica::Replica;
use raft_core::state_machine::{Committed, RestoreError, StateMachine};

/// An applied write: its log index and its unique number.
type AppliedWrite = (u64, u64);

/// A state machine that lists the writes that it has applied.
#[derive(Debug, Default)]
pub(crate) struct WriteList {
    applied: Vec<AppliedWrite>,
    frozen: Option<Bytes>,
    restoring: Vec<AppliedWrite>,
}

impl WriteList {
    pub(crate) fn command(number: u64) -> Bytes {
        Bytes::copy_from_slice(&number.to_be_bytes())
    }

    /// The numbers of the writes that a server has applied.
    pub(crate) fn numbers(replica: &Replica) -> impl DoubleEndedIterator<Item = u64> {
        WriteList::of(replica).iter().map(|(_, number)| *number)
    }

    fn of(replica: &Replica) -> &[AppliedWrite] {
        &replica.machine::<WriteList>().expect("all servers of the world have one").applied
    }
}

impl StateMachine for WriteList {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        for Committed { index, command } in batch {
            self.applied.push((index.0, u64::from_be_bytes(command[..].try_into().expect("a number"))));
        }
        vec![Bytes::new(); batch.len()]
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn as_any(&self) -> Option<&dyn Any> {
        Some(self)
    }

    fn takes_snapshots(&self) -> bool {
        true
    }

    fn freeze(&mut self) {
        // The first byte of a piece must not be one that the replica reserves.
        self.frozen = Some(postcard::to_vec(&(0u8, &self.applied)).expect("numbers").into());
    }

    fn next_piece(&mut self) -> Option<Bytes> {
        self.frozen.take()
    }

    fn restore_piece(&mut self, piece: &Bytes) -> Result<(), RestoreError> {
        self.restoring = postcard::from_bytes::<(u8, _)>(piece).expect("it has passed its checksum").1;
        Ok(())
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        let continues = self.restoring.starts_with(&self.applied);
        assert!(continues, "One History: a snapshot of another branch replaces committed writes");
        self.applied = std::mem::take(&mut self.restoring);
        Ok(())
    }
}

/// The tree of all branches.
#[derive(Debug, Default)]
pub(crate) struct HistoryTree {
    predecessors: BTreeMap<AppliedWrite, Option<AppliedWrite>>,
    /// How many writes of each process are checked, by server and process.
    checked: BTreeMap<(usize, u64), usize>,
}

impl HistoryTree {
    /// Checks that a process applies each write after the same one as all other processes.
    pub(crate) fn check_writes(&mut self, process: (usize, u64), replica: &Replica) {
        let applied = WriteList::of(replica);
        let first = self.checked.insert(process, applied.len()).unwrap_or(0);
        for (position, write) in applied.iter().enumerate().skip(first) {
            let predecessor = applied[..position].last().copied();
            let known = *self.predecessors.entry(*write).or_insert(predecessor);
            let id = replica.consensus().id();
            assert_eq!(known, predecessor, "One History: {id} splices two branches at entry {}", write.0);
        }
    }
}

/// Whether the two servers have applied the same writes, as far as both have applied their logs.
pub(crate) fn are_on_one_branch(one: &Replica, other: &Replica) -> bool {
    let common = one.last_applied().min(other.last_applied()).0;
    let last_write = |replica| WriteList::of(replica).iter().rfind(|(index, _)| *index <= common).copied();
    last_write(one) == last_write(other)
}

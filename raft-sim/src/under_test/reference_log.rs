//! Records what the first server did with each command, and compares the other servers with it.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use raft_core::types::{Level, LogIndex};
use serde::{Deserialize, Serialize};

/// Identifies one instance of the state machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct InstanceId {
    /// The position of its server in the list of servers. `None` if it was made after the run, to apply the
    /// same commands again.
    pub(crate) server: Option<usize>,
    /// The number of the server's process, from 1.
    pub(crate) generation: u64,
    /// The log index of the last command in the snapshot from which the state was restored, if it was.
    pub(crate) restored: Option<LogIndex>,
}

/// A position in the log. All servers must have the same state there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LogPosition {
    /// The log index of the last command.
    pub(crate) applied: LogIndex,
    pub(crate) level: Level,
}

/// A call that changed a state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MachineCall {
    Command(LogIndex, Bytes),
    Query(Bytes),
    Level(Level),
}

/// The outputs of two instances, which should be equal.
pub(crate) type OutputPair<T> = [(InstanceId, T); 2];

/// How a state machine fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Defect {
    /// Two different results of one command.
    Answers { index: LogIndex, command: Bytes, gave: OutputPair<Bytes> },
    /// Two different results of one query, after the same commands.
    Queries { index: LogIndex, query: Bytes, gave: OutputPair<Bytes> },
    /// Two digests of the state after one command.
    Digests { index: LogIndex, gave: OutputPair<u64> },
    /// Two snapshots of the state after one command. Each has its pieces.
    Snapshots { index: LogIndex, gave: OutputPair<Vec<Bytes>> },
    /// A panic, with the commands or the query that the state machine was working on, if any.
    Panic { by: InstanceId, after: LogIndex, doing: &'static str, words: String, steps: Vec<MachineCall> },
    /// Another broken rule.
    Rule { by: InstanceId, after: LogIndex, what: String },
}

impl Defect {
    /// Ends the run. [`crate::custom_machine`] catches this. No panic hook runs.
    pub(crate) fn raise(self) -> ! {
        resume_unwind(Box::new(self))
    }
}

/// The first output for each command, query and snapshot. Shared by all servers of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReferenceLog(Arc<Mutex<ReferenceData>>);

#[derive(Debug, Default)]
struct ReferenceData {
    answers: BTreeMap<LogIndex, (Bytes, InstanceId, Bytes)>,
    /// The level from the next command on.
    levels: BTreeMap<LogIndex, Level>,
    queries: BTreeMap<LogPosition, (InstanceId, Bytes)>,
    digests: BTreeMap<LogPosition, (InstanceId, u64)>,
    snapshots: BTreeMap<LogPosition, (InstanceId, Vec<Bytes>)>,
}

impl ReferenceLog {
    /// Compares a result with the first one of the same command.
    pub(crate) fn answers(&self, by: InstanceId, index: LogIndex, command: &Bytes, result: &Bytes) {
        let first = || (command.clone(), by, result.clone());
        let (_, other, known) = self.pages().answers.entry(index).or_insert_with(first).clone();
        if known != *result {
            let gave = [(other, known), (by, result.clone())];
            Defect::Answers { index, command: command.clone(), gave }.raise();
        }
    }

    /// Compares a query's result with the first one for the same state. All state machines get the same query
    /// there.
    pub(crate) fn query(&self, by: InstanceId, at: LogPosition, query: &Bytes, result: Bytes) {
        let first = self.pages().queries.entry(at).or_insert_with(|| (by, result.clone())).clone();
        if first.1 != result {
            Defect::Queries { index: at.applied, query: query.clone(), gave: [first, (by, result)] }.raise();
        }
    }

    /// Compares a digest with the first one of the same state.
    pub(crate) fn digest(&self, by: InstanceId, at: LogPosition, digest: u64) {
        let first = *self.pages().digests.entry(at).or_insert((by, digest));
        if first.1 != digest {
            Defect::Digests { index: at.applied, gave: [first, (by, digest)] }.raise();
        }
    }

    /// Compares a snapshot with the first one of the same state.
    pub(crate) fn snapshot(&self, by: InstanceId, at: LogPosition, pieces: Vec<Bytes>) {
        let first = self.pages().snapshots.entry(at).or_insert_with(|| (by, pieces.clone())).clone();
        if first.1 != pieces {
            Defect::Snapshots { index: at.applied, gave: [first, (by, pieces)] }.raise();
        }
    }

    /// Returns the first snapshot of the same state, without comparing them.
    pub(crate) fn first_snapshot(&self, by: InstanceId, at: LogPosition, pieces: Vec<Bytes>) -> Vec<Bytes> {
        self.pages().snapshots.entry(at).or_insert((by, pieces)).1.clone()
    }

    pub(crate) fn level_raised(&self, at: LogPosition) {
        self.pages().levels.insert(at.applied, at.level);
    }

    /// Returns everything that the log made the state machines do.
    pub(crate) fn steps(&self) -> Vec<MachineCall> {
        let pages = self.pages();
        let level = |index: &LogIndex| pages.levels.get(index).copied().map(MachineCall::Level);
        let mut steps: Vec<MachineCall> = level(&LogIndex::ZERO).into_iter().collect();
        for (index, (command, ..)) in &pages.answers {
            steps.push(MachineCall::Command(*index, command.clone()));
            steps.extend(level(index));
        }
        steps
    }

    fn pages(&self) -> MutexGuard<'_, ReferenceData> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

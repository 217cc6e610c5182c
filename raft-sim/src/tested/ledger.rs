//! Records what the first server did with each command, and compares the other servers with it.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use raft_core::types::{Level, LogIndex};
use serde::{Deserialize, Serialize};

/// One state machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Instance {
    /// The position of its server in the list of servers. `None` if it was made after the run, to apply the
    /// same commands again.
    pub(crate) server: Option<usize>,
    /// The number of the server's process, from 1.
    pub(crate) life: u64,
    /// The log index of the last command in the snapshot from which the state was restored, if it was.
    pub(crate) restored: Option<LogIndex>,
}

/// A place in the log. All servers must have the same state there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Moment {
    /// The log index of the last command.
    pub(crate) applied: LogIndex,
    pub(crate) level: Level,
}

/// Something that a state machine was asked to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Command(LogIndex, Bytes),
    Query(Bytes),
    Level(Level),
}

/// What two instances gave. It should be the same.
pub(crate) type Pair<T> = [(Instance, T); 2];

/// How a state machine fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    /// Two answers to one command.
    Answers { index: LogIndex, command: Bytes, gave: Pair<Bytes> },
    /// Two answers to one query, after the same commands.
    Queries { index: LogIndex, query: Bytes, gave: Pair<Bytes> },
    /// Two digests of the state after one command.
    Digests { index: LogIndex, gave: Pair<u64> },
    /// Two snapshots of the state after one command. Each has its pieces.
    Snapshots { index: LogIndex, gave: Pair<Vec<Bytes>> },
    /// A panic, with the commands or the query that the state machine was working on, if any.
    Panic { by: Instance, after: LogIndex, doing: &'static str, words: String, steps: Vec<Step> },
    /// Another broken rule.
    Rule { by: Instance, after: LogIndex, what: String },
}

impl Flaw {
    /// Ends the run. [`crate::own`] catches this. No panic hook runs.
    pub(crate) fn raise(self) -> ! {
        resume_unwind(Box::new(self))
    }
}

/// Shared by all servers of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ledger(Arc<Mutex<Pages>>);

#[derive(Debug, Default)]
struct Pages {
    answers: BTreeMap<LogIndex, (Bytes, Instance, Bytes)>,
    /// The level from the next command on.
    levels: BTreeMap<LogIndex, Level>,
    queries: BTreeMap<Moment, (Instance, Bytes)>,
    digests: BTreeMap<Moment, (Instance, u64)>,
    snapshots: BTreeMap<Moment, (Instance, Vec<Bytes>)>,
}

impl Ledger {
    /// Compares an answer with the first one to the same command.
    pub(crate) fn answers(&self, by: Instance, index: LogIndex, command: &Bytes, answer: &Bytes) {
        let first = || (command.clone(), by, answer.clone());
        let (_, other, known) = self.pages().answers.entry(index).or_insert_with(first).clone();
        if known != *answer {
            let gave = [(other, known), (by, answer.clone())];
            Flaw::Answers { index, command: command.clone(), gave }.raise();
        }
    }

    /// Compares an answer to a query with the first one of the same state. All state machines get the same
    /// query there.
    pub(crate) fn query(&self, by: Instance, at: Moment, query: &Bytes, answer: Bytes) {
        let first = self.pages().queries.entry(at).or_insert_with(|| (by, answer.clone())).clone();
        if first.1 != answer {
            Flaw::Queries { index: at.applied, query: query.clone(), gave: [first, (by, answer)] }.raise();
        }
    }

    /// Compares a digest with the first one of the same state.
    pub(crate) fn digest(&self, by: Instance, at: Moment, digest: u64) {
        let first = *self.pages().digests.entry(at).or_insert((by, digest));
        if first.1 != digest {
            Flaw::Digests { index: at.applied, gave: [first, (by, digest)] }.raise();
        }
    }

    /// Compares a snapshot with the first one of the same state.
    pub(crate) fn snapshot(&self, by: Instance, at: Moment, pieces: Vec<Bytes>) {
        let first = self.pages().snapshots.entry(at).or_insert_with(|| (by, pieces.clone())).clone();
        if first.1 != pieces {
            Flaw::Snapshots { index: at.applied, gave: [first, (by, pieces)] }.raise();
        }
    }

    /// Returns the first snapshot of the same state, without comparing them.
    pub(crate) fn first_snapshot(&self, by: Instance, at: Moment, pieces: Vec<Bytes>) -> Vec<Bytes> {
        self.pages().snapshots.entry(at).or_insert((by, pieces)).1.clone()
    }

    pub(crate) fn level_raised(&self, at: Moment) {
        self.pages().levels.insert(at.applied, at.level);
    }

    /// Returns everything that the log made the state machines do.
    pub(crate) fn steps(&self) -> Vec<Step> {
        let pages = self.pages();
        let level = |index: &LogIndex| pages.levels.get(index).copied().map(Step::Level);
        let mut steps: Vec<Step> = level(&LogIndex::ZERO).into_iter().collect();
        for (index, (command, ..)) in &pages.answers {
            steps.push(Step::Command(*index, command.clone()));
            steps.extend(level(index));
        }
        steps
    }

    fn pages(&self) -> MutexGuard<'_, Pages> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

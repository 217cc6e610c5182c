//! State Machine Safety: if a server has applied a log entry at a given index to its state machine, no other
//! server will ever apply a different log entry for the same index (paper §5.4.3).
//!
//! All servers must also return the same result for each command, and deduplicate the same retries: their
//! session tables are equal (dissertation §6.3).

use raft_core::types::LogIndex;

use super::ServerView;
use crate::recorded_store::Executed;

pub(crate) struct StateMachineSafety {
    /// All commands that the log has executed so far, in order, on any server.
    executed: Vec<Executed>,
    /// Up to this index, `executed` is complete.
    applied: LogIndex,
    /// The index of a command that only a server with corrupted memory has executed so far.
    doubtful: Option<LogIndex>,
    /// How many of these commands each server has executed.
    done: Vec<ApplyProgress>,
}

/// The progress of one server.
#[derive(Clone, Debug, Default)]
struct ApplyProgress {
    /// How often a snapshot replaced the server's state.
    restored: u64,
    /// The number of commands that the snapshot covers.
    before: usize,
    /// The number of commands executed since then.
    since: usize,
}

impl StateMachineSafety {
    pub(crate) fn new(servers: usize) -> StateMachineSafety {
        StateMachineSafety {
            executed: Vec::new(),
            applied: LogIndex::ZERO,
            doubtful: None,
            done: vec![ApplyProgress::default(); servers],
        }
    }

    pub(crate) fn on_start(&mut self, at: usize) {
        self.done[at] = ApplyProgress::default();
    }

    pub(crate) fn executed(&self) -> &[Executed] {
        &self.executed
    }

    pub(crate) fn check(&mut self, server: &ServerView<'_>) {
        let id = server.id;
        let done = &mut self.done[server.at];
        let applied = server.replica.handed_out();
        if server.memory.restored() != done.restored {
            // The next executed command shows where the snapshot ends. The check of the state hash would
            // notice an error.
            let next = server.memory.executed_since(0).first().map_or(applied.next(), |next| next.index);
            let before = self.executed.partition_point(|executed| executed.index < next);
            *done = ApplyProgress { restored: server.memory.restored(), before, since: 0 };
        }
        for executed in server.memory.executed_since(done.since) {
            let is_corrupt = server.corrupt_entry.is_some_and(|entry| entry.index == executed.index);
            match self.executed.get_mut(done.before + done.since) {
                Some(known) => {
                    let may_differ = is_corrupt || self.doubtful == Some(executed.index);
                    let is_same = *known == executed || (may_differ && known.answer == executed.answer);
                    assert!(is_same, "State Machine Safety: {id} executed {executed:?}, others {known:?}");
                    if !is_corrupt {
                        self.doubtful.take_if(|index| *index == executed.index);
                        *known = executed;
                    }
                }
                None => {
                    let index = executed.index;
                    assert!(
                        index > self.applied,
                        "State Machine Safety: {id} executed {index}, others did not"
                    );
                    self.doubtful = self.doubtful.or(is_corrupt.then_some(index));
                    self.executed.push(executed);
                }
            }
            done.since += 1;
        }
        let count = done.before + done.since;
        let missing = self.executed.get(count).filter(|executed| executed.index <= applied);
        assert!(missing.is_none(), "State Machine Safety: {id} did not execute {missing:?}");
        self.applied = self.applied.max(applied);
    }
}

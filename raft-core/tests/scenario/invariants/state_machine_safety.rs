//! State Machine Safety: if a server has applied a log entry at a given index to its state machine, no other
//! server will ever apply a different log entry for the same index (paper §5.4.3). This check also requires
//! that all servers give the same answer and execute the same commands, because the sessions must detect
//! duplicates alike everywhere (dissertation §6.3).

use std::collections::BTreeMap;

use raft_core::types::{LogIndex, NodeId};

use super::super::cluster::Node;
use super::super::machine::Executed;

#[derive(Default)]
pub(crate) struct StateMachineSafety {
    /// The commands that the log executes, in order, as far as any server has applied it.
    executed: Vec<Executed>,
    /// The highest log index that a server has applied. `executed` is complete up to here.
    applied: LogIndex,
    /// How much of `executed` each server has done.
    done: BTreeMap<NodeId, ExecutedCommands>,
}

/// The commands that a server has executed.
#[derive(Default)]
struct ExecutedCommands {
    /// How often the server has restored its state from a snapshot.
    restored: u64,
    /// The number of commands that the snapshot covers.
    before: usize,
    /// The number of commands executed since then.
    since: usize,
}

impl StateMachineSafety {
    pub(crate) fn started(&mut self, id: &NodeId) {
        self.done.remove(id);
    }

    pub(crate) fn check(&mut self, node: &Node) {
        let id = &node.id;
        let done = self.done.entry(node.id.clone()).or_default();
        let applied = node.replica.as_ref().map_or(LogIndex::ZERO, |replica| replica.last_applied());
        if node.memory.restored() != done.restored {
            // The next command that the server executes shows where its snapshot ends. `StateHashes` checks
            // the restored state.
            let next = node.memory.executed_since(0).first().map_or(applied.next(), |next| next.index);
            let before = self.executed.partition_point(|executed| executed.index < next);
            *done = ExecutedCommands { restored: node.memory.restored(), before, since: 0 };
        }
        for executed in node.memory.executed_since(done.since) {
            match self.executed.get(done.before + done.since) {
                Some(known) => {
                    assert_eq!(*known, executed, "State Machine Safety: {id} executed something else");
                }
                None => {
                    let index = executed.index;
                    assert!(
                        index > self.applied,
                        "State Machine Safety: {id} executed {index}, others did not"
                    );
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

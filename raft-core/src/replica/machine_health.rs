//! How a server behaves while its state machine hangs.
//!
//! A state machine on another thread may never return: its code can deadlock. The node reports when a call
//! takes very long, and when it has ended. Meanwhile the log still grows and is committed, but a leader
//! cannot respond to its clients. So it transfers its leadership to a voter that has applied the commands on
//! which this state machine works, and has been ahead for an election timeout.
//!
//! If the same command stops every replica, none is ahead. The leader then remains: elections would not help.
//! Each transfer goes to a server that is further ahead, so even replicas that hang at different commands end
//! with a leader that remains.
//!
//! No follower can be ahead of a command whose outcome the leader has yet to decide. The leader remains
//! however long that takes, because a transfer would discard its work. It hands over only if its object stays
//! blocked in a batch that is discarded anyway, after a timeout or an election, and at most once for that
//! batch.
//!
//! The node reports a state machine that has failed in the same way.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::Replica;
use crate::types::{LogIndex, NodeId, Time};

/// How long a leader waits for its object to interrupt and roll back a discarded batch.
const MAX_ROLLBACK: Duration = Duration::from_secs(5);

/// A state machine that hangs.
#[derive(Clone, Debug, Default)]
pub(super) struct HungMachine {
    /// Since when this server has known that a follower is ahead.
    ahead: BTreeMap<NodeId, Time>,
    /// The first command of the discarded batch for which this server has transferred its leadership.
    yielded_at: Option<LogIndex>,
}

impl Replica {
    /// Whether the state machine hangs, as far as the node has reported.
    #[must_use]
    pub fn machine_hangs(&self) -> bool {
        self.hung_machine.is_some()
    }

    pub(super) fn machine_hung(&mut self) {
        self.hung_machine.get_or_insert_default();
    }

    /// Transfers leadership to a follower that has applied its log up to `applied`, if the state machine here
    /// hangs before that.
    pub(super) fn yield_to_follower(&mut self, follower: &NodeId, applied: LogIndex) {
        let now = self.now;
        let max_wait = self.consensus.timing.election_timeout_max;
        let Some(hung) = &mut self.hung_machine else { return };
        let works_on = self.submitted.as_ref().map(|submitted| submitted.last).or(self.machine.work_on());
        let term = self.consensus.term();
        let queues = self.machine.object_queues.iter();
        let discarded = queues.filter_map(|queue| queue.discarded_batch(term)).min();
        let (needed, delay) = match discarded.filter(|first| hung.yielded_at != Some(*first)) {
            Some(first) if works_on.is_some_and(|last| applied < last) => {
                (Some(LogIndex(first.0 - 1)), MAX_ROLLBACK)
            }
            _ => (works_on, max_wait),
        };
        if !self.consensus.leads() || needed.is_none_or(|needed| applied < needed) {
            return;
        }
        let since = *hung.ahead.entry(follower.clone()).or_insert(now);
        if now >= since + delay && !self.consensus.is_transferring() {
            // A learner cannot lead, so the transfer may be refused.
            let transfer = self.consensus.begin_transfer(Some(follower), now + max_wait);
            if transfer.is_ok() {
                hung.yielded_at = discarded;
            }
        }
    }
}

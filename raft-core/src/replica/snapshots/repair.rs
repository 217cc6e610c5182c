//! Makes the replicas of an object take the leader's state, which an operator has chosen.
//!
//! The leader compares the replicas (`comparison.rs`), makes those that differ heal (`healing.rs`), and
//! compares them again. It waits for all connected members, and then overrules them at once. If it failed
//! between two of them, the first would heal from the second.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::super::Replica;
use crate::extension::ComparisonMessage;
use crate::types::{Level, LogIndex, NodeId, Term, Time};

/// The progress of a repair. The caller owns it, and drops it to cancel the repair.
#[derive(Debug, Default)]
pub struct ObjectRepair {
    /// The members that were told to take the leader's state.
    pub replaced: Vec<NodeId>,
    /// The members that have not reported their state in the current comparison.
    pub unchecked: Vec<NodeId>,
    object: String,
    term: Option<Term>,
    /// Only a later snapshot counts.
    after: LogIndex,
    /// How many snapshots it has requested.
    attempts: u32,
    retry_at: Time,
}

impl ObjectRepair {
    /// Prepares the repair of the object with this name.
    #[must_use]
    pub fn new(object: &str) -> ObjectRepair {
        ObjectRepair { object: object.into(), ..ObjectRepair::default() }
    }
}

impl Replica {
    /// Advances a repair on the leader. Call this at every heartbeat interval, until it returns true: the
    /// replicas of all connected members are equal then.
    ///
    /// # Errors
    /// Why the repair has ended, and what to do.
    pub fn poll_repair(&mut self, repair: &mut ObjectRepair) -> Result<bool, String> {
        if repair.term.is_none() {
            repair.term = Some(self.consensus.term());
            repair.after = self.consensus.log.last_index();
        }
        self.check_can_repair(repair)?;
        let others = self.consensus.others();
        let interval = self.consensus.timing.election_timeout_max * 2;
        self.snapshots.comparison.paused_until = self.now + interval;
        let compared = self.compared_replicas(&repair.object, repair.after)?;
        repair.unchecked = others.iter().filter(|id| !compared.contains_key(*id)).cloned().collect();

        // Followers ignore a verdict on any snapshot but their latest.
        if self.is_snapshot_pending() {
            return Ok(false);
        }
        if compared.is_empty() || repair.unchecked.iter().any(|id| self.consensus.connected.contains(id)) {
            // A member that is busy or heals skips a snapshot. A new one can restart its transfer, so the
            // intervals grow.
            if repair.retry_at <= self.now && !others.is_empty() {
                repair.attempts += 1;
                repair.retry_at = self.now + (interval + self.snapshots().took * 2) * repair.attempts;
                self.request_comparison();
            }
            return Ok(others.is_empty());
        }
        let differing: Vec<NodeId> =
            others.into_iter().filter(|id| compared.get(id) == Some(&false)).collect();
        let Some(first) = differing.first() else { return Ok(true) };
        if !repair.replaced.is_empty() {
            return Err(format!(
                "the replica of {first} still differs. If that node has restarted, retry. Otherwise, a read \
                 changes the object, a command is not deterministic, or a custom digest covers more than \
                 the data, such as the mark that `save` stores"
            ));
        }
        let term = self.consensus.term();
        let at = self.snapshots.comparison.own.at;
        for follower in &differing {
            let objects = alloc::vec![repair.object.clone()];
            self.send_comparison(follower, ComparisonMessage::Outvoted { term, at, objects });
        }
        repair.replaced = differing;
        repair.after = at.index;
        repair.retry_at = self.now + interval;
        Ok(false)
    }

    fn check_can_repair(&self, repair: &ObjectRepair) -> Result<(), String> {
        let own = &self.consensus.id;
        let snapshots = self.snapshots();
        if !self.consensus.leads() || repair.term != Some(self.consensus.term()) {
            Err(format!("{own} has lost its leadership. Check that it still has the right state, and retry"))
        } else if self.machine.has_halted() {
            Err(format!("{own} has a halted object, so no replica can heal from it: see `client why`"))
        } else if !self.heals_objects() || self.consensus.level() < Level::OBJECT_REPAIR {
            Err(format!("a repair needs snapshots, and cluster version {}", Level::OBJECT_REPAIR))
        } else if let Some(problem) = snapshots.problem.filter(|_| snapshots.missed > repair.after) {
            Err(format!("{own} cannot take a snapshot: {problem}"))
        } else {
            Ok(())
        }
    }
}

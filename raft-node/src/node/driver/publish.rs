//! Publishes the replica's state to the tasks that serve requests.

use raft_core::replica::Role;

use super::Driver;
use crate::node::Leadership;
use crate::node::availability::Unavailable;

impl Driver {
    /// Publishes who leads.
    pub(super) fn publish_leadership(&mut self) {
        let consensus = self.replica.consensus();
        let term = consensus.term();
        let leader = consensus.leader();
        let is_leader = consensus.role() == Role::Leader;
        self.node.shared.leadership.send_if_modified(|seen| {
            let has_changed =
                seen.term != term || seen.leader_id.as_ref() != leader || seen.is_leader != is_leader;
            if has_changed {
                *seen = Leadership { term, leader_id: leader.cloned(), is_leader };
            }
            has_changed
        });
    }

    /// Publishes the progress of snapshots to the tasks that wait for them.
    pub(super) fn publish_snapshots(&mut self) {
        let now = self.replica.snapshots();
        self.node.shared.snapshots.progress.send_if_modified(|seen| {
            let has_changed = *seen != now;
            *seen = now;
            has_changed
        });
    }

    /// Publishes whether the node may serve data, and ends its watches if it may not.
    pub(super) fn publish_availability(&mut self) {
        let now = Unavailable::of(&self.replica);
        let shared = &self.node.shared;
        let has_changed = shared.unavailable.send_if_modified(|seen| std::mem::replace(seen, now) != now);
        if has_changed && let Some(state) = now {
            shared.watchers.end(&state.error(&self.node), false);
        }
    }
}

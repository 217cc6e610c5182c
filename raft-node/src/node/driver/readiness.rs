//! Decides when a start or a deployment is complete. Programs, test clusters and tools read the result in the
//! status.

use std::sync::atomic::Ordering::Relaxed;

use raft_core::parts::ObjectStatus;
use raft_core::replica::{Migration, MigrationState, Role};
use raft_core::types::LogIndex;

use super::Driver;
use crate::api::readiness::{ObjectReadiness, Readiness};

fn is_in_progress(state: MigrationState) -> bool {
    matches!(state, MigrationState::Due | MigrationState::Running)
}

impl Driver {
    /// Notes the objects that have caught up with the cluster since the start.
    #[inline]
    pub(super) fn publish_replayed(&mut self) {
        if self.replay_target.is_none() {
            self.replay_target = self.current_commit_index();
        }
        let Some(target) = self.replay_target else { return };
        for object in self.node.objects().iter().filter(|object| !object.has_replayed.load(Relaxed)) {
            let is_healthy = !object.has_failed() && !object.blocks_reads();
            if is_healthy && self.replica.has_object_replayed(object.name(), target) {
                object.has_replayed.store(true, Relaxed);
            }
        }
    }

    /// The commit index, once it includes everything that was committed before the start.
    fn current_commit_index(&self) -> Option<LogIndex> {
        let consensus = self.replica.consensus();
        let commit = consensus.commit_index();
        let has_caught_up = consensus.role() == Role::Leader || consensus.first_leader_commit()? <= commit;
        let is_of_term = consensus.log().term_at(commit) == Some(consensus.term());
        (has_caught_up && is_of_term && !self.replica.is_starting()).then_some(commit)
    }

    pub(super) fn readiness(&self) -> Readiness {
        let replica = &self.replica;
        let consensus = self.replica.consensus();
        let replayed = self.replay_target.filter(|target| replica.handed_out() >= *target);
        let is_alone = consensus.configuration().voters().eq([consensus.id()]);
        let of_object = |(status, migration): (ObjectStatus<'_>, Migration)| {
            let object = self.node.objects().named(status.address.name())?;
            // The only node also waits for the commands that its last process has left without an outcome.
            let is_replaying = !object.has_replayed.load(Relaxed)
                || (is_alone && replayed.is_none_or(|target| status.applied < target));
            let is_migrating = is_in_progress(migration.state) && (is_alone || migration.is_first);
            let starting = (is_replaying || is_migrating) && !object.has_failed();
            Some((object.name().to_owned(), ObjectReadiness { migration: migration.state, starting }))
        };
        let mut readiness = Readiness {
            complete: false,
            cluster_version_raised: replayed.is_some() && replica.is_level_raised(),
            configuration_durable: replayed.is_some_and(|target| replica.is_configuration_durable(target)),
            objects: replica.objects().zip(replica.migrations()).filter_map(of_object).collect(),
        };
        // The cluster version rises, and a new object starts, only while all members are connected.
        let is_down = |id| !consensus.connected().contains(id) && self.node.links().of(id).error.is_some();
        let is_member_down = consensus.configuration().members().any(|(id, _)| is_down(id));
        let is_done = |it: &ObjectReadiness| match it.migration {
            MigrationState::Due => is_member_down,
            state => !it.starting && !is_in_progress(state),
        };
        readiness.complete = consensus.leader().is_some()
            && (readiness.cluster_version_raised || is_member_down)
            && readiness.configuration_durable
            && readiness.objects.values().all(is_done);
        readiness
    }
}

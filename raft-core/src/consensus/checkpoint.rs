//! The consensus state without its log, for a checkpoint of the replica. The code names every field, so that
//! the compiler reports a forgotten one.

use alloc::vec::Vec;

use super::{Consensus, EntryLog};

impl Consensus {
    /// Copies everything except the log.
    ///
    /// # Panics
    /// When notices wait for the operator: a checkpoint does not store them.
    pub(crate) fn without_log(&self) -> Consensus {
        let Consensus {
            id,
            incarnation,
            configurations,
            timing,
            latency,
            rng,
            now,
            hard_state,
            hard_state_changed,
            log: _,
            snapshots,
            next_snapshot,
            commit_index,
            applied,
            startup,
            cluster_id,
            role,
            election_deadline,
            leader_heard,
            eager_until,
            last_refusals,
            admission,
            connected,
            levels,
            disks,
            lineages,
            renewal,
            readmission,
            given_members,
            disk,
            outbox,
            notices,
            records,
        } = self;
        assert!(notices.is_empty(), "the operator has been told everything");
        Consensus {
            id: id.clone(),
            incarnation: *incarnation,
            configurations: configurations.clone(),
            timing: *timing,
            latency: latency.clone(),
            rng: rng.clone(),
            now: *now,
            hard_state: hard_state.clone(),
            hard_state_changed: *hard_state_changed,
            log: EntryLog::default(),
            snapshots: snapshots.clone(),
            next_snapshot: *next_snapshot,
            commit_index: *commit_index,
            applied: *applied,
            startup: *startup,
            cluster_id: *cluster_id,
            role: role.clone(),
            election_deadline: *election_deadline,
            leader_heard: *leader_heard,
            eager_until: *eager_until,
            last_refusals: last_refusals.clone(),
            admission: admission.clone(),
            connected: connected.clone(),
            levels: levels.clone(),
            disks: disks.clone(),
            lineages: lineages.clone(),
            renewal: *renewal,
            readmission: readmission.clone(),
            given_members: given_members.clone(),
            disk: disk.clone(),
            outbox: outbox.clone(),
            notices: Vec::new(),
            records: records.clone(),
        }
    }

    /// Adds the log, which the checkpoint stored separately.
    pub(crate) fn with_log(self, log: EntryLog) -> Consensus {
        Consensus { log, ..self }
    }
}

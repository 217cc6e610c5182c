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
        assert!(self.notices.is_empty(), "the operator has been told everything");
        Consensus {
            id: self.id.clone(),
            incarnation: self.incarnation,
            configurations: self.configurations.clone(),
            timing: self.timing,
            latency: self.latency.clone(),
            rng: self.rng.clone(),
            now: self.now,
            hard_state: self.hard_state.clone(),
            hard_state_changed: self.hard_state_changed,
            log: EntryLog::default(),
            snapshots: self.snapshots.clone(),
            next_snapshot: self.next_snapshot,
            commit_index: self.commit_index,
            applied: self.applied,
            has_wrong_hash: self.has_wrong_hash,
            has_objects: self.has_objects,
            first_leader_commit: self.first_leader_commit,
            startup: self.startup,
            cluster_id: self.cluster_id,
            role: self.role.clone(),
            election_deadline: self.election_deadline,
            leader_heard: self.leader_heard,
            eager_until: self.eager_until,
            last_refusals: self.last_refusals.clone(),
            admission: self.admission.clone(),
            connected: self.connected.clone(),
            levels: self.levels.clone(),
            disks: self.disks.clone(),
            lineages: self.lineages.clone(),
            renewal: self.renewal,
            readmission: self.readmission.clone(),
            given: self.given.clone(),
            handshakes: self.handshakes.clone(),
            disk: self.disk.clone(),
            outbox: self.outbox.clone(),
            notices: Vec::new(),
            records: self.records.clone(),
        }
    }

    /// Adds the log, which the checkpoint stored separately.
    pub(crate) fn with_log(self, log: EntryLog) -> Consensus {
        Consensus { log, ..self }
    }
}

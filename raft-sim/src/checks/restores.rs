//! Invariants for restored disks, copies and reused names (`world/procedures.rs`, `world/formation.rs`):
//!
//! - *Durability.* If every restored server can dial a running member that has recorded its loss, no leader
//!   lacks an acknowledged write that the disk of one of its voters holds, mounted or not.
//! - *Intact members.* No copy, forked or superseded process changes the incarnation, role or address of an
//!   intact member of a working quorum. The run also checks that these members keep serving.
//! - *One cluster.* Only one cluster acknowledges writes, and only on one branch of its history.

use std::collections::{BTreeMap, BTreeSet};

use raft_core::consensus::MemberRole;
use raft_core::replica::Replica;
use raft_core::types::{ClusterId, Incarnation, NodeId};

use super::fork_safety::WriteList;

/// What must stay as it is for an intact member.
#[derive(Debug)]
pub(crate) struct IntactMember {
    pub(crate) id: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) address: String,
}

/// The state that the invariants protect at present.
#[derive(Debug, Default)]
pub(crate) struct RestoreChecks {
    acknowledged: BTreeSet<u64>,
    /// The writes that every leader must have.
    pub(crate) durable: BTreeSet<u64>,
    /// The intact voters, by host.
    pub(crate) intact: BTreeMap<usize, IntactMember>,
    /// The cluster that acknowledges writes, while only one may.
    pub(crate) writable: Option<WritableCluster>,
}

/// The only cluster that may acknowledge writes.
#[derive(Debug, Default)]
pub(crate) struct WritableCluster {
    /// `None` until the first acknowledgement, if any cluster may be the one.
    id: Option<ClusterId>,
    /// The most writes that a server had applied when it acknowledged one. A restored sole voter that leads
    /// has the same cluster id, but other writes.
    writes: Vec<u64>,
}

impl WritableCluster {
    pub(crate) fn with_id(id: Option<ClusterId>) -> WritableCluster {
        WritableCluster { id, writes: Vec::new() }
    }

    fn check(&mut self, write: u64, replica: &Replica) {
        let cluster = replica.consensus().cluster_id();
        self.id = self.id.or(cluster);
        let is_same_cluster = cluster.is_none() || cluster == self.id;
        assert!(is_same_cluster, "One Cluster: a second cluster acknowledges the write {write}");
        let is_same_branch = WriteList::numbers(replica).zip(&self.writes).all(|(own, known)| own == *known);
        assert!(is_same_branch, "One Cluster: a second branch acknowledges the write {write}");
        let known = self.writes.len();
        self.writes.extend(WriteList::numbers(replica).skip(known));
    }
}

impl RestoreChecks {
    pub(crate) fn note_acknowledged(&mut self, write: u64, by: &Replica) {
        self.acknowledged.insert(write);
        if let Some(writable) = &mut self.writable {
            writable.check(write, by);
        }
    }

    /// The last acknowledged write that a server has applied, if that is on its disk. A server can apply an
    /// entry that only the others have stored yet.
    pub(crate) fn last_acknowledged(&self, replica: &Replica) -> Option<u64> {
        let is_stored = replica.last_applied() <= replica.consensus().log().durable();
        WriteList::numbers(replica).rfind(|write| is_stored && self.acknowledged.contains(write))
    }

    /// Checks the server on a host after its step.
    pub(crate) fn check(&self, at: usize, replica: &Replica) {
        let consensus = replica.consensus();
        let id = consensus.id();
        if consensus.leadership().is_some()
            && consensus.log().term_at(replica.last_applied()) == Some(consensus.term())
        {
            for write in &self.durable {
                let has_it = WriteList::numbers(replica).any(|applied| applied == *write);
                assert!(has_it, "Durability: {id} leads without the acknowledged write {write}");
            }
        }
        let Some(own) = self.intact.get(&at) else { return };
        let takes_part = consensus.admission().is_admitted() && consensus.incarnation() == own.incarnation;
        assert!(takes_part, "Intact Member: {id} was suspended");
        assert!(replica.failed().is_none(), "Intact Member: {id} has failed: {:?}", replica.failed());
        if consensus.leadership().is_none() {
            return;
        }
        for intact in self.intact.values() {
            let member = consensus.configuration().member(&intact.id);
            let is_unchanged = member.is_some_and(|member| {
                member.role == MemberRole::Voter
                    && member.address == intact.address
                    && member.incarnation.is_none_or(|named| named == intact.incarnation)
            });
            assert!(is_unchanged, "Intact Member: {id} has changed {intact:?} to {member:?}");
        }
    }
}

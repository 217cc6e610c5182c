//! Checks that a leader whose disk hangs transfers leadership or steps down. In hashicorp/raft #503, such a
//! leader kept leading, and the cluster could not elect one that worked.

use raft_core::replica::{Replica, Role};
use raft_core::types::Time;

/// Panics if a server still leads others although its disk has been unresponsive for too long. A leader
/// checks its disk at every timer event, so at every heartbeat at the latest.
pub(crate) fn check(replica: &Replica, syncing_since: Option<Time>, now: Time) {
    let consensus = replica.consensus();
    let Some(since) = syncing_since.filter(|_| consensus.role() == Role::Leader) else { return };
    let timing = consensus.timing();
    let longest = timing.election_timeout_max * 2 + timing.heartbeat_interval;
    // A leader that is the only voter may keep leading. So may one whose second voter was added by a change
    // that is not committed yet.
    let (_, committed) = consensus.configuration_at(consensus.commit_index());
    let is_alone = [consensus.configuration(), committed].iter().any(|known| known.voters().count() == 1);
    assert!(
        is_alone || now.since(since) <= longest,
        "Hung Disk: {} leads term {}, and its disk has not answered for {:?}",
        consensus.id(),
        consensus.term(),
        now.since(since)
    );
}

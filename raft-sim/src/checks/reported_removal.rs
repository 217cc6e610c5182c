//! Checks that a server reports its removal only if a committed configuration has removed it. Such a server
//! stops campaigning, and advises its operator to stop it.
//!
//! This runs after every step, because the next message of a leader ends a false report.

use raft_core::consensus::{Consensus, MemberRole, Removed};
use raft_core::types::LogIndex;

use super::leader_completeness::LeaderCompleteness;

pub(crate) fn check(consensus: &Consensus, committed: &LeaderCompleteness) {
    let Some(Removed::ByLog(index) | Removed::ToldBy(_, index)) = consensus.removed() else { return };
    let id = consensus.id();
    let is_true = committed.configuration_at(index).is_some_and(|(committed_at, members)| {
        let role = members.member(id).map(|member| member.role);
        if consensus.log().last_index() == LogIndex::ZERO {
            // Without a log, a server also believes a peer's uncommitted configuration. That is harmless once
            // the joint configuration is committed, because every leader then completes the removal.
            matches!(role, None | Some(MemberRole::Leaving))
        } else {
            role.is_none() && committed_at == index
        }
    });
    assert!(is_true, "False Removal: {id} reports its removal at {index}, and no such change is committed");
    if let Some(Removed::ToldBy(peer, _)) = consensus.removed() {
        let is_newer = index > consensus.configuration_index();
        assert!(is_newer, "False Removal: {id} believes {peer}, although it has a later configuration");
    }
}

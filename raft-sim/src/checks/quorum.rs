//! Defines a quorum independently of the code under test (paper §5.1, §6): more than half of the voters. In a
//! joint configuration, also more than half of the outgoing voters.

use raft_core::consensus::{Configuration, MemberRole};
use raft_core::types::NodeId;

/// Whether the servers for which `holds` returns true are a quorum.
pub(crate) fn is_quorum(configuration: &Configuration, holds: impl Fn(&NodeId) -> bool) -> bool {
    let role = |id: &NodeId| configuration.member(id).map(|member| member.role);
    let more_than_half = |voters: &[&NodeId]| {
        // An outgoing voter that is a learner now has lost its disk, so it does not count.
        let counts = |id: &&&NodeId| role(id).is_some_and(|role| role != MemberRole::Learner) && holds(id);
        voters.iter().filter(counts).count() > voters.len() / 2
    };
    let incoming: Vec<&NodeId> =
        configuration.members().map(|(id, _)| id).filter(|id| role(id) == Some(MemberRole::Voter)).collect();
    let outgoing: Vec<&NodeId> = configuration.outgoing().collect();
    more_than_half(&incoming) && (outgoing.is_empty() || more_than_half(&outgoing))
}

//! Explains members that do not have all data yet.

use std::sync::atomic::Ordering::Relaxed;

use raft_core::consensus::{Consensus, Member};
use raft_core::replica::Replica;
use raft_core::types::NodeId;

use super::formation::awaits_further_vote;
use super::{NodeView, Reason};
use crate::api::error_class::STARTED_AS_SINGLE;
use crate::api::explanation::Detail;

const ADVICE: &str =
    "No action is needed: it catches up automatically. Do not stop another member until then.";

/// Names the members that will get a vote once they have the data. The leader also names those that need a
/// snapshot. Leaves out those that get no data, according to the `known` reasons.
pub(super) fn members(replica: &Replica, known: &[Reason]) -> Vec<Reason> {
    let consensus = replica.consensus();
    let away = known.iter().filter(|reason| matches!(reason.code, "peer_unreachable" | "peer_silent"));
    let is_away = |id: &NodeId| away.clone().any(|reason| reason.node_id.as_ref() == Some(id));
    let has_held_promotions = consensus.configuration().voter_count() == 1
        && known.iter().any(|reason| reason.code == STARTED_AS_SINGLE);
    let is_held = |id: &NodeId| has_held_promotions && awaits_further_vote(consensus, id);
    let reason = |(id, member): (&NodeId, &Member)| {
        let sent = sent(consensus, id);
        // `peer_reachability::unreachable` explains those that were never started.
        let is_to_vote = consensus.awaits_vote(id) && member.incarnation.is_some();
        let detail = match (is_to_vote, sent) {
            (true, None) if is_held(id) => return None,
            (true, None) => format!("{id} is not a voter yet: it is still catching up"),
            (true, Some(bytes)) => {
                format!(
                    "{id} is not a voter yet: it has received {bytes} bytes of the snapshot that it needs"
                )
            }
            (false, Some(bytes)) => {
                format!("{id} is catching up: it has received {bytes} bytes of the snapshot that it needs")
            }
            (false, None) => return None,
        };
        Some(Reason::about(id, "catching_up", detail, ADVICE))
    };
    let is_receiving = replica.snapshots().receiving.is_some();
    // `own` explains this node while it receives.
    let explained = |(id, _): &(&NodeId, &Member)| is_away(id) || (is_receiving && *id == consensus.id());
    consensus.configuration().members().filter(|member| !explained(member)).filter_map(reason).collect()
}

/// Returns how much a follower has of the snapshot that this leader sends to it.
fn sent(consensus: &Consensus, follower: &NodeId) -> Option<u64> {
    Some(consensus.leadership()?.progress().get(follower)?.installing()?.acknowledged)
}

/// Explains that this node is receiving a snapshot.
pub(super) fn own(node_id: &NodeId, replica: &Replica) -> Option<Reason> {
    let received = replica.snapshots().receiving?;
    let detail = Detail::this_node(format!(
        "is catching up: it has received {} bytes of the snapshot that the leader sends",
        received.bytes
    ));
    Some(Reason::about(node_id, "catching_up", detail, ADVICE))
}

/// Explains that this node is applying its log after a restart.
pub(super) fn starting(node_id: &NodeId, replica: &Replica) -> Option<Reason> {
    (replica.is_starting() && replica.failed().is_none()).then(|| {
        let applied = replica.handed_out();
        let committed = replica.consensus().commit_index();
        let detail = Detail::this_node(format!(
            "is starting: it has applied its log up to index {applied} of {committed}"
        ));
        let advice = "Wait for it, and do not stop another member until then.";
        Reason::about(node_id, "catching_up", detail, advice)
    })
}

/// Explains that an object replays the log after a restart. One that hangs or has failed has another reason.
pub(super) fn replaying(NodeView { config, replica, objects, .. }: NodeView<'_>) -> Option<Reason> {
    let status = replica.objects().filter(|it| it.waiting > 0 && !replica.is_starting()).find(|status| {
        objects.named(status.address.name()).is_some_and(|object| {
            !object.has_replayed.load(Relaxed) && !object.has_failed() && object.calls.hung().is_none()
        })
    })?;
    let name = status.address.name();
    let waiting = status.waiting;
    let detail =
        Detail::this_node(format!("is starting: its object {name} has {waiting} commands left to apply"));
    Some(Reason::about(&config.node_id, "catching_up", detail, ADVICE))
}

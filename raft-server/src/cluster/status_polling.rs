//! Polls the nodes' status to follow the state of the local cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use raft_node::client::{Client, ClientConfig, NodeView, Status};
use raft_node::core::types::NodeId;
use tokio::time::sleep;

use super::launch_plan::PlannedNode;

/// The polling interval until the nodes agree on a leader.
const ELECTION_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The polling interval after that.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The timeout of a status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// A leader that all nodes agree on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AgreedLeader {
    /// The leader's id.
    pub(crate) leader: String,
    /// The leader's term.
    pub(crate) term: u64,
}

/// A leader that all members agree on, and the nodes of the command that were removed from the cluster.
#[derive(Debug)]
pub(crate) struct Agreement {
    pub(crate) seen: AgreedLeader,
    pub(crate) removed: BTreeSet<NodeId>,
}

/// Waits until all of `nodes` that respond know the same leader, which responds too. All of `own` must
/// respond. Nodes that were removed from the cluster do not count.
pub(crate) async fn agreement(nodes: Vec<PlannedNode>, own: BTreeSet<NodeId>) -> Agreement {
    let Some(client) = client(&nodes) else { return std::future::pending().await };
    loop {
        let mut known: Vec<Status> =
            client.status_of_all().await.into_iter().filter_map(|view| view.status.ok()).collect();
        known.extend(added_leader(&nodes, &known).await);
        let removed = removed_nodes(&nodes, &known);
        known.retain(|status| removed.iter().all(|id| id.as_str() != status.node_id));
        let responds = |id: &NodeId| known.iter().any(|status| status.node_id == id.as_str());
        let is_whole = own.difference(&removed).all(responds);
        if let Some(seen) = agreed(&known).filter(|_| is_whole) {
            return Agreement { seen, removed };
        }
        sleep(ELECTION_POLL_INTERVAL).await;
    }
}

/// Returns the status of the leader, if that is a member which the user has added.
async fn added_leader(nodes: &[PlannedNode], known: &[Status]) -> Option<Status> {
    let latest = known.iter().filter(|status| status.leader_id.is_some()).max_by_key(|status| status.term)?;
    if nodes.iter().any(|node| Some(node.node_id.as_str()) == latest.leader_id.as_deref()) {
        return None;
    }
    client_of(vec![latest.leader_address.clone()?])?.status_of_all().await.pop()?.status.ok()
}

/// Returns the nodes that the latest leader does not list as members.
fn removed_nodes(nodes: &[PlannedNode], known: &[Status]) -> BTreeSet<NodeId> {
    let leaders = known.iter().filter(|status| status.state == "leader");
    let Some(leader) = leaders.max_by_key(|status| status.term) else { return BTreeSet::new() };
    let is_removed = |id: &NodeId| leader.members.iter().all(|member| member.node_id != id.as_str());
    nodes.iter().map(|node| node.node_id.clone()).filter(is_removed).collect()
}

/// Waits until those of `members` that respond have agreed on another leader, or on another term of this one.
pub(crate) async fn change(members: Vec<PlannedNode>, known: AgreedLeader) -> Agreement {
    loop {
        sleep(IDLE_POLL_INTERVAL).await;
        let agreement = agreement(members.clone(), BTreeSet::new()).await;
        if agreement.seen != known {
            return agreement;
        }
    }
}

/// Returns the members that respond, including those that the user started.
pub(crate) async fn reachable_nodes(members: Vec<PlannedNode>) -> Vec<PlannedNode> {
    let Some(client) = client(&members) else { return members };
    let views = client.status_of_all().await;
    let results = |(member, view): &(PlannedNode, NodeView)| {
        view.status.as_ref().is_ok_and(|status| status.node_id == member.node_id.as_str())
    };
    members.into_iter().zip(views).filter(results).map(|(member, _)| member).collect()
}

/// Waits until no member has responded in two consecutive polls. A single missing response may mean that a
/// node is busy.
pub(crate) async fn all_unreachable(members: Vec<PlannedNode>) {
    let mut silent = 0;
    while silent < 2 {
        sleep(STATUS_TIMEOUT).await;
        silent = if reachable_nodes(members.clone()).await.is_empty() { silent + 1 } else { 0 };
    }
}

/// Explains in one sentence why there is no leader.
pub(crate) async fn why(members: &[PlannedNode]) -> String {
    match client(members) {
        None => "no node is left".to_owned(),
        Some(client) => match client.why().await {
            Ok(explanation) => explanation.summary,
            Err(error) => error.to_string(),
        },
    }
}

fn client(members: &[PlannedNode]) -> Option<Client> {
    client_of(members.iter().map(PlannedNode::address).collect())
}

fn client_of(endpoints: Vec<String>) -> Option<Client> {
    Client::new(ClientConfig { endpoints, timeout: STATUS_TIMEOUT, ..ClientConfig::default() }).ok()
}

/// Returns the leader if all these nodes follow it in the same term.
pub(crate) fn agreed(views: &[Status]) -> Option<AgreedLeader> {
    // Nodes may still name a leader that was just killed, so the leader itself must respond.
    let leader = views.iter().find(|view| view.state == "leader")?;
    let follows =
        |view: &Status| view.term == leader.term && view.leader_id.as_ref() == Some(&leader.node_id);
    views.iter().all(follows).then(|| AgreedLeader { leader: leader.node_id.clone(), term: leader.term })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(node_id: &str, state: &str, term: u64, leader: Option<&str>) -> Status {
        let leader_id = leader.map(str::to_owned);
        Status { node_id: node_id.into(), state: state.into(), term, leader_id, ..Status::default() }
    }

    #[test]
    fn all_nodes_must_agree_on_a_live_leader() {
        let a = view("a", "leader", 2, Some("a"));
        let b = view("b", "follower", 2, Some("a"));
        assert_eq!(agreed(&[b.clone(), a.clone()]), Some(AgreedLeader { leader: "a".into(), term: 2 }));
        for other in [
            view("c", "follower", 1, Some("a")),
            view("c", "follower", 2, Some("b")),
            view("c", "candidate", 2, None),
            view("c", "leader", 1, Some("c")),
        ] {
            assert_eq!(agreed(&[a.clone(), b.clone(), other.clone()]), None, "{other:?}");
        }
        assert_eq!(agreed(std::slice::from_ref(&b)), None, "the leader is not among them");
        assert_eq!(agreed(&[]), None);
    }
}

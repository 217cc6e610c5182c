//! Asks the nodes for the state of their cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use raft_node::client::{Client, ClientConfig, NodeView, Status};
use raft_node::core::types::NodeId;
use tokio::time::sleep;

use super::plan::Member;

/// How often the nodes are asked until they agree.
const POLL: Duration = Duration::from_millis(50);
/// How often they are asked after that.
const LOOK: Duration = Duration::from_millis(250);
/// How long a node may take to answer.
const ANSWER: Duration = Duration::from_secs(1);

/// A leader that all nodes agree on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Agreement {
    /// The leader's id.
    pub(crate) leader: String,
    /// The leader's term.
    pub(crate) term: u64,
}

/// Waits until all of `members` that answer know the same leader, and the leader is among them. All of `own`
/// must answer.
pub(crate) async fn agreement(members: Vec<Member>, own: BTreeSet<NodeId>) -> Agreement {
    let Some(client) = client(&members) else { return std::future::pending().await };
    loop {
        let views = client.status_of_all().await;
        let is_missing =
            |(member, view): (&Member, &NodeView)| view.status.is_err() && own.contains(&member.node_id);
        let is_whole = !members.iter().zip(&views).any(is_missing);
        let known: Vec<Status> = views.into_iter().filter_map(|view| view.status.ok()).collect();
        if let Some(agreement) = agreed(&known).filter(|_| is_whole) {
            return agreement;
        }
        sleep(POLL).await;
    }
}

/// Waits until those of `members` that answer have agreed on another leader, or on another term of this one.
pub(crate) async fn change(members: Vec<Member>, known: Agreement) -> Agreement {
    loop {
        sleep(LOOK).await;
        let seen = agreement(members.clone(), BTreeSet::new()).await;
        if seen != known {
            return seen;
        }
    }
}

/// Returns the members that answer, including those that the user started.
pub(crate) async fn answering(members: Vec<Member>) -> Vec<Member> {
    let Some(client) = client(&members) else { return members };
    let views = client.status_of_all().await;
    let answers = |(member, view): &(Member, NodeView)| {
        view.status.as_ref().is_ok_and(|status| status.node_id == member.node_id.as_str())
    };
    members.into_iter().zip(views).filter(answers).map(|(member, _)| member).collect()
}

/// Waits until no member answers twice in a row. A single missing answer may mean that a node is busy.
pub(crate) async fn silence(members: Vec<Member>) {
    let mut silent = 0;
    while silent < 2 {
        sleep(ANSWER).await;
        silent = if answering(members.clone()).await.is_empty() { silent + 1 } else { 0 };
    }
}

/// Explains in one sentence why there is no leader.
pub(crate) async fn why(members: &[Member]) -> String {
    match client(members) {
        None => "no node is left".to_owned(),
        Some(client) => match client.why().await {
            Ok(explanation) => explanation.summary,
            Err(error) => error.to_string(),
        },
    }
}

fn client(members: &[Member]) -> Option<Client> {
    let endpoints = members.iter().map(Member::address).collect();
    Client::new(ClientConfig { endpoints, timeout: ANSWER, ..ClientConfig::default() }).ok()
}

/// Returns the leader if all these nodes follow it in the same term.
pub(crate) fn agreed(views: &[Status]) -> Option<Agreement> {
    // Nodes may still name a leader that was just killed, so the leader itself must answer.
    let leader = views.iter().find(|view| view.state == "leader")?;
    let follows =
        |view: &Status| view.term == leader.term && view.leader_id.as_ref() == Some(&leader.node_id);
    views.iter().all(follows).then(|| Agreement { leader: leader.node_id.clone(), term: leader.term })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(node_id: &str, state: &str, term: u64, leader: Option<&str>) -> Status {
        let leader_id = leader.map(str::to_owned);
        Status { node_id: node_id.into(), state: state.into(), term, leader_id, ..Status::default() }
    }

    #[test]
    fn all_must_know_the_same_living_leader() {
        let a = view("a", "leader", 2, Some("a"));
        let b = view("b", "follower", 2, Some("a"));
        assert_eq!(agreed(&[b.clone(), a.clone()]), Some(Agreement { leader: "a".into(), term: 2 }));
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

//! Diagnoses unreachable and unresponsive peers, with advice for the operator.

use std::time::Duration;

use raft_common::api::protocol::previous_release::PEER_REFUSES;
use raft_common::system::setting_names::SettingNames;
use raft_core::consensus::{Consensus, MemberRole};
use raft_core::replica::Role;
use raft_core::types::{NodeId, Time};

use super::quorum_loss::RECOVER_ADVICE;
use super::{Reason, members};
use crate::api::explanation::Detail;
use crate::node::transport::{ConnectFailureKind, LinkStates};
use crate::settings::config::{Config, is_loopback, split_address};

/// A leader considers a follower unresponsive after this long, or after an election timeout if that is
/// longer. Followers respond to every heartbeat, and at least two heartbeats fit into an election timeout.
const MIN_SILENCE: Duration = Duration::from_secs(1);

/// Whether this node can send to the leader that it hears. Otherwise it does not really follow.
pub(super) fn has_leader(consensus: &Consensus) -> bool {
    let leader = consensus.leader();
    leader.is_some_and(|leader| leader == consensus.id() || consensus.connected().contains(leader))
}

/// Whether this leader is connected to a follower and hears it. An open connection is not enough: the kernel
/// keeps it while the process at the other end is paused.
pub(super) fn is_reachable(consensus: &Consensus, peer: &NodeId, states: &LinkStates, now: Time) -> bool {
    let opened = states.of(peer).opened;
    opened.is_some_and(|opened| silence(consensus, peer, opened.elapsed(), now).is_none())
}

/// Returns for how long this leader has not heard a follower, if that is too long. The follower also has this
/// much time after a new connection.
fn silence(consensus: &Consensus, peer: &NodeId, connected_for: Duration, now: Time) -> Option<Duration> {
    let progress = consensus.leadership()?.progress().get(peer)?;
    let silence = now.since(progress.last_contact).min(connected_for);
    (silence >= MIN_SILENCE.max(consensus.timing().election_timeout_max)).then_some(silence)
}

/// Explains a peer to which there is no connection.
pub(super) fn unreachable(
    config: &Config,
    consensus: &Consensus,
    peer: &NodeId,
    states: &LinkStates,
) -> Option<Reason> {
    let state = states.of(peer);
    let error = state.error?;
    let address = members::address_of(config, consensus, peer);
    let is_there = |id: &NodeId| id == consensus.id() || consensus.connected().contains(id);
    // Only a quorum can replace a member.
    let can_replace = consensus.configuration().has_majority(is_there) || consensus.leader().is_some();
    let is_remote = split_address(&address).is_ok_and(|(host, _)| !is_loopback(host));
    let SettingNames { host, peers, join, .. } = config.setting_names;
    let running = if is_remote {
        format!("is running with a {host} that includes this address")
    } else {
        "is running".to_owned()
    };
    let flag = if config.peers.contains_key(peer) { format!("the same {peers}") } else { join.to_string() };
    let advice = match state.obstacle {
        ConnectFailureKind::Duplicate => {
            let detail =
                Detail::this_nodes(format!("data directory is a copy of one that is in use: {error}"));
            let advice = "Stop this process, which opens no more connections. To use it instead of the other \
                          one, stop that one and restart this one.";
            return Some(Reason::about(&config.node_id, "duplicate", detail, advice));
        }
        // Another member knows of a later configuration. The peer may have left the cluster.
        _ if consensus.admission().awaited_by().is_some() => return None,
        _ if consensus.superseded_process(peer).is_some() => {
            format!("Start {peer} there if its host still exists. Otherwise replace it.")
        }
        ConnectFailureKind::Silent => {
            let detail = format!("{peer} is connected but has not responded at {address}: {error}");
            return silent(consensus, peer, detail);
        }
        ConnectFailureKind::Refusal if never_joined(consensus, peer) => format!(
            "{PEER_REFUSES}: fix the problem that it reports, start {peer} with {flag} at an address of its \
             own, or remove it with raft-server client members remove {peer}."
        ),
        ConnectFailureKind::Refusal => {
            format!("{PEER_REFUSES}: fix the problem that it reports, or the address of {peer} in {peers}.")
        }
        ConnectFailureKind::Tls => format!(
            "{PEER_REFUSES}. Either no member uses TLS, or all of them do, with valid certificates from the \
             same certificate authority and correct clocks."
        ),
        ConnectFailureKind::Network if never_joined(consensus, peer) => format!(
            "{peer} was added but has not been started yet: start it at {address} with {flag}, or remove it \
             with raft-server client members remove {peer}."
        ),
        ConnectFailureKind::Name => {
            format!("Check that the name in {address} is right, and that DNS resolves it on this host.")
        }
        ConnectFailureKind::Network if consensus.cluster_id().is_some() && !can_replace => format!(
            "Check that {peer} {running}, and that no firewall blocks it. If there is no quorum because \
             disks are permanently lost, {RECOVER_ADVICE}."
        ),
        ConnectFailureKind::Network if consensus.cluster_id().is_some() => format!(
            "Check that {peer} {running}, and that no firewall blocks it. If its host is lost, replace it \
             with raft-server client members replace {peer} NEW_NAME HOST:PORT."
        ),
        ConnectFailureKind::Network => format!(
            "Check that {peer} {running}, that {address} is right in {peers}, and that no firewall blocks \
             it."
        ),
    };
    let detail = format!("{peer} cannot be reached at {address}: {error}");
    let is_refused = matches!(state.obstacle, ConnectFailureKind::Refusal | ConnectFailureKind::Tls)
        && consensus.superseded_process(peer).is_none();
    Some(Reason { is_refused, ..Reason::about(peer, "peer_unreachable", detail, advice) })
}

/// Whether a server at a peer's address has refused the last connection. Starting the peer would not help.
pub(super) fn is_refusing(peer: &NodeId, states: &LinkStates) -> bool {
    let state = states.of(peer);
    state.error.is_some() && matches!(state.obstacle, ConnectFailureKind::Refusal | ConnectFailureKind::Tls)
}

/// Whether a peer was added to the cluster but has never connected.
fn never_joined(consensus: &Consensus, peer: &NodeId) -> bool {
    let member = consensus.configuration().member(peer);
    member.is_some_and(|member| member.role == MemberRole::Learner && member.incarnation.is_none())
}

/// Explains a peer that is connected but does not respond this candidate.
pub(super) fn silent_voter(consensus: &Consensus, peer: &NodeId, states: &LinkStates) -> Option<Reason> {
    let stands = matches!(consensus.role(), Role::PreCandidate | Role::Candidate);
    let answered = consensus.has_vote_of(peer) || consensus.vote_refusals().contains_key(peer);
    let is_silent = stands && !answered && states.of(peer).opened.is_some();
    is_silent.then(|| silent(consensus, peer, format!("{peer} is connected but has not responded")))?
}

/// Explains a follower that is connected but does not respond this leader.
pub(super) fn silent_follower(
    consensus: &Consensus,
    peer: &NodeId,
    states: &LinkStates,
    now: Time,
) -> Option<Reason> {
    let waited = silence(consensus, peer, states.of(peer).opened?.elapsed(), now)?.as_millis();
    silent(consensus, peer, format!("{peer} is connected but has not responded for {waited} ms"))
}

/// `unwelcome` explains a peer that this node refuses.
fn silent(consensus: &Consensus, peer: &NodeId, detail: String) -> Option<Reason> {
    (!consensus.admission().refusals().contains_key(peer)).then(|| {
        let advice = format!(
            "Check whether {peer} is paused (SIGSTOP, a debugger), its disk hangs, it cannot connect to this \
             node, or the network takes longer than the election timeout. Its log may say more."
        );
        Reason::about(peer, "peer_silent", detail, advice)
    })
}

#[cfg(test)]
mod tests {
    use raft_core::consensus::Timing;
    use raft_core::types::Level;

    use super::super::vote_latency::tests::Cluster;
    use super::*;

    /// The followers that a leader considers unresponsive, assuming long-established connections.
    fn missed(cluster: &Cluster) -> Vec<NodeId> {
        let of_leader = |leader: &Consensus| {
            let followers = leader.leadership().map(|leadership| leadership.progress().keys().cloned());
            let is_missed =
                |peer: &NodeId| silence(leader, peer, Duration::from_hours(1), cluster.now).is_some();
            followers.into_iter().flatten().filter(is_missed).collect::<Vec<_>>()
        };
        cluster.members().flat_map(of_leader).collect()
    }

    #[test]
    fn only_unresponsive_followers_are_reported() {
        for (min, max, heartbeat) in [(150, 300, 50), (2_000, 2_100, 1_000), (30_000, 60_000, 15_000)] {
            let [election_timeout_min, election_timeout_max, heartbeat_interval] =
                [min, max, heartbeat].map(Duration::from_millis);
            let timing = Timing { election_timeout_min, election_timeout_max, heartbeat_interval };
            let mut cluster = Cluster::new(timing, Duration::from_millis(20), Level::LATEST);
            let mut led = 0;
            for _ in 0..200 {
                cluster.run(heartbeat_interval / 7);
                assert_eq!(missed(&cluster), [], "{timing:?}");
                led += usize::from(cluster.leader().is_some());
            }
            assert!(led > 50, "a leader was there most of the time: {timing:?}");
            let leader = cluster.leader().unwrap().0;
            let paused = cluster.members().map(Consensus::id).find(|id| **id != leader).unwrap().clone();
            cluster.pause(&paused);
            cluster.run(MIN_SILENCE.max(election_timeout_max) + heartbeat_interval);
            assert_eq!(missed(&cluster), std::slice::from_ref(&paused), "{timing:?}");
            let consensus = cluster.members().find(|member| *member.id() == leader).unwrap();
            assert_eq!(
                silence(consensus, &paused, Duration::ZERO, cluster.now),
                None,
                "it has just connected"
            );
        }
    }
}

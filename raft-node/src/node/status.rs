//! Creates the node's status.

use std::collections::BTreeMap;

use raft_core::consensus::Consensus;
use raft_core::consensus::progress::{Progress, ReplicationState};
use raft_core::kv::Store;
use raft_core::parts;
use raft_core::replica::{MigrationState, Replica, Role, SnapshotPart, SnapshotProgress};
use raft_core::types::{Level, LogIndex, NodeId, StateHash, Term, Time};

use super::{MachineStatus, Node, ObjectStatus, PeerStatus, Reason, Status, members, peer_reachability};
use crate::api::readiness::{ObjectReadiness, Readiness};
use crate::log_line::escape_controls;
use crate::machine::RunningObject;
use crate::node::transport::LinkStates;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// `problems` is what is wrong at present.
pub(super) fn of(node: &Node, replica: &Replica, problems: Vec<Reason>, now: Time) -> Status {
    let config = node.config();
    let consensus = replica.consensus();
    let log = consensus.log();
    Status {
        node_id: config.node_id.clone(),
        state: consensus.role(),
        term: consensus.term(),
        leader_id: consensus.leader().cloned(),
        leader_address: consensus.leader().map(|leader| members::address_of(config, consensus, leader)),
        voted_for: consensus.hard_state().voted_for.clone(),
        commit_index: consensus.commit_index(),
        last_applied: replica.last_applied(),
        applied_hash: replica.applied_hash(),
        last_log_index: log.last_index(),
        last_log_term: log.last_term(),
        log_length: log.last_index().0 - log.base().index.0,
        snapshot_index: replica.snapshots().index,
        first_log_index: log.first_index(),
        state_machine: machine(node),
        objects: replica.objects().map(object).collect(),
        keys: replica.machine().map_or(0, Store::keys),
        uptime_ms: millis(now),
        version: VERSION,
        level: consensus.level(),
        latest_level: consensus.supported_level(),
        cluster_id: consensus.cluster_id(),
        failed: replica.failed().map(escape_controls),
        diverged_index: replica.diverged().map(|divergence| divergence.index),
        members: members::of_replica(config, replica).members,
        snapshots: replica.snapshots(),
        problems,
        peers: peers(replica, node.links(), now),
    }
}

/// Returns the status of a node whose thread does not respond. `problems` says why.
pub(super) fn of_unresponsive(node: &Node, problems: Vec<Reason>, failure: Option<String>) -> Status {
    let config = node.config();
    Status {
        node_id: config.node_id.clone(),
        state: Role::Follower,
        term: Term(0),
        leader_id: None,
        leader_address: None,
        voted_for: None,
        commit_index: LogIndex::ZERO,
        last_applied: LogIndex::ZERO,
        applied_hash: StateHash::default(),
        last_log_index: LogIndex::ZERO,
        last_log_term: Term(0),
        log_length: 0,
        snapshot_index: LogIndex::ZERO,
        first_log_index: LogIndex::ZERO,
        state_machine: machine(node),
        objects: node.objects().iter().map(unseen_object).collect(),
        keys: 0,
        uptime_ms: millis(node.now()),
        version: VERSION,
        level: Level::FIRST,
        latest_level: Level::LATEST,
        cluster_id: None,
        problems,
        failed: failure.as_deref().map(escape_controls),
        diverged_index: None,
        members: node.members().members,
        snapshots: SnapshotProgress::default(),
        peers: BTreeMap::new(),
    }
}

/// Returns the readiness of such a node. Its thread waits while an object restores a snapshot.
pub(super) fn readiness_of_unresponsive(node: &Node) -> Readiness {
    let of_object = |object: &RunningObject| {
        let migration =
            if object.current() == object.latest { MigrationState::Done } else { MigrationState::Due };
        (object.name().to_owned(), ObjectReadiness { migration, starting: node.is_running() })
    };
    Readiness { objects: node.objects().iter().map(of_object).collect(), ..Readiness::default() }
}

fn machine(node: &Node) -> Option<MachineStatus> {
    let running = node.objects().default_object()?;
    let name = running.name().to_owned();
    Some(MachineStatus { name, version: running.current().max(1), latest_version: running.latest })
}

fn object(
    parts::ObjectStatus { address, version, latest, applied, waiting, .. }: parts::ObjectStatus<'_>,
) -> ObjectStatus {
    let name = address.name().to_owned();
    ObjectStatus { name, version, latest_version: latest, last_applied: applied, waiting: waiting as u64 }
}

/// Returns what is known about an object without the replica.
fn unseen_object(running: &RunningObject) -> ObjectStatus {
    let RunningObject { address, latest, .. } = running;
    let version = running.current();
    let applied = LogIndex::ZERO;
    object(parts::ObjectStatus {
        address,
        version,
        latest: *latest,
        applied,
        waiting: 0,
        revision: applied,
        has_work: false,
    })
}

fn millis(time: Time) -> u64 {
    time.as_micros() / 1000
}

/// Returns how many entries of the leader's log a follower does not have on its disk, as far as the leader
/// knows. A new leader does not know how far the others are, and its log may begin at a very high index.
pub(super) fn lag(leader: &Consensus, follower: &Progress) -> u64 {
    let log = leader.log();
    log.last_index().0.saturating_sub(follower.match_index.max(log.base().index).0)
}

fn peers(replica: &Replica, states: &LinkStates, now: Time) -> BTreeMap<NodeId, PeerStatus> {
    let consensus = replica.consensus();
    let Some(leadership) = consensus.leadership() else { return BTreeMap::new() };
    let peer = |(id, progress): (&NodeId, &Progress)| {
        let contact = now.since(progress.last_contact).as_millis();
        let status = PeerStatus {
            match_index: progress.match_index,
            next_index: progress.next_index,
            agreed_index: replica.agreed_index(id),
            last_contact_ms: progress.answered.then(|| u64::try_from(contact).unwrap_or(u64::MAX)),
            reachable: peer_reachability::is_reachable(consensus, id, states, now),
            state: match progress.state {
                ReplicationState::Probe { .. } => "probe",
                ReplicationState::Replicate(_) => "replicate",
                ReplicationState::Snapshot(_) => "snapshot",
            },
            lag: lag(replica.consensus(), progress),
            snapshot: progress.installing().map(|installing| SnapshotPart {
                index: installing.snapshot.index,
                bytes: installing.acknowledged,
            }),
        };
        (id.clone(), status)
    };
    leadership.progress().iter().map(peer).collect()
}

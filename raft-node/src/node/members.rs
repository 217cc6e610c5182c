//! Lists the members and their addresses for the rest of the node.

use raft_core::consensus::{Admission, Configuration, Consensus, MemberRole};
use raft_core::replica::Replica;
use raft_core::types::{LogIndex, NodeId};

use super::{MemberStatus, Members};
use crate::node::transport::Addresses;
use crate::settings::config::Config;

/// The input of [`of_replica`] and [`to_dial`]. `introduced` has the addresses that peers have given. Each
/// call takes about a microsecond, which matters in a short iteration, so the driver calls them only if this
/// has changed.
#[derive(Debug, Default)]
pub(super) struct MembershipCache {
    configuration: Configuration,
    index: LogIndex,
    introduced: Vec<(NodeId, String)>,
    /// The roles while they differ from those in the configuration.
    roles: Vec<Option<MemberRole>>,
    is_known: bool,
    /// Where members were found that the log has at other addresses.
    heard: Vec<(NodeId, String)>,
}

impl MembershipCache {
    /// Whether the input has changed since the last call. True for the first call.
    pub(super) fn has_changed(&mut self, replica: &Replica) -> bool {
        let consensus = replica.consensus();
        let introduced = || introduced(consensus.admission());
        let unsettled = (!consensus.are_roles_settled()).then(|| consensus.configuration().members());
        let roles: Vec<_> = unsettled.into_iter().flatten().map(|(id, _)| consensus.role_of(id)).collect();
        let is_same = self.is_known
            && self.index == consensus.configuration_index()
            && self.configuration == *consensus.configuration()
            && self.roles == roles
            && self.introduced.iter().map(|(id, address)| (id, address)).eq(introduced());
        if !is_same {
            *self = MembershipCache {
                configuration: consensus.configuration().clone(),
                index: consensus.configuration_index(),
                introduced: introduced().map(|(id, address)| (id.clone(), address.clone())).collect(),
                roles,
                is_known: true,
                heard: std::mem::take(&mut self.heard),
            };
        }
        !is_same
    }

    /// Records that a member was found at this address.
    pub(super) fn heard(&mut self, peer: NodeId, address: String) {
        let found = (peer, address);
        if !self.heard.contains(&found) {
            self.heard.push(found);
            self.is_known = false;
        }
    }

    /// Adds the addresses at which members were found.
    pub(super) fn with_heard(&self, mut all: Addresses) -> Addresses {
        for (id, address) in &self.heard {
            if let Some(known) = all.get_mut(id).filter(|known| !known.contains(address)) {
                known.push(address.clone());
            }
        }
        all
    }
}

/// The addresses that members have given in their introductions.
fn introduced(admission: &Admission) -> impl Iterator<Item = (&NodeId, &String)> {
    admission.introduced().iter().chain(admission.unlisted()).map(|(id, peer)| (id, &peer.address))
}

/// Lists the members of the configuration in force.
pub(super) fn of_replica(config: &Config, replica: &Replica) -> Members {
    let consensus = replica.consensus();
    let member = |(id, member): (&NodeId, &raft_core::consensus::Member)| MemberStatus {
        node_id: id.clone(),
        address: address_of(config, consensus, id),
        role: match consensus.role_of(id).unwrap_or_default() {
            MemberRole::Voter => "voter",
            MemberRole::Learner => "learner",
            MemberRole::Leaving => "leaving",
        },
        priority: member.priority,
    };
    Members {
        configuration_index: consensus.configuration_index(),
        members: consensus.configuration().members().map(member).collect(),
    }
}

/// Returns a member's address in the log. It is empty if `--peers` replaces all addresses: this node may be a
/// copy, which must not contact the original cluster.
fn address_in_log<'a>(consensus: &'a Consensus, id: &NodeId) -> &'a str {
    let member = consensus.configuration().member(id).filter(|_| !consensus.is_relocated());
    member.map_or("", |member| &member.address)
}

/// Returns a member's address: from the log, or from `--peers` if the log has none.
pub(super) fn address_of(config: &Config, consensus: &Consensus, id: &NodeId) -> String {
    let in_log = address_in_log(consensus, id);
    match config.peers.get(id) {
        _ if *id == config.node_id => config.advertised(),
        Some(listed) if in_log.is_empty() => listed.clone(),
        _ => in_log.to_owned(),
    }
}

/// Returns the peers to connect to, with their addresses. They are the other members, and unlisted members
/// from a newer configuration. If the log, `--peers` and the member itself give different addresses, all are
/// tried. A member may have moved since the log or `--peers` was written, and without a leader the log does
/// not change.
pub(super) fn to_dial(config: &Config, replica: &Replica) -> Addresses {
    let consensus = replica.consensus();
    let mut all = Addresses::new();
    let mut add = |id: &NodeId, address: &str| {
        let addresses = all.entry(id.clone()).or_default();
        if !address.is_empty() && !addresses.iter().any(|known| known == address) {
            addresses.push(address.to_owned());
        }
    };
    for (id, _) in consensus.configuration().members() {
        add(id, address_in_log(consensus, id));
        if let Some(listed) = config.peers.get(id) {
            add(id, listed);
        }
        if let Some(hello) = consensus.admission().introduced().get(id) {
            add(id, &hello.address);
        }
    }
    for (id, peer) in consensus.admission().unlisted() {
        add(id, &peer.address);
    }
    all.remove(&config.node_id);
    all.retain(|_, addresses| !addresses.is_empty());
    all
}

#[cfg(test)]
mod tests {
    use raft_core::consensus::Timing;
    use raft_core::kv::Store;
    use raft_core::log::{Identity, LogOptions, create};
    use raft_core::message::{Hello, Message};
    use raft_core::replica::{Event, Options, RecoveredState, SnapshotEvery};
    use raft_core::types::{ClusterId, Incarnation, Time};

    use super::*;

    #[test]
    fn an_address_that_a_peer_gives_is_a_change() {
        let id = |name: &str| NodeId::new(name).unwrap();
        let identity = Identity::new(id("n1"), Incarnation(1));
        let (writer, _) = create(&identity, LogOptions::default());
        let options = Options {
            level: raft_core::types::Level::FIRST,
            configuration: Configuration::new([id("n1"), id("n2")]),
            timing: Timing::default(),
            seed: 1,
            now: Time::ZERO,
            snapshot_every: SnapshotEvery::default(),
        };
        let mut replica =
            Replica::new(RecoveredState::fresh(identity, writer), Box::new(Store::new()), options);
        let mut membership = MembershipCache::default();
        let mut comes = |from: &str, port: u16| {
            let members = ["n1", "n2", "n3"].map(id).to_vec();
            let address = format!("localhost:{port}");
            let cluster_id = Some(ClusterId(1));
            let configuration_index = LogIndex(7);
            let hello = Hello { cluster_id, members, configuration_index, address, ..Hello::default() };
            let message = Message::Hello(hello);
            replica
                .step(Time::ZERO, Event::Received { from: id(from), incarnation: Incarnation(3), message });
            replica.drain();
            (membership.has_changed(&replica), membership.has_changed(&replica), to_dial(&config(), &replica))
        };
        let there = |all: &[(&str, u16)]| -> Addresses {
            all.iter().map(|(name, port)| (id(name), vec![format!("localhost:{port}")])).collect()
        };
        // n3 is not in the log yet.
        assert_eq!(comes("n3", 1), (true, false, there(&[("n3", 1)])));
        assert_eq!(comes("n3", 1), (false, false, there(&[("n3", 1)])));
        assert_eq!(comes("n3", 2), (true, false, there(&[("n3", 2)])));
        // Without a leader, the log does not get the new address of n2.
        assert_eq!(comes("n2", 4), (true, false, there(&[("n2", 4), ("n3", 2)])));
        assert_eq!(comes("n2", 5), (true, false, there(&[("n2", 5), ("n3", 2)])));
    }

    fn config() -> Config {
        Config::new(NodeId::new("n1").unwrap(), 1)
    }
}

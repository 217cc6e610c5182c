//! Lists the members and their addresses for the rest of the node.

use raft_core::consensus::{Admission, Configuration, Consensus, MemberRole, PeerIntroduction};
use raft_core::replica::Replica;
use raft_core::types::{LogIndex, NodeId};

use super::{MemberStatus, Members};
use crate::node::transport::Routes;
use crate::settings::config::Config;

/// The input of [`of_replica`] and `Consensus::routes`. Each call takes about a microsecond, which matters in
/// a short iteration, so the driver calls them only if this has changed.
#[derive(Debug, Default)]
pub(super) struct MembershipCache {
    configuration: Configuration,
    index: LogIndex,
    introduced: Vec<(NodeId, PeerIntroduction)>,
    /// Whether the data directory is new, and whether the configuration is outdated.
    flags: (bool, bool),
    /// The roles while they differ from those in the configuration.
    roles: Vec<Option<MemberRole>>,
    is_known: bool,
    /// Where members were found that the log has at other addresses.
    discovered: Vec<(NodeId, String)>,
}

impl MembershipCache {
    /// Whether the input has changed since the last call. True for the first call.
    pub(super) fn has_changed(&mut self, replica: &Replica) -> bool {
        let consensus = replica.consensus();
        let introduced = || introduced(consensus.admission());
        let unsettled = (!consensus.are_roles_settled()).then(|| consensus.configuration().members());
        let roles: Vec<_> = unsettled.into_iter().flatten().map(|(id, _)| consensus.role_of(id)).collect();
        let flags = (consensus.has_new_directory(), consensus.has_outdated_configuration());
        let is_same = self.is_known
            && self.flags == flags
            && self.index == consensus.configuration_index()
            && self.configuration == *consensus.configuration()
            && self.roles == roles
            && self.introduced.iter().map(|(id, hello)| (id, hello)).eq(introduced());
        if !is_same {
            *self = MembershipCache {
                configuration: consensus.configuration().clone(),
                index: consensus.configuration_index(),
                introduced: introduced().map(|(id, hello)| (id.clone(), hello.clone())).collect(),
                flags,
                roles,
                is_known: true,
                discovered: std::mem::take(&mut self.discovered),
            };
        }
        !is_same
    }

    /// Records that a member was found at this address.
    pub(super) fn add_discovered(&mut self, peer: NodeId, address: String) {
        let found = (peer, address);
        if !self.discovered.contains(&found) {
            self.discovered.push(found);
            self.is_known = false;
        }
    }

    /// Adds the addresses at which members were found.
    pub(super) fn with_discovered(&self, mut all: Routes) -> Routes {
        for (id, address) in &self.discovered {
            if let Some(route) = all.get_mut(id).filter(|route| !route.addresses.contains(address)) {
                route.addresses.push(address.clone());
            }
        }
        all
    }
}

/// The latest introduction of each peer.
fn introduced(admission: &Admission) -> impl Iterator<Item = (&NodeId, &PeerIntroduction)> {
    admission.introduced().iter().chain(admission.unlisted())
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

/// Returns the address at which this node looks for a server first. It is empty if none is known.
pub(super) fn address_of(config: &Config, consensus: &Consensus, id: &NodeId) -> String {
    if *id == config.node_id {
        return config.advertised();
    }
    let known = consensus.addresses_of(id).into_iter().next();
    known.or_else(|| config.peers.get(id).cloned()).unwrap_or_default()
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
            let routes = replica.consensus().routes().into_iter();
            let addresses: Vec<_> = routes.map(|(id, route)| (id, route.addresses)).collect();
            (membership.has_changed(&replica), membership.has_changed(&replica), addresses)
        };
        let there = |all: &[(&str, u16)]| -> Vec<_> {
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
}

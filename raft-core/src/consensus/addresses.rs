//! Decides at which addresses the members are: those in the log, in the settings, or in their introductions.
//!
//! The log of a copied data directory has the addresses of the original cluster, which may still run, and
//! could not tell a copy from a member. So two kinds of servers never use the addresses in their log:
//!
//! - A *relocated* server was started with a new address for itself and for every other member that it was
//!   told of. Then the whole cluster has moved, or its data directories were copied.
//! - A server whose directory has never been admitted may have joined such a copy, and receives the old
//!   addresses first. The configuration that admits it has the new ones. Until then, the members connect to
//!   it and introduce themselves.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Change, Configuration, Consensus, PeerIntroduction, PeerRoute};
use crate::types::{Incarnation, LogIndex, NodeId};

/// The addresses that a server was started with.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct GivenAddresses {
    /// The address that this server announces; empty if it has none.
    advertised: String,
    /// The peer list. Its entry for this server may differ from `advertised`.
    listed: BTreeMap<NodeId, String>,
    /// The incarnation with which the data directory was created.
    first_incarnation: Incarnation,
}

impl GivenAddresses {
    pub(super) fn new(id: &NodeId, incarnation: Incarnation, members: &Configuration) -> GivenAddresses {
        let listed: BTreeMap<NodeId, String> =
            members.members().map(|(id, member)| (id.clone(), member.address.clone())).collect();
        let advertised = listed.get(id).cloned().unwrap_or_default();
        GivenAddresses { advertised, listed, first_incarnation: incarnation }
    }
}

impl Consensus {
    /// Sets the peer list, and the incarnation with which the data directory was created.
    pub(crate) fn list_peers(&mut self, listed: BTreeMap<NodeId, String>, first_incarnation: Incarnation) {
        self.given.listed.extend(listed);
        self.given.first_incarnation = first_incarnation;
    }

    /// Whether this server ignores the addresses in its log, because it was started with only new ones.
    #[must_use]
    pub(crate) fn is_relocated(&self) -> bool {
        let listed = || self.configuration().members().filter(|(id, _)| !self.listed_address(id).is_empty());
        self.has_moved()
            && listed().count() > 1
            && listed().all(|(id, member)| member.address != self.listed_address(id))
    }

    /// Whether this server's data directory has yet to be admitted for the first time.
    #[must_use]
    pub fn has_new_directory(&self) -> bool {
        !self.admission.is_admitted()
            && self.admission.suspended().is_none()
            && self.incarnation == self.given.first_incarnation
    }

    /// The address that this server announces; empty if it has none.
    pub(super) fn advertised_address(&self) -> &str {
        &self.given.advertised
    }

    /// Whether the peer list names a server.
    pub(super) fn is_listed(&self, id: &NodeId) -> bool {
        self.given.listed.contains_key(id)
    }

    /// The listed peers of a sole voter. They may be voters already, if its disk was rolled back.
    pub(super) fn possible_voters(&self) -> impl Iterator<Item = &NodeId> {
        let peers = self.given.listed.keys().filter(|id| **id != self.id);
        peers.filter(|id| self.has_always_voted_alone() && self.expects_as_member(id))
    }

    fn listed_address(&self, id: &NodeId) -> &str {
        self.given.listed.get(id).map_or("", String::as_str)
    }

    pub(super) fn has_moved(&self) -> bool {
        let own = self.advertised_address();
        !own.is_empty() && self.configuration().member(&self.id).is_some_and(|member| member.address != own)
    }

    /// A member's address in the log, if this server may use it.
    fn address_in_log(&self, id: &NodeId) -> Option<&str> {
        let may_use =
            self.configurations.index() > LogIndex::ZERO && !self.has_new_directory() && !self.is_relocated();
        let member = self.configuration().member(id).filter(|_| may_use)?;
        Some(member.address.as_str()).filter(|address| !address.is_empty())
    }

    /// All addresses at which a peer may be, in the order in which to try them. A member may have moved since
    /// the log or the peer list was written, and without a leader the log does not change.
    #[must_use]
    pub fn addresses_of(&self, id: &NodeId) -> Vec<String> {
        let introduced = self.admission.introduced().get(id).map(|hello| hello.address.as_str());
        let of_member = [self.address_in_log(id), Some(self.listed_address(id)), introduced];
        let of_member = of_member.into_iter().flatten().filter(|_| self.expects_as_member(id));
        let unlisted = self.unlisted_introduction(id).map(|hello| hello.address.as_str());
        let mut addresses: Vec<String> = Vec::new();
        for address in of_member.chain(unlisted) {
            if !address.is_empty() && !addresses.iter().any(|known| known == address) {
                addresses.push(address.into());
            }
        }
        addresses
    }

    fn unlisted_introduction(&self, id: &NodeId) -> Option<&PeerIntroduction> {
        self.admission.unlisted().find_map(|(peer, hello)| (peer == id).then_some(hello))
    }

    /// Whether a member of this server's history has presented a later configuration than this server has.
    #[must_use]
    pub fn has_outdated_configuration(&self) -> bool {
        self.admission.introduced().iter().any(|(id, hello)| {
            hello.configuration_index > self.configurations.index()
                && !hello.is_another_disk
                && !self.has_forked_from(id)
        })
    }

    /// Where a peer may be, and by what to recognize its process.
    #[must_use]
    pub fn route_to(&self, id: &NodeId) -> PeerRoute {
        let addresses = self.addresses_of(id);
        let is_outdated = self.has_outdated_configuration();
        let is_later = |hello: &&PeerIntroduction| hello.configuration_index > self.configurations.index();
        match self.unlisted_introduction(id).filter(|_| is_outdated).filter(is_later) {
            Some(later) => {
                let configured = Some(later.address.clone()).filter(|address| !address.is_empty());
                PeerRoute { addresses, configured, disk: Some(later.incarnation), is_outdated }
            }
            None => {
                let configured = self.address_in_log(id).map(String::from);
                PeerRoute { addresses, configured, disk: self.known_incarnation(id), is_outdated }
            }
        }
    }

    /// The peers to connect to: the other members, the listed peers of a sole voter, and unlisted members of
    /// a newer configuration.
    #[must_use]
    pub fn routes(&self) -> BTreeMap<NodeId, PeerRoute> {
        let members = self.configuration().members().map(|(id, _)| id).chain(self.possible_voters());
        let peers = members.chain(self.admission.unlisted().map(|(id, _)| id)).filter(|id| **id != self.id);
        let routes = peers.map(|id| (id.clone(), self.route_to(id)));
        routes.filter(|(_, route)| !route.addresses.is_empty()).collect()
    }

    /// Returns a configuration with this leader's address, if that is new.
    pub(super) fn next_by_own_address(&self) -> Option<Configuration> {
        (self.has_moved() && self.has_met_first_members()).then(|| self.with_own_address())
    }

    /// Returns a configuration that adds the peer list's members as learners that are to vote, if this leader
    /// has never had peers. It adds them all at once, because it has had peers afterwards.
    pub(super) fn next_by_peer_list(&self) -> Option<Configuration> {
        if !self.has_never_had_peers() {
            return None;
        }
        let mut next = None;
        for (id, address) in self.given.listed.iter().filter(|(id, _)| **id != self.id) {
            let add =
                Change::Add { id: id.clone(), address: address.clone(), learner_only: false, priority: 0 };
            next = add.begin(next.as_ref().unwrap_or(self.configuration())).ok().flatten().or(next);
        }
        next
    }

    /// Returns the configuration with this leader's address. A relocated leader replaces all addresses in one
    /// step, because no server counts as relocated afterwards. An address that it does not know stays empty
    /// until that member introduces itself.
    pub(super) fn with_own_address(&self) -> Configuration {
        let is_relocated = self.is_relocated();
        let mut next = self.configuration().clone();
        for (id, member) in &mut next.members {
            if *id == self.id {
                member.address = self.advertised_address().into();
            } else if is_relocated {
                let hello = self.admission.introduced().get(id).filter(|hello| !hello.address.is_empty());
                member.address = hello.map_or(self.listed_address(id), |hello| &hello.address).into();
            }
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::super::admission::tests::{named, start};
    use super::super::{EntryLog, MemberRole, Start};
    use super::*;
    use crate::entry::{Entry, Genesis, Payload};
    use crate::types::{ClusterId, HardState, Term};

    /// `n2`, which has bootstrapped a cluster alone, was restarted with this peer list, and leads.
    fn sole_voter(listed: &[&str]) -> Consensus {
        let of =
            |ids: &[&str]| Configuration::with_addresses(ids.iter().map(|id| (named(id), format!("{id}:1"))));
        let genesis = Genesis { cluster_id: ClusterId(7), configuration: of(&["n2"]) };
        let first = Entry { index: LogIndex(1), term: Term(1), payload: Payload::Genesis(genesis.into()) };
        let (log, hard_state) = (EntryLog::new([first].into()), HardState { term: Term(2), voted_for: None });
        let mut server = Consensus::new(Start { admitted: true, log, hard_state, ..start(of(listed)) });
        server.become_leader();
        server.commit_index = server.log.last_index();
        server
    }

    #[test]
    fn a_sole_voter_adds_its_peer_list_in_one_change() {
        assert_eq!(sole_voter(&["n2"]).next_by_peer_list(), None);
        let mut server = sole_voter(&["n1", "n2", "n3"]);
        server.flush();
        assert_eq!(server.configuration_index(), LogIndex(3));
        for id in ["n1", "n3"].map(named) {
            let member = server.configuration().member(&id).unwrap();
            assert_eq!((member.role, &member.address), (MemberRole::Learner, &format!("{id}:1")));
            assert!(server.awaits_vote(&id));
        }
    }

    #[test]
    fn a_removed_member_is_not_added_again_after_a_compaction() {
        let mut server = sole_voter(&["n1", "n2", "n3"]);
        server.flush();
        for id in ["n1", "n3"].map(named) {
            server.adopt(server.configuration().without(&id));
            server.configurations.compact(server.log.last_index());
            assert_eq!(server.next_by_peer_list(), None, "{id}");
        }
    }
}

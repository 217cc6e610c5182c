//! The cluster's members: which of them vote, and what a majority is (paper §5.1, §6).
//!
//! A change of the voters goes through a *joint* configuration (paper §6). While it is in effect, every
//! decision needs a majority of the outgoing voters and a majority of the incoming voters. So the old and the
//! new voters never decide separately, however many of them change at once.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::types::{Incarnation, NodeId};

/// The members of a cluster. All counts of votes, matches and rounds use this type, so that majority is
/// defined only here.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Configuration {
    pub(crate) members: BTreeMap<NodeId, Member>,
    /// The voters before the current change; empty if there is no change.
    pub(crate) outgoing: BTreeSet<NodeId>,
}

/// The part of a configuration that concerns one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Member {
    /// The `HOST:PORT` at which other members reach it; empty if unknown.
    pub address: String,
    /// Its role.
    pub role: MemberRole,
    /// The incarnation of its data directory. `None` for a voter that had no log yet when the voters of a new
    /// cluster met: each peer then records the incarnation itself. Also `None` for a learner that no member
    /// has heard from yet.
    pub incarnation: Option<Incarnation>,
    /// Of the members that could lead, the one with the highest priority campaigns first.
    pub priority: u8,
    /// What happens once the learner has caught up.
    pub promotion: Promotion,
}

/// The role of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberRole {
    /// Votes, and its copies of entries count for commitment.
    #[default]
    Voter,
    /// Receives the log, but neither votes nor counts (dissertation §4.2.1).
    Learner,
    /// Votes until the current change is done, and is no member afterwards.
    Leaving,
}

/// What happens once a learner has caught up. This is stored in the log, so that a new leader continues it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Promotion {
    /// The learner stays a learner.
    #[default]
    No,
    /// The learner becomes a voter.
    Voter,
    /// The learner becomes a voter and this member leaves, in one change.
    InPlaceOf(NodeId),
}

impl Member {
    /// The maximum length of an address in bytes: a host name of 253, a colon and a port.
    pub(crate) const MAX_ADDRESS: usize = 259;

    /// Whether this is a learner whose data directory is not known yet.
    pub(crate) fn is_unnamed(&self) -> bool {
        self.role == MemberRole::Learner && self.incarnation.is_none()
    }

    /// Whether this is a voter that stays, or a learner that is to be promoted.
    pub(crate) fn is_to_vote(&self) -> bool {
        self.role == MemberRole::Voter || self.promotion != Promotion::No
    }

    /// Creates a voter with this address.
    #[must_use]
    pub fn voter(address: String) -> Member {
        Member { address, ..Member::default() }
    }
}

impl Configuration {
    /// The maximum number of members. No sensible cluster has more, and the limit bounds what a peer can make
    /// this server store.
    pub(crate) const MAX_MEMBERS: usize = 64;

    /// Creates a configuration of these voters, without addresses.
    #[must_use]
    pub fn new(voters: impl IntoIterator<Item = NodeId>) -> Configuration {
        Configuration::with_addresses(voters.into_iter().map(|id| (id, String::new())))
    }

    /// Creates a configuration of these voters at these addresses.
    #[must_use]
    pub fn with_addresses(voters: impl IntoIterator<Item = (NodeId, String)>) -> Configuration {
        let member = |(id, address)| (id, Member::voter(address));
        Configuration { members: voters.into_iter().map(member).collect(), outgoing: BTreeSet::new() }
    }

    /// Adds the known incarnations to the members. A server that joins later then needs no records of its
    /// own. Records that it already has may come from another cluster.
    #[must_use]
    pub fn naming(mut self, incarnations: &BTreeMap<NodeId, Incarnation>) -> Configuration {
        for (id, member) in &mut self.members {
            member.incarnation = incarnations.get(id).copied().or(member.incarnation);
        }
        self
    }

    /// The configuration of a server that waits to be added to a cluster: it has no voters.
    #[must_use]
    pub fn waiting(id: NodeId, address: String) -> Configuration {
        let member = Member { role: MemberRole::Learner, ..Member::voter(address) };
        Configuration { members: [(id, member)].into(), outgoing: BTreeSet::new() }
    }

    /// All members, ordered by id.
    pub fn members(&self) -> impl ExactSizeIterator<Item = (&NodeId, &Member)> {
        self.members.iter()
    }

    /// Returns one member.
    #[must_use]
    pub fn member(&self, id: &NodeId) -> Option<&Member> {
        self.members.get(id)
    }

    /// The priority of a member, and 0 for any other server.
    pub(crate) fn priority_of(&self, id: &NodeId) -> u8 {
        self.member(id).map_or(0, |member| member.priority)
    }

    /// Whether this server is a member in any role.
    #[must_use]
    pub fn contains(&self, id: &NodeId) -> bool {
        self.members.contains_key(id)
    }

    /// The voters, ordered by id. In a joint configuration, these are the incoming voters.
    pub fn voters(&self) -> impl Iterator<Item = &NodeId> {
        let is_voter = |(id, member): (_, &Member)| (member.role == MemberRole::Voter).then_some(id);
        self.members.iter().filter_map(is_voter)
    }

    /// The number of voters. In a joint configuration, the number of incoming voters.
    #[must_use]
    pub fn voter_count(&self) -> usize {
        self.voters().count()
    }

    /// The voters before the current change, ordered by id; empty if there is no change.
    pub fn outgoing(&self) -> impl ExactSizeIterator<Item = &NodeId> {
        self.outgoing.iter()
    }

    /// Whether a change of the voters is in progress.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether this server is a voter, and remains one after the current change.
    #[must_use]
    pub fn is_voter(&self, id: &NodeId) -> bool {
        self.members.get(id).is_some_and(|member| member.role == MemberRole::Voter)
    }

    /// Whether this server's vote and copies count, with the incoming or the outgoing voters.
    #[must_use]
    pub fn votes(&self, id: &NodeId) -> bool {
        self.members.get(id).is_some_and(|member| member.role != MemberRole::Learner)
    }

    /// Whether the servers for which `holds` returns true are a majority: floor(n/2)+1. In a joint
    /// configuration, they must be a majority of both groups of voters.
    pub fn has_majority(&self, holds: impl Fn(&NodeId) -> bool) -> bool {
        self.reached_by_majority(|id| holds(id))
    }

    /// The highest value that a majority has reached, or the default if there are no voters.
    pub(crate) fn reached_by_majority<T: Ord + Copy + Default>(&self, value: impl Fn(&NodeId) -> T) -> T {
        let incoming = reached_by(self.voters(), &value);
        if !self.is_joint() {
            return incoming;
        }
        // If an outgoing voter is now a learner, it has lost its disk. It may lack entries that it
        // acknowledged, so it does not count.
        let counts = |id: &NodeId| if self.votes(id) { value(id) } else { T::default() };
        incoming.min(reached_by(self.outgoing.iter(), counts))
    }

    /// How many *other* members must record a new server before it may vote. Any two groups of this size
    /// share a member. That member would know if the server had been here before with another disk.
    #[must_use]
    pub fn witnesses(&self) -> usize {
        match self.voter_count() {
            0 | 1 => 0,
            n => (n - 1) / 2 + 1,
        }
    }

    /// Whether a cluster can have this configuration. Configurations from peers are checked before use.
    #[must_use]
    pub(crate) fn is_sound(&self) -> bool {
        let is_kept = |(id, member): (&NodeId, &Member)| match member.role {
            MemberRole::Leaving => self.outgoing.contains(id),
            MemberRole::Voter | MemberRole::Learner => true,
        };
        let fits = |(_, member): (&NodeId, &Member)| member.address.len() <= Member::MAX_ADDRESS;
        self.voter_count() > 0
            && self.members.len() <= Self::MAX_MEMBERS
            && self.members.iter().all(fits)
            && self.members.iter().all(is_kept)
            && self.outgoing.iter().all(|id| self.members.contains_key(id))
    }

    /// The approximate size on the wire and on disk, for flow control.
    pub(crate) fn cost(&self) -> usize {
        let member = |(id, member): (&NodeId, &Member)| {
            let incarnation = if member.incarnation.is_some() { 10 } else { 0 };
            id.as_str().len() + member.address.len() + incarnation + 6
        };
        self.members.iter().map(member).sum::<usize>()
            + self.outgoing.iter().map(|id| id.as_str().len() + 1).sum::<usize>()
    }
}

fn majority_of(voters: usize) -> usize {
    voters / 2 + 1
}

fn reached_by<'a, T: Ord + Copy + Default>(
    voters: impl Iterator<Item = &'a NodeId>,
    value: impl Fn(&NodeId) -> T,
) -> T {
    // Each acknowledgement comes here, so the usual numbers of voters need no allocation.
    let mut few = [T::default(); 7];
    let mut many = Vec::new();
    let mut count = 0;
    for id in voters {
        match few.get_mut(count) {
            Some(place) => *place = value(id),
            None => many.push(value(id)),
        }
        count += 1;
    }
    let values = if count <= few.len() {
        &mut few[..count]
    } else {
        many.extend(few);
        &mut many[..]
    };
    values.sort_unstable();
    count.checked_sub(majority_of(count)).and_then(|at| values.get(at)).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    fn id(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    fn of(n: usize) -> Configuration {
        Configuration::new((0..n).map(|i| id(&format!("n{i}"))))
    }

    /// Parses a configuration: `a b` vote, `+c` is a learner, `-d` leaves. The outgoing voters follow after a
    /// `|`.
    fn configuration(text: &str) -> Configuration {
        let (members, outgoing) = text.split_once('|').unwrap_or((text, ""));
        let member = |word: &str| {
            let (role, name) = match word.split_at(1) {
                ("+", name) => (MemberRole::Learner, name),
                ("-", name) => (MemberRole::Leaving, name),
                _ => (MemberRole::Voter, word),
            };
            (id(name), Member { role, ..Member::default() })
        };
        Configuration {
            members: members.split_whitespace().map(member).collect(),
            outgoing: outgoing.split_whitespace().map(id).collect(),
        }
    }

    #[test]
    fn majorities_are_floor_half_plus_one() {
        for (n, majority, witnesses) in [(1, 1, 0), (2, 2, 1), (3, 2, 2), (4, 3, 2), (5, 3, 3), (7, 4, 4)] {
            assert_eq!((majority_of(n), of(n).witnesses()), (majority, witnesses), "of {n}");
        }
    }

    #[test]
    fn two_groups_of_witnesses_always_share_a_member() {
        for n in 2..20 {
            assert!(2 * of(n).witnesses() > n - 1, "of {n}");
        }
    }

    #[test]
    fn the_value_a_majority_reached() {
        let values = |list: &'static [u64]| {
            let voters = of(list.len());
            voters.reached_by_majority(|id| list[id.as_str()[1..].parse::<usize>().unwrap()])
        };
        assert_eq!(values(&[]), 0);
        assert_eq!(values(&[7]), 7);
        assert_eq!(values(&[9, 4]), 4);
        assert_eq!(values(&[9, 4, 6]), 6);
        assert_eq!(values(&[1, 9, 4, 6]), 4);
        assert_eq!(values(&[1, 9, 9, 9, 2]), 9);
        assert_eq!(values(&[1, 2, 3, 4, 5, 6, 7, 8, 9]), 5);
    }

    #[test]
    fn a_joint_configuration_needs_both_majorities() {
        for (members, holding, decides) in [
            // Replace two of three.
            ("a d e -b -c | a b c", "a b", false),
            ("a d e -b -c | a b c", "a d", false),
            ("a d e -b -c | a b c", "d e", false),
            ("a d e -b -c | a b c", "b c", false),
            ("a d e -b -c | a b c", "a b d", true),
            ("a d e -b -c | a b c", "b c d e", true),
            // Add one to three: this needs three of four, and two of three.
            ("a b c d | a b c", "a b", false),
            ("a b c d | a b c", "a b d", true),
            ("a b c d | a b c", "a b c", true),
            // Grow from one to three.
            ("a b c | a", "b c", false),
            ("a b c | a", "a b", true),
            // Without a change.
            ("a b c", "b c", true),
            ("a b c", "c", false),
        ] {
            let holding: Vec<NodeId> = holding.split_whitespace().map(id).collect();
            let found = configuration(members).has_majority(|id| holding.contains(id));
            assert_eq!(found, decides, "{members}: {holding:?}");
        }
    }

    #[test]
    fn the_value_that_both_majorities_reached() {
        let joint = configuration("a d e -b -c | a b c");
        let value = |id: &NodeId| match id.as_str() {
            "a" => 5,
            "b" => 9,
            "c" => 2,
            "d" => 7,
            _ => 1,
        };
        // Two of a, b and c have reached 5, and so have two of a, d and e. With a lower value for a, the new
        // voters are behind.
        assert_eq!(joint.reached_by_majority(value), 5);
        assert_eq!(joint.reached_by_majority(|id| if id.as_str() == "a" { 1 } else { value(id) }), 1);
    }

    #[test]
    fn a_leaving_member_votes_until_the_change_ends() {
        let joint = configuration("a b -c | a b c");
        assert!(joint.votes(&id("c")) && !joint.is_voter(&id("c")));
    }

    #[test]
    fn learners_do_not_count_towards_a_quorum() {
        let three = configuration("a b c +d +e");
        assert!(!three.has_majority(|id| ["a", "d", "e"].contains(&id.as_str())));
        assert!(three.has_majority(|id| ["a", "b"].contains(&id.as_str())));
        assert!(!three.votes(&id("d")) && three.contains(&id("d")));
        assert!(!three.is_voter(&id("d")) && three.is_voter(&id("a")) && !three.is_voter(&id("z")));
        assert_eq!(three.witnesses(), 2);
        // An outgoing voter has lost its disk. It counts in the total, but its reports do not count.
        let without = configuration("a b +c | a b c");
        assert!(!without.has_majority(|id| ["a", "c"].contains(&id.as_str())));
        assert!(without.has_majority(|id| ["a", "b"].contains(&id.as_str())));
    }

    #[test]
    fn a_server_that_waits_to_join_has_no_quorum() {
        let waiting = Configuration::waiting(id("a"), "h:1".into());
        assert!(!waiting.has_majority(|_| true));
        assert_eq!((waiting.witnesses(), waiting.votes(&id("a"))), (0, false));
        assert!(!waiting.is_sound());
    }

    #[test]
    fn invalid_configurations_are_rejected() {
        for (text, is_sound) in [
            ("a", true),
            ("a +b", true),
            ("a -b | a b", true),
            ("", false),
            ("+a", false),
            ("-a | a", false),
            ("a -b", false),
            ("a | b", false),
        ] {
            assert_eq!(configuration(text).is_sound(), is_sound, "{text:?}");
        }
        let far = |length| Configuration::with_addresses([(id("a"), "x".repeat(length))]);
        assert!(far(Member::MAX_ADDRESS).is_sound() && !far(Member::MAX_ADDRESS + 1).is_sound());
        assert!(of(Configuration::MAX_MEMBERS).is_sound() && !of(Configuration::MAX_MEMBERS + 1).is_sound());
    }

    /// Flow control relies on this estimate.
    #[test]
    fn the_cost_approximates_the_encoded_size() {
        let written = |configuration: &Configuration| postcard::to_vec(configuration).unwrap().len();
        let three =
            Configuration::with_addresses(["a", "bc", "def"].map(|name| (id(name), "h:12000".into())));
        let mut named = of(Configuration::MAX_MEMBERS);
        named.members.values_mut().for_each(|member| member.incarnation = Some(Incarnation(u64::MAX)));
        let outgoing = named.members.keys().cloned().collect();
        let joint = Configuration { outgoing, ..named.clone() };
        for configuration in [three, named, joint] {
            let cost = configuration.cost();
            let written = written(&configuration);
            assert!(cost.abs_diff(written) <= 8, "{cost} of {written}: {configuration:?}");
        }
    }
}

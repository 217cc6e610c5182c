//! Membership changes. Operators add new hosts, remove and replace members, promote learners and set
//! priorities, one change at a time. A removed server keeps running, and must not disturb the cluster.

use std::time::Duration;

use raft_core::consensus::{Change, Configuration, Consensus, MemberRole};
use raft_core::message::Message;
use raft_core::replica::{Role, Task};
use raft_core::types::NodeId;

use super::World;
use super::events::SimEvent;
use super::node::{Node, address_of};
use crate::fault::Fault;
use crate::rng::SeededRng;

/// How long no election may happen at the end of a run, in longest election timeouts.
const QUIET_TIMEOUTS: u32 = 10;

/// The longest time that a leadership transfer takes, in longest election timeouts.
const MAX_TRANSFER_TIMEOUTS: u32 = 3;

/// The longest message latency.
const MAX_MESSAGE_DELAY: Duration = Duration::from_secs(6);

fn one_of(rng: &mut SeededRng, ids: &[NodeId]) -> Option<NodeId> {
    let place = rng.index(ids.len().max(1));
    ids.get(place).cloned()
}

impl World {
    /// The configuration with which a server starts: the first members, or none if the server waits to be
    /// added.
    pub(super) fn first_configuration(&self, at: usize) -> Configuration {
        let node = &self.nodes[at];
        let own = (node.id.clone(), node.advertised.clone());
        match &node.peer_list {
            Some(listed) => Configuration::with_addresses(listed.clone().into_iter().chain([own])),
            None => Configuration::waiting(own.0, own.1),
        }
    }

    /// Lets an operator request a membership change from this server.
    pub(super) fn request_change(&mut self, fault: Fault, at: usize) {
        let Some(change) = self.choose_change(fault) else { return };
        let timeout = self.faults.dice(fault).between(100, 5000);
        self.order(at, Task::Change(change), timeout);
    }

    /// Partitions a member, and lets an operator remove it. The member learns of this only later.
    pub(super) fn remove_partitioned(&mut self, fault: Fault) {
        let (Some(leader), Some(members)) = (self.latest_leader(), self.configuration_of_leader()) else {
            return;
        };
        let leader = leader.at;
        let is_other = |node: &&Node| node.at != leader && members.is_voter(&node.id);
        let others: Vec<usize> = self.nodes.iter().filter(is_other).map(|node| node.at).collect();
        if others.len() < 2 || !self.can_remove_member() {
            return;
        }
        let Some(at) = self.faults.dice(fault).pick(&others) else { return };
        self.isolate(fault, at, 3000);
        let id = self.nodes[at].id.clone();
        let timeout = self.faults.dice(fault).between(100, 5000);
        self.order(leader, Task::Change(Change::Remove { id, force: false }), timeout);
    }

    fn choose_change(&mut self, fault: Fault) -> Option<Change> {
        let members = self.configuration_of_leader()?.clone();
        let listed = |role: MemberRole| -> Vec<NodeId> {
            let fits = members.members().filter(|(_, member)| member.role == role);
            fits.map(|(id, _)| id.clone()).collect()
        };
        let voters = listed(MemberRole::Voter);
        let learners = listed(MemberRole::Learner);
        let all = [voters.clone(), learners.clone()].concat();
        let may_be_fewer = self.can_remove_member();
        let rng = self.faults.dice(fault);
        match fault {
            Fault::RemoveMember if may_be_fewer => {
                Some(Change::Remove { id: one_of(rng, &all)?, force: false })
            }
            Fault::PromoteMember if learners.is_empty() => {
                Some(Change::SetPriority { id: one_of(rng, &voters)?, priority: rng.below(3) as u8 })
            }
            Fault::PromoteMember => Some(Change::Promote { id: one_of(rng, &learners)? }),
            Fault::AddMember => {
                let learner_only = rng.one_in(4);
                let id = self.fresh_server(fault, &members)?;
                let priority = 0;
                let address = address_of(&id);
                Some(Change::Add { id, address, learner_only, priority })
            }
            Fault::ReplaceMember if may_be_fewer => {
                let old = one_of(rng, &voters)?;
                let new = self.fresh_server(fault, &members)?;
                let address = address_of(&new);
                Some(Change::Replace { old, new, address })
            }
            _ => None,
        }
    }

    /// Whether a member may be removed. No member is removed while another one may be lost permanently with
    /// its disk.
    fn can_remove_member(&self) -> bool {
        self.disaster.is_some() || self.nodes.iter().all(|node| !self.is_missing(node))
    }

    /// Returns a server that is not a member: one that was removed, or a new host, which is started now.
    fn fresh_server(&mut self, fault: Fault, members: &Configuration) -> Option<NodeId> {
        let is_free = |node: &&Node| !members.contains(&node.id);
        let free: Vec<usize> = self.nodes.iter().filter(is_free).map(|node| node.at).collect();
        let at = self.faults.dice(fault).pick(&free)?;
        if !self.nodes[at].is_in_use {
            self.nodes[at].is_in_use = true;
            self.start(at);
        }
        Some(self.nodes[at].id.clone())
    }

    /// Returns the leader with the latest term.
    pub(super) fn latest_leader(&self) -> Option<&Node> {
        let term = |node: &&Node| {
            let consensus = node.replica.as_ref().map(|replica| replica.consensus())?;
            (consensus.role() == Role::Leader).then_some(consensus.term())
        };
        self.nodes.iter().filter(|node| term(node).is_some()).max_by_key(term)
    }

    /// Whether the leader is a voter. A leader that was removed transfers leadership soon.
    pub(super) fn is_led_by_a_voter(&self) -> bool {
        let led = self.latest_leader().zip(self.configuration_of_leader());
        led.is_some_and(|(leader, configuration)| configuration.is_voter(&leader.id))
    }

    /// Whether a leader's request to start an election (`TimeoutNow`) is still in flight.
    fn is_timeout_now_in_flight(&self) -> bool {
        let mut on_their_way = self.queue.waiting().filter_map(|sim_event| match sim_event {
            SimEvent::Arrival { packet, .. } => Some(packet.read()),
            _ => None,
        });
        on_their_way.any(|message| matches!(message, Message::TimeoutNow { .. }))
    }

    /// Whether a fault from before the healing has yet to kill a running process.
    fn is_kill_pending(&self) -> bool {
        self.queue.waiting().any(|sim_event| match sim_event {
            SimEvent::Kill { at, generation } => self.nodes[*at].generation == *generation,
            _ => false,
        })
    }

    /// Returns the consensus state of the leader with the latest term.
    pub(super) fn leading(&self) -> Option<&Consensus> {
        self.consensus(self.latest_leader()?.at)
    }

    pub(super) fn configuration_of_leader(&self) -> Option<&Configuration> {
        self.leading().map(Consensus::configuration)
    }

    /// Checks that the cluster elects no new leader at the end of a run, even if removed servers keep
    /// running (paper §6).
    pub(super) fn check_stable_leader(&mut self) {
        self.await_operator_requests();
        self.await_preferred_leader();
        let term = |world: &World| world.leading().map(Consensus::term);
        let before = term(self);
        let leader = self.latest_leader().map(|node| node.id.clone());
        // A leader may learn only now that its disk was rolled back. It must then step down.
        let rolled_back = |node: &Node| {
            let admission = node.replica.as_ref().map(|replica| replica.consensus().admission());
            node.was_rolled_back
                && leader.as_ref() == Some(&node.id)
                && admission.is_some_and(|admission| !admission.is_admitted())
        };
        // Or a snapshot may show only now that one of its objects is corrupt. It must then transfer.
        let is_found_corrupt = |node: &Node| {
            leader.as_ref() == Some(&node.id)
                && node.replica.as_ref().is_some_and(|replica| !replica.snapshot_differences().is_empty())
                && node.copies.iter().any(|copy| copy.thread.speed().corruption != 0)
        };
        let removed = self.connected_removed_servers();
        let until = self.now + self.longest_election_timeout() * QUIET_TIMEOUTS;
        let hangs = |node: &Node| {
            let disk = node.replica.as_ref().map(|replica| replica.disk_health());
            disk.is_some_and(|disk| disk.is_hung() || disk.is_full())
        };
        while self.now < until && self.queue.next_at().is_some() {
            self.next();
            // A disk may still hang or be full from the time of the faults. Its leader may then transfer
            // leadership.
            if self.nodes.iter().any(|node| hangs(node) || rolled_back(node) || is_found_corrupt(node)) {
                return;
            }
        }
        assert_eq!(before, term(self), "Quiet: a healed cluster elects another leader");
        let still = self.connected_removed_servers();
        removed.into_iter().filter(|at| still.contains(at)).for_each(|at| self.check_removed(at));
    }

    /// Waits until no earlier request or fault can cause another election. An operator's request or a
    /// `TimeoutNow` may still be in flight, a new leader may have to be elected, and a leader may be about to
    /// stop or to be killed.
    fn await_operator_requests(&mut self) {
        let Some(latest) = self.healed_at.map(|healed| healed + MAX_MESSAGE_DELAY) else { return };
        let mut until = self.now;
        while self.queue.next_at().is_some() {
            let is_asked =
                self.operators.is_in_doubt() || self.is_timeout_now_in_flight() || self.is_kill_pending();
            if self.now < self.stops_until || self.now < latest && is_asked {
                until = self.now + self.longest_election_timeout() * MAX_TRANSFER_TIMEOUTS;
            } else if self.now >= until {
                return;
            }
            self.next();
        }
    }

    /// Returns the removed servers that still consider themselves voters, and have a working connection to
    /// the leader.
    fn connected_removed_servers(&self) -> Vec<usize> {
        let Some(leader) = self.latest_leader() else { return Vec::new() };
        let Some(led) = self.consensus(leader.at) else { return Vec::new() };
        let is_removed = |node: &&Node| {
            let takes_itself = self.consensus(node.at).is_some_and(|own| {
                own.configuration().votes(&node.id)
                    && own.admission().is_admitted()
                    && own.configuration_index() < led.configuration_index()
            });
            takes_itself
                && !led.configuration().contains(&node.id)
                && self.network.is_open(node.at, leader.at)
                && !self.network.is_half_open(leader.at, node.at)
                && self.network.is_whole(node.at, leader.at)
        };
        self.nodes.iter().filter(is_removed).map(|node| node.at).collect()
    }

    /// Checks that a removed server has learned about its removal, and does not stand for election any more
    /// (paper §6).
    fn check_removed(&self, at: usize) {
        let Some(consensus) = self.consensus(at) else { return };
        let id = consensus.id();
        assert!(consensus.removed().is_some(), "Removed: {id} is no member and has not been told");
        let role = consensus.role();
        assert_eq!(
            role,
            Role::Follower,
            "Removed: {id} was told that it is no member, and stands for election"
        );
    }
}

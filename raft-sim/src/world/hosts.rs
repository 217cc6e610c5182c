//! The steps of which the procedures in `procedures.rs` and `formation.rs` consist: an operator's actions on
//! hosts and members.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_core::consensus::{Change, Consensus, MemberRole};
use raft_core::replica::Task;
use raft_core::types::{ClusterId, Incarnation, NodeId};

use super::World;
use super::node::Node;
use crate::checks::restores::IntactMember;
use crate::disk::{CrashKind, Disk};
use crate::fault::Fault;

/// How often an operator requests a change before the run fails.
const MAX_REQUESTS: usize = 200;

impl World {
    pub(super) fn draw(&mut self, low: u64, high: u64) -> u64 {
        self.disaster().rng.between(low, high)
    }

    pub(super) fn draw_millis(&mut self, max: u64) -> Duration {
        Duration::from_millis(self.draw(0, max))
    }

    pub(super) fn pass_up_to(&mut self, millis: u64) {
        let duration = self.draw_millis(millis);
        self.pass(self.now + duration);
    }

    /// Sends a few writes to the members, within this many milliseconds.
    pub(super) fn write_for(&mut self, millis: u64) {
        for _ in 0..8 {
            self.write_somewhere();
            self.pass_up_to(millis / 8);
        }
    }

    /// The hosts of the members, in a random order.
    pub(super) fn shuffled_members(&mut self) -> Vec<usize> {
        let mut members = self.serving_hosts();
        (1..members.len()).for_each(|at| members.swap(at, self.draw(0, at as u64) as usize));
        members
    }

    /// Stops a host until [`World::start_host`].
    pub(super) fn stop_host(&mut self, at: usize, death: CrashKind) {
        self.crash(at, death);
        // This cancels the automatic restart.
        self.nodes[at].generation += 1;
    }

    pub(super) fn start_host(&mut self, at: usize) {
        if !self.nodes[at].is_up() {
            self.start(at);
        }
    }

    /// Restarts some of the members, one at a time.
    pub(super) fn restart_some_members(&mut self) {
        let count = self.draw(0, 3) as usize;
        for at in self.shuffled_members().into_iter().take(count) {
            self.stop_host(at, CrashKind::Process);
            self.write_for(3000);
            self.start_host(at);
            self.await_health();
        }
    }

    /// Prepares a host with an empty disk, which joins under this name or a new one.
    pub(super) fn new_host(&mut self, name: Option<NodeId>) -> usize {
        let is_unused = |node: &Node| !node.is_in_use && node.generation == 0;
        let at = self.nodes.iter().position(is_unused).expect("the world has enough hosts");
        let number = self.disaster().rng.next();
        let id = name.unwrap_or_else(|| NodeId::new(&format!("new{}", number % 1_000_000)).expect("valid"));
        let release = self.nodes[at].release;
        let incarnation = Incarnation(number);
        self.nodes[at] = Node { release, incarnation, is_in_use: true, ..Node::new(at, id, false) };
        self.assign_new_address(at);
        self.log_story(|| format!("n{} is a new host", at + 1));
        at
    }

    pub(super) fn assign_new_address(&mut self, at: usize) {
        let address = format!("host{}:1", self.disaster().rng.next() % 1_000_000_000);
        self.nodes[at].address = address.clone();
        self.nodes[at].advertised = address;
    }

    /// Prepares a host with a copy of a member's data directory.
    pub(super) fn copy_host(&mut self, original: usize) -> usize {
        let at = self.new_host(Some(self.nodes[original].id.clone()));
        self.log_story(|| format!("n{} gets a copy of n{}'s disk", at + 1, original + 1));
        self.nodes[at].disk = self.nodes[original].disk.copy(true);
        self.nodes[at].was_rolled_back = true;
        at
    }

    pub(super) fn peer_list_of(&self, hosts: &[usize]) -> BTreeMap<NodeId, String> {
        hosts.iter().map(|at| (self.nodes[*at].id.clone(), self.nodes[*at].address.clone())).collect()
    }

    /// Takes an image of each of these hosts, at one moment or between writes.
    pub(super) fn take_images(&mut self, hosts: &[usize]) -> BTreeMap<usize, Disk> {
        let are_simultaneous = self.draw(0, 1) == 0;
        let mut images = BTreeMap::new();
        for &at in hosts {
            images.insert(at, self.nodes[at].disk.copy(false));
            if !are_simultaneous {
                self.write_for(200);
            }
        }
        images
    }

    /// Replaces the disk of a stopped server by an image.
    pub(super) fn roll_back(&mut self, at: usize, image: &Disk) {
        self.faults.count(Fault::GoneBack);
        self.log_story(|| format!("n{}'s disk is rolled back", at + 1));
        self.nodes[at].disk = image.copy(true);
        self.nodes[at].was_rolled_back = true;
    }

    /// Restarts a server that has run with an empty directory, with its volume.
    pub(super) fn mount(&mut self, at: usize, volume: Disk) {
        self.crash(at, CrashKind::Process);
        self.log_story(|| format!("n{}'s volume is mounted again", at + 1));
        self.nodes[at].disk = volume;
    }

    pub(super) fn last_acknowledged_on(&self, at: usize) -> Option<u64> {
        self.disaster.as_ref()?.checks.last_acknowledged(self.nodes[at].replica.as_ref()?)
    }

    pub(super) fn cluster_of(&self, at: usize) -> Option<ClusterId> {
        self.consensus(at)?.cluster_id()
    }

    pub(super) fn has_leader(&self, at: usize) -> bool {
        self.consensus(at).is_some_and(|consensus| consensus.leader().is_some())
    }

    /// Makes these hosts the members, and gives each of them a peer list of all.
    pub(super) fn list_as_members(&mut self, hosts: &[usize]) {
        let list = self.peer_list_of(hosts);
        hosts.iter().for_each(|at| self.nodes[*at].peer_list = Some(list.clone()));
        self.disaster().members = Some(hosts.to_vec());
    }

    /// Stops a host, and empties its data directory. Its settings stay.
    pub(super) fn wipe_host(&mut self, at: usize) {
        self.stop_host(at, CrashKind::Process);
        let peer_list = self.nodes[at].peer_list.clone();
        self.wipe(at);
        self.nodes[at].peer_list = peer_list;
        self.disaster().recovered_from.remove(&at);
    }

    /// Adds a host to the cluster of these hosts, as a learner that is to vote.
    pub(super) fn add_member(&mut self, hosts: &[usize], new: usize) {
        let id = self.nodes[new].id.clone();
        let address = self.nodes[new].address.clone();
        self.change_members(hosts, &Change::Add { id, address, learner_only: false, priority: 0 });
    }

    fn leader_among(&self, hosts: &[usize]) -> Option<(usize, &Consensus)> {
        let running = hosts.iter().filter_map(|at| Some((*at, self.consensus(*at)?)));
        running.filter(|(_, it)| it.leadership().is_some()).max_by_key(|(_, it)| it.term())
    }

    /// Requests a change from the leader among these hosts, until it is committed.
    pub(super) fn change_members(&mut self, hosts: &[usize], change: &Change) {
        let is_committed = |consensus: &Consensus| {
            let (_, members) = consensus.configuration_at(consensus.commit_index());
            match change {
                Change::Add { id, .. } | Change::Replace { new: id, .. } => members.contains(id),
                Change::Remove { id, .. } => !members.contains(id) && id != consensus.id(),
                _ => unreachable!("no procedure requests that"),
            }
        };
        for _ in 0..MAX_REQUESTS {
            match self.leader_among(hosts) {
                Some((_, leader)) if is_committed(leader) => return,
                Some((at, _)) => self.order(at, Task::Change(change.clone()), 1000),
                None => {}
            }
            self.pass_up_to(200);
        }
        panic!("Liveness: the cluster does not commit {change:?}");
    }

    pub(super) fn transfer_to(&mut self, at: usize) {
        self.order(at, Task::Transfer { to: Some(self.nodes[at].id.clone()) }, 1000);
        self.write_for(500);
    }

    /// Whether a server knows that the change that makes it a voter is complete.
    pub(super) fn is_settled_voter(&self, at: usize) -> bool {
        self.consensus(at).is_some_and(|consensus| {
            let named = consensus.configuration().member(consensus.id()).and_then(|it| it.incarnation);
            named == Some(consensus.incarnation())
                && consensus.role_of(consensus.id()) == Some(MemberRole::Voter)
        })
    }

    /// Waits until all members are voters at their addresses, have the leader's log, and serve reads.
    pub(super) fn await_health(&mut self) {
        let members = self.serving_hosts();
        self.pass_until("has all its members as voters that follow one leader", |world| {
            let Some((_, leader)) = world.leader_among(&members) else { return false };
            members.iter().map(|at| &world.nodes[*at]).all(|node| {
                let Some(replica) = &node.replica else { return false };
                let own = replica.consensus();
                leader.configuration().member(&node.id).is_some_and(|it| it.address == node.address)
                    && leader.role_of(&node.id) == Some(MemberRole::Voter)
                    && own.admission().is_admitted()
                    && (own.leader(), own.term()) == (Some(leader.id()), leader.term())
                    && replica.last_applied() == leader.log().last_index()
                    && members.iter().all(|to| *to == node.at || world.network.is_open(node.at, *to))
            })
        });
        let mut silent = members;
        for _ in 0..MAX_REQUESTS {
            let served = self.read_on(&silent);
            silent.retain(|at| !served.contains(at));
            if silent.is_empty() {
                return;
            }
        }
        panic!("Liveness: the hosts at {silent:?} serve no reads");
    }

    /// From now on, the members must keep their incarnations, roles and addresses.
    pub(super) fn protect_members(&mut self) {
        for at in self.serving_hosts() {
            let Node { id, incarnation, address, .. } = &self.nodes[at];
            let member = IntactMember { id: id.clone(), incarnation: *incarnation, address: address.clone() };
            self.disaster().checks.intact.insert(at, member);
        }
    }

    /// Switches off all hosts that are no members, and updates the members' peer lists.
    pub(super) fn end_procedure(&mut self) {
        let members = self.serving_hosts();
        let list = self.peer_list_of(&members);
        for at in 0..self.nodes.len() {
            if !members.contains(&at) && self.nodes[at].is_in_use {
                self.stop_host(at, CrashKind::Power);
                self.nodes[at].is_in_use = false;
            } else if let Some(listed) = &mut self.nodes[at].peer_list {
                listed.clone_from(&list);
            }
        }
        self.disaster().checks.intact.clear();
        self.disaster().checks.durable.clear();
        self.disaster().checks.writable = None;
    }
}

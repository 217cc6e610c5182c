//! Runs in which any disks are rolled back or wiped at any time, several at once. Some wiped disks return
//! later, like unmounted volumes.
//!
//! No protocol can keep all acknowledged writes then, so the checks of the other runs are off. These hold
//! instead (`checks/fork_safety.rs`):
//!
//! - No server splices two branches, or replaces its committed writes by a snapshot of another branch.
//! - No leader counts a follower that is on another branch.
//! - Once the faults have stopped, members that serve linearizable reads are on one branch.
//! - A leader is elected if all voters run with compatible logs, and each of them has one.
//! - If a leader is left, all its members catch up, once the operator has wiped those that report a fork.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use raft_core::entry::{Command, Payload};
use raft_core::replica::{Consistency, Event, Replica, Reply, Token};
use raft_core::types::{ClusterId, Level, LogIndex, NodeId, Time};

use super::World;
use super::events::SimEvent;
use super::network::directions_between;
use super::node::Node;
use super::slow_links::LinkSettings;
use crate::Options;
use crate::checks::fork_safety::{HistoryTree, WriteList, are_on_one_branch};
use crate::checks::quorum;
use crate::checks::restores::RestoreChecks;
use crate::disk::{CrashKind, Disk};
use crate::fault::Fault;
use crate::plan::{ReleaseMix, SimulationPlan};
use crate::rng::SeededRng;

/// One in this many seeds with rollbacks or wipes has such a run, unless one of the two is forced.
const DISASTER_SEEDS_ONE_IN: u64 = 4;

/// How often disks are replaced in a run, at most.
const MAX_ROUNDS: u64 = 3;

/// After one in this many writes, the disks are copied.
const DISK_COPY_ONE_IN: u64 = 6;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Faults whose checks need the key-value store.
const STORE_FAULTS: [Fault; 5] =
    [Fault::StateBit, Fault::EntryBit, Fault::RotSnapshot, Fault::SnapshotCut, Fault::SnapshotGone];

/// The state of such a run, or of one in `procedures.rs` or `formation.rs`.
pub(super) struct Disaster {
    pub(super) rng: SeededRng,
    /// Earlier copies of each server's disk.
    images: Vec<Vec<Disk>>,
    /// The disks of servers that have booted without them.
    unmounted: Vec<(usize, Disk)>,
    history: HistoryTree,
    pub(super) checks: RestoreChecks,
    /// The hosts of the members. `None` unless the run consists of procedures.
    pub(super) members: Option<Vec<usize>>,
    /// The hosts whose next processes are never standalone, and bootstrap without all their peers, as in
    /// 0.12.0.
    pub(super) without_formation_rules: BTreeSet<usize>,
    /// The hosts whose disks were recovered, each with the old cluster.
    pub(super) recovered_from: BTreeMap<usize, ClusterId>,
    requests: u64,
    /// The servers that have served a linearizable read.
    have_read: BTreeSet<usize>,
}

impl Disaster {
    pub(super) fn note_response(&mut self, node: &Node, token: Token, reply: &Reply) {
        let replica = node.replica.as_ref().expect("it responds");
        match reply {
            Reply::Found(_) => drop(self.have_read.insert(node.at)),
            Reply::Done(_) => self.checks.note_acknowledged(token.0, replica),
            _ => {}
        }
    }
}

impl World {
    /// Draws the world for the second run of a seed, if it has one.
    pub(crate) fn for_disaster(seed: u64, options: &Options, forced: &[Fault]) -> Option<World> {
        let options = Options { without: [&options.without[..], &STORE_FAULTS].concat(), ..options.clone() };
        World::with_replaceable_disks((seed, "disaster"), SimulationPlan::draw(seed), &options, forced)
    }

    /// Draws a world whose servers list their writes, if the seed has the run with this name.
    pub(super) fn with_replaceable_disks(
        (seed, run): (u64, &str),
        plan: SimulationPlan,
        options: &Options,
        forced: &[Fault],
    ) -> Option<World> {
        let plan = SimulationPlan { releases: ReleaseMix::Latest, answers_late: 0, clients: 0, ..plan };
        let options = Options { operations: Some(0), ..options.clone() };
        let mut world = World::new(seed, plan, &options, None).forcing(forced);
        let mut rng = SeededRng::stream(seed, run);
        let is_drawn = rng.one_in(DISASTER_SEEDS_ONE_IN);
        let is_on = |fault| forced.contains(&fault) || (is_drawn && world.faults.may_strike(fault));
        if !is_on(Fault::GoneBack) && !is_on(Fault::Wipe) {
            return None;
        }
        world.disaster = Some(Disaster {
            rng,
            images: world.nodes.iter().map(|_| Vec::new()).collect(),
            unmounted: Vec::new(),
            history: HistoryTree::default(),
            checks: RestoreChecks::default(),
            members: None,
            without_formation_rules: BTreeSet::new(),
            recovered_from: BTreeMap::new(),
            requests: 0,
            have_read: BTreeSet::new(),
        });
        world.checks.disable();
        world.is_recorded = false;
        world.settings_rng = super::settings::draw(seed);
        world.links.has_dial_timeouts = LinkSettings::draw(seed).has_dial_timeouts;
        Some(world)
    }

    pub(super) fn disaster(&mut self) -> &mut Disaster {
        self.disaster.as_mut().expect("it is such a run")
    }

    pub(super) fn start_at_latest_level(&mut self) {
        self.draw_releases();
        self.bootstrap_disks(|_| vec![raft_core::log::Record::Level(Level::LATEST)]);
        (0..self.plan.servers).for_each(|at| self.start(at));
    }

    /// Runs the world from beginning to end. Panics if a check fails.
    pub(crate) fn run_disaster(&mut self) {
        self.log_story(|| "a second cluster starts, whose disks may be replaced at any time".to_owned());
        self.start_at_latest_level();
        self.queue.put(Time::from_micros(self.plan.chaos_every), SimEvent::Chaos);
        for round in 0..self.disaster().rng.between(1, MAX_ROUNDS) {
            if round == 0 || self.latest_leader().is_some() {
                self.write_for_a_while();
                self.replace_disks();
                self.write_for_a_while();
                for (at, volume) in std::mem::take(&mut self.disaster().unmounted) {
                    self.mount(at, volume);
                }
            }
        }
        self.log_story(|| "everything heals".to_owned());
        self.heal();
        self.pass(self.now + self.longest_election_timeout() * 3);
        self.pass_until("elects a leader among compatible logs", |world| !world.lacks_possible_leader());
        self.pass_until("catches up with its leaders", World::have_all_caught_up);
        self.check_reads();
    }

    /// Sends a request to a server, if it runs.
    fn request_of(&mut self, at: usize, event: impl FnOnce(Token, Time) -> Event) {
        self.disaster().requests += 1;
        let token = Token(self.disaster().requests);
        if self.nodes[at].is_up() {
            let deadline = self.nodes[at].clock.read(self.now) + REQUEST_TIMEOUT;
            self.enqueue_event(at, event(token, deadline));
        }
    }

    /// Sends writes for a few election timeouts, and copies the disks now and then.
    fn write_for_a_while(&mut self) {
        for _ in 0..self.disaster().rng.between(10, 40) {
            self.write_somewhere();
            let percent = self.disaster().rng.between(1, 40) as u32;
            self.pass(self.now + self.longest_election_timeout() * percent / 100);
            if self.disaster().rng.one_in(DISK_COPY_ONE_IN) {
                self.copy_disks();
            }
        }
    }

    pub(super) fn write_somewhere(&mut self) {
        let in_use = self.serving_hosts();
        let at = self.disaster().rng.pick(&in_use).expect("the first members are in use");
        self.request_of(at, |token, deadline| {
            let command = Command { session: None, data: WriteList::command(token.0) };
            Event::Propose { token, deadline, command }
        });
    }

    /// The hosts to which clients send requests.
    pub(super) fn serving_hosts(&self) -> Vec<usize> {
        let members = self.disaster.as_ref().and_then(|disaster| disaster.members.clone());
        members.unwrap_or_else(|| self.nodes.iter().filter(|it| it.is_in_use).map(|it| it.at).collect())
    }

    fn copy_disks(&mut self) {
        self.log_story(|| "the disks are copied".to_owned());
        for at in self.serving_hosts() {
            let with_cache = self.disaster().rng.one_in(2);
            let image = self.nodes[at].disk.copy(with_cache);
            self.disaster().images[at].push(image);
        }
    }

    /// Rolls back or wipes some of the disks. The other servers are often partitioned from these for a while,
    /// so that they cannot report the loss.
    fn replace_disks(&mut self) {
        let mut intact = self.serving_hosts();
        let timeout = self.longest_election_timeout().as_millis() as u64;
        let rng = &mut self.disaster().rng;
        // A bare majority with copies of one age is the most likely to fork the history.
        let count = if rng.one_in(3) { 1 + rng.index(intact.len()) } else { intact.len() / 2 + 1 };
        let replaced: Vec<usize> = (0..count).map(|_| intact.remove(rng.index(intact.len()))).collect();
        let common_age = (!rng.one_in(4)).then(|| rng.index(4));
        let partitioned_for = rng.between(1, timeout * 6);
        for &at in &replaced {
            self.crash(at, CrashKind::Power);
            let age = common_age.unwrap_or_else(|| self.disaster().rng.index(6));
            let images = self.disaster().images[at].len();
            let may_roll_back = images > 0 && self.faults.may_strike(Fault::GoneBack);
            if (!may_roll_back || self.disaster().rng.one_in(4)) && self.faults.strikes(Fault::Wipe) {
                if self.disaster().rng.one_in(3) {
                    let volume = self.nodes[at].disk.copy(true);
                    self.disaster().unmounted.push((at, volume));
                    // The cluster may have admitted the empty directory, and this disk again, meanwhile.
                    self.nodes[at].was_rolled_back = true;
                }
                self.wipe(at);
            } else if may_roll_back {
                let image = self.disaster().images[at][images.saturating_sub(age + 1)].copy(true);
                self.roll_back(at, &image);
            }
        }
        self.partition_for(&replaced, &intact, partitioned_for);
    }

    pub(super) fn partition_for(&mut self, some: &[usize], others: &[usize], millis: u64) {
        let number = self.network.cut(directions_between(some, others), 1, millis);
        self.queue.put(self.now + Duration::from_millis(millis), SimEvent::Cut { number });
    }

    /// Follows the advice of a server that has failed because of a fork.
    pub(super) fn wipe_if_forked(&mut self, at: usize) {
        if self.nodes[at].replica.as_ref().is_some_and(|replica| replica.consensus().fork().is_some()) {
            assert!(self.disaster.is_some(), "One History: n{} reports a fork, and nothing was lost", at + 1);
            // In a procedure, only a server that is no member may have forked. It keeps its disk.
            if self.disaster().members.is_none() {
                self.crash(at, CrashKind::Process);
                self.wipe(at);
                self.nodes[at].peer_list = None;
            }
        }
    }

    fn running(&self) -> impl Iterator<Item = &Replica> + Clone {
        self.nodes.iter().filter_map(|node| node.replica.as_ref()).filter(|it| it.failed().is_none())
    }

    /// Checks a server after its step.
    pub(super) fn check_one_history(&mut self, at: usize) {
        let node = &self.nodes[at];
        let (Some(disaster), Some(replica)) = (&mut self.disaster, &node.replica) else { return };
        disaster.history.check_writes((at, node.generation), replica);
        disaster.checks.check(at, replica);
        let Some(leadership) = replica.consensus().leadership() else { return };
        let hosts = leadership.progress().keys().map(|id| &self.nodes[self.host_of(at, id)]);
        let followers = hosts.filter(|host| !host.has_failed()).filter_map(|host| host.replica.as_ref());
        for follower in followers.filter(|other| follows(other, replica)) {
            let id = follower.consensus().id();
            let counts = leadership.progress().get(id).is_some_and(|it| it.match_index > LogIndex::ZERO);
            assert!(
                !counts || are_on_one_branch(replica, follower),
                "One History: {} counts {id}, which is on another branch",
                node.id
            );
        }
    }

    /// Whether there is no leader, although all voters of the newest log run and could continue from it.
    fn lacks_possible_leader(&self) -> bool {
        let end = |it: &Replica| (it.consensus().log().last_term(), it.consensus().log().last_index());
        let Some(newest) = self.running().max_by_key(|replica| end(replica)) else { return false };
        let members = newest.consensus().configuration();
        let running = |id: &NodeId| self.running().find(|replica| replica.consensus().id() == id);
        let voters = || members.members().map(|(id, _)| id).filter(|id| members.votes(id));
        let has_log = |id: &NodeId| running(id).is_some_and(|it| end(it).1 > LogIndex::ZERO);
        let is_intact = |id: &NodeId| {
            self.nodes.iter().any(|it| it.id == *id && !it.was_rolled_back && it.missing.is_none())
        };
        self.latest_leader().is_none()
            && members.votes(newest.consensus().id())
            // A sole voter cannot rule out that its cluster has grown.
            && !quorum::is_quorum(members, |id| id == newest.consensus().id())
            && voters().all(|id| running(id).is_some_and(|voter| continues(newest, voter)))
            // An empty directory may only be unmounted, so it blocks the readmission of a quorum.
            && (voters().all(has_log) || quorum::is_quorum(members, |id| is_intact(id) && has_log(id)))
    }

    /// Whether each leader's members have applied its log.
    fn have_all_caught_up(&self) -> bool {
        self.running().filter(|replica| replica.consensus().leadership().is_some()).all(|leader| {
            let members =
                self.nodes.iter().filter(|node| leader.consensus().configuration().contains(&node.id));
            members.map(|node| node.replica.as_ref()).all(|member| {
                member.is_some_and(|member| {
                    let has_all = member.last_applied() == leader.consensus().log().last_index();
                    (follows(member, leader) && has_all) || !are_peers(member, leader)
                })
            })
        })
    }

    /// Sends a linearizable read to these hosts. Returns those that serve it within an election timeout.
    pub(super) fn read_on(&mut self, hosts: &[usize]) -> BTreeSet<usize> {
        for &at in hosts {
            self.request_of(at, |token, deadline| Event::Query {
                token,
                deadline,
                consistency: Consistency::Linearizable,
                query: Bytes::new(),
            });
        }
        self.pass(self.now + self.plan.timing.election_timeout_min);
        std::mem::take(&mut self.disaster().have_read)
    }

    fn check_reads(&mut self) {
        let have_read = self.read_on(&self.serving_hosts());
        let serving = have_read.iter().filter_map(|at| self.nodes[*at].replica.as_ref());
        for one in serving.clone() {
            for other in serving.clone().filter(|other| are_peers(one, other)) {
                let ids = [one, other].map(|replica| replica.consensus().id());
                assert!(are_on_one_branch(one, other), "One History: {ids:?} serve reads of two branches");
            }
        }
    }
}

/// Whether the log of `newest` has all entries that `other` has committed.
fn continues(newest: &Replica, other: &Replica) -> bool {
    let (ours, theirs) = (newest.consensus(), other.consensus());
    let committed = theirs.commit_index();
    // A cluster that was created twice can have two different first entries of the same term.
    let created = match ours.log().get(LogIndex(1)).map(|entry| &entry.payload) {
        Some(Payload::Genesis(genesis)) => Some(genesis.cluster_id),
        _ => None,
    };
    are_peers(newest, other)
        && created.zip(theirs.cluster_id()).is_none_or(|(ours, theirs)| ours == theirs)
        && are_on_one_branch(newest, other)
        && !theirs.has_forked_from(ours.id())
        && (committed < ours.log().base().index
            || ours.log().term_at(committed) == theirs.log().term_at(committed))
}

fn follows(server: &Replica, leader: &Replica) -> bool {
    let (server, leader) = (server.consensus(), leader.consensus());
    server.leader() == Some(leader.id()) && server.term() == leader.term()
}

/// Whether one of the two has the other as a member, and they are not of different clusters.
fn are_peers(one: &Replica, other: &Replica) -> bool {
    let (one, other) = (one.consensus(), other.consensus());
    let is_one_cluster = one.cluster_id().zip(other.cluster_id()).is_none_or(|(one, other)| one == other);
    is_one_cluster && (one.configuration().contains(other.id()) || other.configuration().contains(one.id()))
}

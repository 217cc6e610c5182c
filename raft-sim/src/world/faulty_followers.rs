//! A further run without other faults, in which the objects of one follower block or diverge.
//!
//! A follower with a blocked object must count for commits with bounded memory, and catch up when the object
//! continues, heals or is removed. If a second object diverges while the first heals, both must heal.

use std::time::Duration;

use raft_core::consensus::Timing;
use raft_core::entry::Entry;
use raft_core::kv;
use raft_core::replica::{Event, Replica, Task};
use raft_core::types::LogIndex;

use super::World;
use crate::Options;
use crate::keys_and_values::key_name;
use crate::objects::Objects;
use crate::objects::counting_object::SimulatedThread;
use crate::plan::{CrashMode, SimulationPlan};
use crate::rng::SeededRng;

/// One in this many seeds with objects has such a run.
const SEEDS_ONE_IN: u64 = 2;

/// The bytes of entries that a blocked follower caches, and by which its store may run ahead of the object.
const LOG_CACHE_BYTES: usize = 4000;
const LEADS: [usize; 3] = [0, 3000, 20_000];

/// Each burst of writes is about as large as the cache.
const BURSTS: usize = 8;
const WRITES_PER_BURST: usize = 8;
const VALUE_BYTES: usize = 500;

impl World {
    /// Draws the world for such a run, if the seed has one.
    pub(crate) fn for_faulty_followers(seed: u64, options: &Options) -> Option<World> {
        let mut plan = SimulationPlan::for_election(seed, Timing::default(), CrashMode::Process);
        plan.servers = 3;
        let objects = Objects::draw(seed, &mut plan);
        let has_run = !objects.is_empty() && SeededRng::stream(seed, "faulty followers").one_in(SEEDS_ONE_IN);
        has_run.then(|| World::new(seed, plan, options, None).with(objects))
    }

    /// Runs the world from beginning to end. Panics if a check fails.
    pub(crate) fn run_faulty_followers(&mut self) {
        self.log_story(|| "another cluster starts, whose followers have faulty objects".to_owned());
        self.faults.heal();
        self.healed_at = Some(self.now);
        self.draw_releases();
        (0..self.plan.servers).for_each(|at| self.start(at));
        self.pass_until("names its objects", |world| world.runs_all_objects() && world.has_converged());
        if self.objects.all.len() > 1 {
            self.diverge_while_healing();
        }
        self.block_follower();
        self.checks.compare_with_sequential_replay(&self.objects);
    }

    fn current_leader(&self) -> usize {
        self.latest_leader().expect("Liveness: the cluster has no leader").at
    }

    fn running_replica(&self, at: usize) -> &Replica {
        self.nodes[at].replica.as_ref().expect("Liveness: a server is down")
    }

    /// The thread of an object. All servers of this run have all objects.
    fn thread_of(&self, at: usize, object: usize) -> &SimulatedThread {
        &self.nodes[at].copies[object].thread
    }

    /// Lets an object of a follower diverge or fail, and another one diverge soon after.
    fn diverge_while_healing(&mut self) {
        let follower = (self.current_leader() + 1) % self.plan.servers;
        let first = self.objects.rng.index(self.objects.all.len());
        let second = (first + 1) % self.objects.all.len();
        self.log_story(|| format!("objects {first} and {second} of n{} go wrong", follower + 1));
        if self.objects.rng.one_in(2) {
            self.thread_of(follower, first).speed().will_diverge = true;
        } else {
            self.thread_of(follower, first).speed().will_fail = true;
        }
        self.send_burst(first);
        let delay = self.objects.rng.between(0, self.plan.timing.election_timeout_max.as_micros() as u64);
        self.pass(self.now + Duration::from_micros(delay));
        self.thread_of(follower, second).speed().will_diverge = true;
        self.send_burst(second);
        self.pass(self.now + self.longest_election_timeout() * 4);
        self.pass_until("heals its objects", World::has_converged);
        self.pass(self.now + self.longest_election_timeout() * 4);
        self.pass_until("heals its objects", World::has_converged);
        let has_diverged = self.nodes[follower].has_diverged_object();
        assert!(!has_diverged, "Healing: n{} keeps an object that has diverged", follower + 1);
    }

    /// Blocks an object of a follower while the leader commits far more than the follower may keep in memory.
    fn block_follower(&mut self) {
        let leader = self.current_leader();
        let follower = (leader + 1) % self.plan.servers;
        let object = self.objects.rng.index(self.objects.all.len());
        self.log_story(|| format!("object {object} of n{} blocks", follower + 1));
        let lead = LEADS[self.objects.rng.index(LEADS.len())];
        let node = &mut self.nodes[follower];
        node.has_short_lead = true;
        let replica = node.replica.as_mut().expect("Liveness: a server is down");
        replica.limit_lead(lead);
        replica.limit_log_memory(LOG_CACHE_BYTES);
        self.stop_thread(follower, object);
        if self.objects.rng.one_in(2) {
            self.partition_off(&[(leader + 2) % self.plan.servers]);
        }
        self.send_burst(object);
        self.commit_bursts();
        self.check_log_memory(follower);
        self.unblock_follower(follower, object);
        self.commit_bursts();
        self.network.heal();
        self.pass_until("agrees after a follower was blocked", World::has_converged);
    }

    /// Lets the object continue, also in a new leader, or fail, or be removed.
    fn unblock_follower(&mut self, follower: usize, object: usize) {
        let address = self.objects.all[object].address.clone();
        match self.objects.rng.index(4) {
            0 if !address.is_default() => {
                self.checks.expect_removal();
                // The follower evicts the removal in the turn in which it learns of its commit.
                self.propose_unawaited(address.removal());
                self.commit_bursts();
                let committed = self.running_replica(self.current_leader()).consensus().commit_index();
                self.pass_until("passes a removed object", |world| {
                    world.running_replica(follower).last_applied() >= committed
                });
            }
            1 => {
                let mut speed = self.thread_of(follower, object).speed();
                speed.will_fail = true;
                speed.hangs = false;
                drop(speed);
                self.enqueue_event(follower, Event::Tick);
            }
            2 => {
                let transfer = Task::Transfer { to: Some(self.nodes[follower].id.clone()) };
                self.order(self.current_leader(), transfer, 2000);
                self.pass_until("tells its operators", |world| !world.has_pending_operator_request());
                self.network.heal();
                self.commit_bursts();
                self.check_log_memory(follower);
                self.resume_objects(follower, self.nodes[follower].generation);
            }
            _ => self.resume_objects(follower, self.nodes[follower].generation),
        }
    }

    /// Writes to the store, and waits until the leader has committed that.
    fn commit_bursts(&mut self) {
        let key = key_name(0);
        let value = kv::Value::Bytes(vec![0; VALUE_BYTES].into());
        let write = kv::Command::Set { key, value }.encode();
        for _ in 0..BURSTS {
            (0..WRITES_PER_BURST).for_each(|_| self.propose_unawaited(write.clone()));
            self.pass(self.now + self.plan.timing.heartbeat_interval);
        }
        self.pass_until("commits beside a blocked follower", |world| {
            let Some(leader) = world.latest_leader() else { return false };
            let consensus = world.running_replica(leader.at).consensus();
            consensus.commit_index() == consensus.log().last_index()
        });
    }

    /// Checks that no more entries wait for the store in memory than the cache holds.
    fn check_log_memory(&mut self, at: usize) {
        self.pass(self.now + self.longest_election_timeout());
        let replica = self.running_replica(at);
        let consensus = replica.consensus();
        let first = LogIndex(replica.handed_out().0 + 1);
        let bytes: usize = consensus.log().range(first..=consensus.commit_index()).map(Entry::cost).sum();
        assert!(bytes <= LOG_CACHE_BYTES, "Log Memory: n{} keeps {bytes} bytes for a blocked object", at + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followers_with_faulty_objects_heal_with_bounded_memory() {
        let worlds = (0..).filter_map(|seed| World::for_faulty_followers(seed, &Options::default()));
        worlds.take(20).for_each(|mut world| world.run_faulty_followers());
    }
}

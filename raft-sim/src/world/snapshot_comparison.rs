//! A further run, in which objects compare their state at each snapshot. Replicas become corrupt in a way
//! that no result shows: first at random among all other faults, and then in patterns with a known verdict.
//!
//! Intact replicas must never be reported as different. A corrupt minority must heal, even if it leads.
//! Without a majority, with different code, or without a server whose objects are all intact, no replica may
//! halt.

use raft_core::replica::Task;

use super::World;
use crate::Options;
use crate::fault::Fault;
use crate::objects::counting_object::SimulatedThread;
use crate::plan::ReleaseMix;
use crate::rng::SeededRng;

/// One in this many seeds with objects has such a run.
const SEEDS_ONE_IN: u64 = 4;

/// A replica becomes corrupt at one in this many opportunities.
const CORRUPT_ONE_IN: u64 = 20;

/// How many patterns, and how many repairs, a run tries.
const PATTERNS: usize = 4;

/// How many snapshots a verdict may take. A server that is busy with one skips the next.
const MAX_SNAPSHOTS: usize = 3;

impl World {
    /// Draws the world for such a run, if the seed has one.
    pub(crate) fn for_comparisons(seed: u64, options: &Options, forced: &[Fault]) -> Option<World> {
        if !SeededRng::stream(seed, "has comparisons").one_in(SEEDS_ONE_IN) {
            return None;
        }
        let mut world = World::of_seed(seed, options).forcing(forced);
        world.objects.are_compared = true;
        world.checks.allow_corrupt_objects();
        (!world.objects.is_empty() && world.plan.releases != ReleaseMix::First).then_some(world)
    }

    /// Runs the world from beginning to end. Panics if a check fails.
    pub(crate) fn run_comparisons(&mut self) {
        self.log_story(|| "the cluster starts again, and its objects become corrupt".into());
        self.run();
        let objects = self.objects_in_use();
        for _ in 0..PATTERNS {
            self.undo_corruption();
            self.try_pattern(&objects);
        }
        for _ in 0..PATTERNS {
            self.undo_corruption();
            self.try_repair(&objects);
        }
    }

    /// Sometimes corrupts a replica. Until the first time, no server may report a difference.
    pub(super) fn maybe_corrupt_object(&mut self) {
        if !self.objects.are_compared {
            return;
        }
        let is_quiet = self.objects.corruptions > 0 || self.reporters() == 0;
        assert!(is_quiet, "False Alarm: intact replicas are reported as different");
        if self.objects.rng.one_in(CORRUPT_ONE_IN) {
            let at = self.objects.rng.index(self.nodes.len());
            let object = self.objects.rng.index(self.objects.all.len());
            self.corrupt_object(at, object);
        }
    }

    pub(super) fn corrupt_object(&mut self, at: usize, object: usize) {
        self.log_story(|| format!("object {object} of n{} becomes corrupt", at + 1));
        self.objects.corruptions += 1;
        for copy in self.nodes[at].copies.iter().filter(|copy| copy.object == object) {
            copy.thread.speed().corruption = self.objects.corruptions;
        }
    }

    /// The positions of the running members. Only the voters, if `must_vote`.
    pub(super) fn running_members(&self, must_vote: bool) -> Vec<usize> {
        let Some(members) = self.configuration_of_leader() else { return Vec::new() };
        let running = self.nodes.iter().filter(|node| node.is_up() && !node.has_failed());
        let counts = |id| if must_vote { members.is_voter(id) } else { members.contains(id) };
        running.filter(|node| counts(&node.id)).map(|node| node.at).collect()
    }

    fn member_threads(&self) -> impl Iterator<Item = &SimulatedThread> {
        self.running_members(false).into_iter().flat_map(|at| &self.nodes[at].copies).map(|it| &it.thread)
    }

    /// How many members report a difference.
    fn reporters(&self) -> usize {
        let replicas =
            self.running_members(false).into_iter().filter_map(|at| self.nodes[at].replica.as_ref());
        replicas.filter(|replica| !replica.snapshot_differences().is_empty()).count()
    }

    fn times_outvoted(&self, at: usize) -> u32 {
        self.nodes[at].copies.iter().map(|copy| copy.thread.speed().times_outvoted).sum()
    }

    /// Gives the servers time to act on what they have compared.
    pub(super) fn await_verdicts(&mut self) {
        self.pass(self.now + self.longest_election_timeout() * 4);
        self.pass_until("heals its outvoted replicas", World::has_converged);
    }

    /// Takes snapshots until a condition holds. Returns whether it does.
    fn snapshot_until(&mut self, holds: impl Fn(&World) -> bool) -> bool {
        for _ in 0..MAX_SNAPSHOTS {
            if let Some(leader) = self.latest_leader().map(|leader| leader.at) {
                self.order(leader, Task::Snapshot, 2000);
            }
            self.await_verdicts();
            if holds(self) {
                return true;
            }
        }
        false
    }

    /// Undoes all corruption, which ends all reports at the next snapshot.
    fn undo_corruption(&mut self) {
        self.await_verdicts();
        for copy in self.running_members(false).into_iter().flat_map(|at| &self.nodes[at].copies) {
            let mut speed = copy.thread.speed();
            speed.corruption = 0;
            speed.code = Some(copy.version.into());
        }
        let is_quiet = self.snapshot_until(|world| world.reporters() == 0);
        assert!(is_quiet, "False Alarm: intact replicas are reported as different");
        self.member_threads().for_each(|thread| thread.speed().times_outvoted = 0);
    }

    fn objects_in_use(&self) -> Vec<usize> {
        let Some(leader) = self.latest_leader().and_then(|node| node.replica.as_ref()) else {
            return Vec::new();
        };
        let is_in_use = |at: &usize| leader.objects().any(|it| *it.address == self.objects.all[*at].address);
        (0..self.objects.all.len()).filter(is_in_use).collect()
    }

    fn try_pattern(&mut self, objects: &[usize]) {
        let Some(members) = self.configuration_of_leader() else { return };
        let mut voters = self.running_members(true);
        if voters.len() < members.voters().count().max(2) {
            return;
        }
        let Some(object) = self.objects.rng.pick(objects) else { return };
        let first = self.objects.rng.index(voters.len());
        voters.rotate_left(first);
        let minority = &voters[..(voters.len() - 1) / 2];
        let on_disk: Vec<usize> = objects.iter().copied().filter(|it| self.objects.is_on_disk(*it)).collect();
        match self.objects.rng.index(4) {
            _ if !on_disk.contains(&object) => self.corrupt_object(voters[0], object),
            0 | 1 if !minority.is_empty() => return self.expect_healing(minority, object),
            2 => {
                self.corrupt_object(voters[0], object);
                self.nodes[voters[0]].copies.iter().for_each(|copy| copy.thread.speed().code = Some(0));
            }
            // Each object has a majority, but no server has only intact ones.
            _ if on_disk.len() >= voters.len() => {
                voters.iter().zip(on_disk).for_each(|(at, object)| self.corrupt_object(*at, object));
            }
            _ => voters.iter().for_each(|at| self.corrupt_object(*at, object)),
        }
        let is_reported = self.snapshot_until(|world| world.reporters() >= voters.len());
        let is_stopped = self.running_members(false).into_iter().any(|at| self.times_outvoted(at) > 0);
        assert!(!is_stopped, "Comparison: a replica is stopped, although there is no verdict");
        assert!(is_reported, "Comparison: a difference is not reported");
    }

    fn expect_healing(&mut self, minority: &[usize], object: usize) {
        minority.iter().for_each(|at| self.corrupt_object(*at, object));
        // A difference in memory must not keep the other members from healing them.
        let in_memory = self.objects_in_use().into_iter().find(|it| !self.objects.is_on_disk(*it));
        let differing = in_memory.filter(|_| self.objects.rng.one_in(2));
        for at in self.running_members(true).into_iter().filter(|at| !minority.contains(at)).take(1) {
            differing.into_iter().for_each(|object| self.corrupt_object(at, object));
        }
        let is_healed = self.snapshot_until(|world| {
            let is_intact = |thread: &SimulatedThread| {
                let speed = thread.speed();
                speed.corruption == 0 || !speed.is_on_disk
            };
            (differing.is_some() || world.reporters() == 0) && world.member_threads().all(is_intact)
        });
        let mut intact = self.running_members(false).into_iter().filter(|at| !minority.contains(at));
        assert!(intact.all(|at| self.times_outvoted(at) == 0), "Comparison: an intact replica is stopped");
        assert!(is_healed, "Comparison: a corrupt minority does not heal");
    }
}

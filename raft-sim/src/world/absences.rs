//! Runs in which hosts miss several membership changes. Some are partitioned as leaders, and then append
//! writes and a change that the others overwrite. After each round, a core must recover alone
//! (`core_liveness.rs`).
//!
//! The main run rarely gets there: the change has to reach the leader before it steps down.

use std::time::Duration;

use raft_core::consensus::Timing;
use raft_core::replica::Task;

use super::World;
use crate::Options;
use crate::disk::CrashKind;
use crate::fault::Fault;
use crate::history::OperationKind;
use crate::plan::{CrashMode, ReleaseMix, SimulationPlan};
use crate::rng::SeededRng;

/// One in this many seeds has such a run. Every seed has one if replacements are forced.
const SEEDS_ONE_IN: u64 = 4;

const ROUNDS: usize = 4;

/// The most writes that a partitioned leader accepts before its change.
const MAX_LOST_WRITES: u64 = 23;

/// Long enough for an election and a membership change.
const STEP_MILLIS: u64 = 800;

const WRITE: OperationKind = OperationKind::Set { key: 0, protected: false };

/// The kinds of changes to draw from. Those that bring a new voter matter most, so they appear twice.
const CHANGES: [Fault; 6] = [
    Fault::AddMember,
    Fault::AddMember,
    Fault::ReplaceMember,
    Fault::ReplaceMember,
    Fault::RemoveMember,
    Fault::PromoteMember,
];

impl World {
    /// Draws the world for such a run, if the seed has one.
    pub(crate) fn for_absences(seed: u64, options: &Options, forced: &[Fault]) -> Option<World> {
        let mut rng = SeededRng::stream(seed, "absences");
        let is_drawn = rng.one_in(SEEDS_ONE_IN);
        if !is_drawn && !forced.contains(&Fault::ReplaceMember) {
            return None;
        }
        let plan = SimulationPlan {
            servers: [3, 3, 3, 4, 5][rng.index(5)],
            spares: 1 + rng.index(3),
            snapshot_every: [None, None, Some(20)][rng.index(3)],
            releases: [ReleaseMix::Latest, ReleaseMix::Latest, ReleaseMix::First][rng.index(3)],
            clients: 1,
            keys: 1,
            padding: 0,
            ..SimulationPlan::for_election(seed, Timing::default(), CrashMode::Process)
        };
        let mut world = World::new(seed, plan, &Options { operations: None, ..options.clone() }, None);
        world.links.has_dial_timeouts = true;
        world.is_recorded = false;
        Some(world)
    }

    /// Runs the world from beginning to end. Panics if a check fails.
    pub(crate) fn run_absences(&mut self) {
        self.log_story(|| "another cluster starts, whose hosts miss membership changes".to_owned());
        self.coverage.absence_runs += 1;
        self.faults.heal();
        self.begin();
        for _ in 0..ROUNDS {
            self.pass_until("agrees", World::has_converged);
            let mut partitioned = Vec::new();
            for _ in 0..self.clients.rng.between(2, 7) {
                self.take_random_step(&mut partitioned);
            }
            self.check_core();
        }
        self.pass_until("agrees", World::has_converged);
        self.check_history();
    }

    /// Injects one fault, or lets an operator act. Hosts that it partitions stay so for the whole round.
    fn take_random_step(&mut self, partitioned: &mut Vec<usize>) {
        let mut connected = self.hosts_in_use();
        connected.retain(|at| !partitioned.contains(at));
        let somebody = self.clients.rng.pick(&connected).expect("a quorum stays connected");
        let leader = self.latest_leader().map_or(somebody, |leader| leader.at);
        let change = self.clients.rng.pick(&CHANGES).expect("not empty");
        match self.clients.rng.below(12) {
            0..=2 if self.has_quorum_without(partitioned, leader) => {
                partitioned.push(leader);
                self.partition_off(partitioned);
                self.lose_change(change, leader);
            }
            3 if self.has_quorum_without(partitioned, somebody) => {
                partitioned.push(somebody);
                self.partition_off(partitioned);
            }
            4 => self.order(leader, Task::Transfer { to: Some(self.nodes[somebody].id.clone()) }, 1000),
            5 => self.crash_and_maybe_wipe(somebody),
            // No time passes afterwards, so the next step interrupts the change.
            6 => return self.begin_change_under_load(change, leader),
            _ => self.request_change(change, leader),
        }
        self.pass_millis(STEP_MILLIS);
    }

    /// Lets a partitioned leader append writes and then a change. Sometimes it crashes afterwards.
    fn lose_change(&mut self, change: Fault, leader: usize) {
        for _ in 0..self.clients.rng.between(0, MAX_LOST_WRITES) {
            self.ask_once(leader, WRITE);
        }
        self.pass_millis(10);
        self.request_change(change, leader);
        self.pass_millis(20);
        if self.clients.rng.one_in(2) {
            self.crash(leader, CrashKind::Process);
        }
    }

    fn crash_and_maybe_wipe(&mut self, at: usize) {
        self.crash(at, CrashKind::Process);
        if self.clients.rng.one_in(2) && self.can_lose_disk(at) {
            self.wipe(at);
        }
    }

    fn begin_change_under_load(&mut self, change: Fault, leader: usize) {
        self.request_change(change, leader);
        for _ in 0..self.clients.rng.below(12) {
            self.ask_once(leader, WRITE);
            let pause = self.clients.rng.between(1, 15);
            self.pass_millis(pause);
        }
    }

    fn pass_millis(&mut self, millis: u64) {
        self.pass(self.now + Duration::from_millis(millis));
    }
}

//! Runs whose clients put, claim and acknowledge jobs and take a lock, while an operator deletes and imports
//! queues. They have the faults of the main run, frequent snapshots, and often servers of 0.13.0.
//!
//! Each server's index of jobs must agree with its keys. At the end, `job_queues/log_check.rs` checks every
//! executed command, and the restore of a backup.

use std::time::Duration;

use bytes::Bytes;
use raft_core::entry::Payload;
use raft_core::types::{Level, Time};

use super::World;
use crate::Options;
use crate::fault::Fault;
use crate::job_queues::{LogCheck, Workload, check_index};
use crate::plan::{ReleaseMix, SimulationPlan};
use crate::rng::SeededRng;

/// One in this many seeds has such a run.
const SEEDS_ONE_IN: u64 = 8;

/// The highest cluster version without the store's requests for jobs.
const OLD_RELEASE: Level = Level(Level::QUEUES.0 - 1);

const INDEX_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How often each client sends a few more commands once the faults have stopped.
const FINAL_ROUNDS: usize = 15;

impl World {
    /// Draws the world for such a run, if the seed has one.
    pub(crate) fn for_job_queues(seed: u64, options: &Options, forced: &[Fault]) -> Option<World> {
        let mut rng = SeededRng::stream(seed, "job queues");
        if !rng.one_in(SEEDS_ONE_IN) {
            return None;
        }
        // Another seed, so that the faults differ from those of the main run.
        let seed = rng.next();
        let plan = SimulationPlan {
            releases: [ReleaseMix::Latest, ReleaseMix::Mixed][rng.index(2)],
            answers_late: [0, 0, 1][rng.index(3)],
            operations: rng.between(100, 300),
            ..SimulationPlan::draw_small(seed)
        };
        // These faults need the keys of the main run.
        let without = [&options.without[..], &[Fault::StateBit, Fault::EntryBit]].concat();
        let mut world = World::new(seed, plan, &Options { without, ..options.clone() }, None).forcing(forced);
        world.objects.old_release = OLD_RELEASE;
        world.job_workload = Some(Workload::new(rng));
        Some(world)
    }

    /// Runs the world from beginning to end. Panics if a check fails.
    pub(crate) fn run_job_queues(&mut self) {
        self.log_story(|| "another cluster starts, whose clients use job queues and a lock".to_owned());
        self.begin();
        while self.now < Time::ZERO + self.plan.turmoil && !self.clients.are_done() {
            self.pass(self.now + INDEX_CHECK_INTERVAL);
            self.check_job_indexes();
        }
        self.log_story(|| "everything heals".to_owned());
        self.heal();
        self.pass_until("runs at one level", |world| world.clients.are_done() && world.is_at_one_level());
        // The jobs of the old release now meet the new requests.
        for _ in 0..FINAL_ROUNDS {
            self.run_final_operations();
            self.pass_until("serves its clients", |world| world.clients.are_done() && world.has_converged());
            self.check_job_indexes();
        }
        self.check_leases_expire();
        self.check_job_indexes();
        self.check_job_log();
    }

    /// Draws a command of a client, which has read the store and the cluster version of some server.
    pub(super) fn draw_job_command(&mut self) -> Bytes {
        let node = &self.nodes[self.clients.rng.index(self.nodes.len())];
        let workload = self.job_workload.as_mut().expect("it is such a run");
        node.memory.read(|store| workload.draw(store, node.cluster_level >= Level::QUEUES))
    }

    fn check_job_indexes(&self) {
        for node in self.nodes.iter().filter(|node| node.is_up()) {
            node.memory.read(|store| check_index(store, node.id.as_str()));
        }
    }

    fn check_job_log(&mut self) {
        let mut check = LogCheck::default();
        let mut commands = self.checks.executed().iter().peekable();
        let backup_from = self.clients.rng.below(self.checks.committed().len() as u64);
        let mut backup = None;
        for (entry, _) in self.checks.committed() {
            if let Payload::Level(level) = entry.payload {
                check.raise_level(level);
            }
            if let Some(executed) = commands.next_if(|executed| executed.index == entry.index) {
                let is_same = check.apply(executed.index, &executed.command) == executed.answer;
                assert!(is_same, "Job Requests: a replay has another response at {}", executed.index);
            }
            if backup.is_none() && entry.index.0 >= backup_from {
                backup = check.backup();
            }
        }
        if let Some(backup) = backup {
            check.check_restore(&backup);
        }
        self.counts.delivered_jobs += check.delivered;
    }
}

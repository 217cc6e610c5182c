//! Runs in which some or all disks take up to a second for every sync. There are no other faults, and the
//! servers have default settings. They must bootstrap, replace a lost leader, keep the next one under load,
//! and end a TTL on time. One slow disk of five must not lengthen the timeouts of the others.

use std::time::Duration;

use bytes::Bytes;
use raft_core::consensus::Timing;
use raft_core::kv::{Command, Key, LeaseId, Value};
use raft_core::types::Level;

use super::World;
use super::slow_links::MAX_ADAPTED_TIMEOUT;
use crate::Options;
use crate::disk::CrashKind;
use crate::plan::{CrashMode, SimulationPlan};
use crate::rng::SeededRng;

/// One in this many seeds has such a run.
const SEEDS_ONE_IN: u64 = 16;

/// Shorter than the heartbeat interval, so that the leader sends only entries.
const WRITE_INTERVAL: Duration = Duration::from_millis(40);

const BOOTSTRAP_TIMEOUT: Duration = Duration::from_mins(1);

const TTL: Duration = Duration::from_secs(2);

impl World {
    /// Draws the world for such a run, if the seed has one.
    pub(crate) fn for_slow_disks(seed: u64, options: &Options) -> Option<World> {
        let mut rng = SeededRng::stream(seed, "slow disks");
        if !rng.one_in(SEEDS_ONE_IN) {
            return None;
        }
        let plan = SimulationPlan {
            servers: [1, 3, 3, 3, 5, 5][rng.index(6)],
            acquainted: false,
            ..SimulationPlan::for_election(seed, Timing::default(), CrashMode::Power)
        };
        let mut world = World::new(seed, plan, options, None);
        world.links.is_adaptive = true;
        let delay = rng.between(50_000, 1_000_000);
        let slow_one_in = [1, 1, 2, 8][rng.index(4)];
        for node in world.nodes.iter_mut().filter(|node| node.at == 0 || rng.one_in(slow_one_in)) {
            node.flush_delay = delay;
        }
        Some(world)
    }

    /// Runs the world from beginning to end. Panics if a check fails.
    pub(crate) fn run_slow_disks(&mut self) {
        self.log_story(|| "another cluster starts, whose disks are slow".to_owned());
        self.faults.heal();
        self.draw_releases();
        (0..self.plan.servers).for_each(|at| self.start(at));
        let is_raised = |world: &World| world.leading().is_some_and(|it| it.level() == Level::LATEST);
        assert!(self.write_until(BOOTSTRAP_TIMEOUT, is_raised), "Liveness: no bootstrap on slow disks");
        self.check_timeouts_of_fast_servers();
        let leader = self.await_committing_leader();
        if self.plan.servers > 1 {
            let death = if self.process_rng.one_in(2) { CrashKind::Power } else { CrashKind::Process };
            self.stop_host(leader, death);
            self.await_committing_leader();
        }
        // Every server has measured its disk after these writes.
        self.write_until(self.slowest_sync() * 6, |_| false);
        self.await_committing_leader();
        let leaders = self.counts.leaders;
        self.check_ttl_under_load();
        assert!(self.counts.leaders == leaders, "Liveness: slow disks cause elections under load");
    }

    /// Checks that one slow disk of five does not delay the next failover.
    fn check_timeouts_of_fast_servers(&mut self) {
        if self.nodes.iter().filter(|node| node.flush_delay == 0).count() < 4 {
            return;
        }
        self.write_until(self.slowest_sync() * 6, |_| false);
        let timeouts = (1..5).filter_map(|at| Some(self.consensus(at)?.timing().election_timeout_max));
        let first = timeouts.min().unwrap_or_default();
        assert!(first <= MAX_ADAPTED_TIMEOUT, "Liveness: one slow disk delays a failover by {first:?}");
    }

    fn slowest_sync(&self) -> Duration {
        let delay = self.nodes.iter().map(|node| node.flush_delay).max().unwrap_or_default();
        Duration::from_micros(delay + self.plan.flush.1)
    }

    /// Waits for a leader that has committed its whole log, and returns its host.
    fn await_committing_leader(&mut self) -> usize {
        self.pass_until("commits on slow disks", |world| {
            world.leading().is_some_and(|it| it.commit_index() == it.log().last_index())
        });
        self.latest_leader().expect("there is one").at
    }

    /// Writes continuously for at most `limit`. Returns whether the condition came to hold.
    fn write_until(&mut self, limit: Duration, holds: impl Fn(&World) -> bool) -> bool {
        let end = self.now + limit;
        while !holds(self) && self.now < end {
            let set = Command::Set { key: Key::new("k").expect("valid"), value: Value::Bytes(Bytes::new()) };
            self.propose_unawaited(set.encode());
            self.pass(self.now + WRITE_INTERVAL);
        }
        holds(self)
    }

    fn check_ttl_under_load(&mut self) {
        // An entry waits for the sync in progress, and then for its own.
        let commit_time = self.slowest_sync() * 2 + WRITE_INTERVAL * 3;
        let has_lease = |world: &World| world.latest_leader().map(|node| !node.memory.leases().is_empty());
        let grant = Command::Grant { lease: Some(LeaseId(1)), ttl_ms: TTL.as_millis() as u64 };
        self.propose_unawaited(grant.encode());
        let is_granted = self.write_until(commit_time, |world| has_lease(world) == Some(true));
        assert!(is_granted, "Liveness: no commit on slow disks within {commit_time:?}");
        let has_ended = self.write_until(TTL + commit_time, |world| has_lease(world) == Some(false));
        assert!(has_ended, "Leases: a TTL of {TTL:?} is more than {commit_time:?} late on slow disks");
    }
}

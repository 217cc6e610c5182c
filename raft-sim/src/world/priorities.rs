//! Leadership by priority. In a further run without other faults, the preferred server restarts, and its
//! object takes long to replay the log. It must not lead before it has caught up, and must lead afterwards.

use std::time::Duration;

use raft_core::consensus::{Change, Timing};
use raft_core::replica::Task;

use super::World;
use crate::Options;
use crate::disk::CrashKind;
use crate::objects::Objects;
use crate::plan::{CrashMode, SimulationPlan};
use crate::rng::SeededRng;

/// One in this many seeds with objects has such a run.
const SEEDS_ONE_IN: u64 = 8;

/// Longer than a leader waits before it yields to a higher priority.
const REPLAY_TIME: Duration = Duration::from_secs(5);

impl World {
    /// Draws the world for such a run, if the seed has one.
    pub(crate) fn for_priorities(seed: u64, options: &Options) -> Option<World> {
        let mut plan = SimulationPlan::for_election(seed, Timing::default(), CrashMode::Process);
        let objects = Objects::draw(seed, &mut plan);
        let has_run = !objects.is_empty() && SeededRng::stream(seed, "priorities").one_in(SEEDS_ONE_IN);
        has_run.then(|| World::new(seed, plan, options, None).with(objects))
    }

    /// Runs the world from beginning to end. Panics if a check fails.
    pub(crate) fn run_priorities(&mut self) {
        self.log_story(|| "another cluster starts, whose preferred leader replays its log".to_owned());
        self.faults.heal();
        self.healed_at = Some(self.now);
        self.draw_releases();
        (0..self.plan.servers).for_each(|at| self.start(at));
        self.pass_until("agrees", World::has_converged);
        self.order(0, Task::Change(Change::SetPriority { id: self.nodes[0].id.clone(), priority: 1 }), 5000);
        self.pass(self.now + REPLAY_TIME);
        self.stop_host(0, CrashKind::Process);
        self.pass(self.now + REPLAY_TIME);
        self.send_burst(0);
        self.pass(self.now + Duration::from_secs(1));
        self.start_host(0);
        self.nodes[0].block_object(0);
        for _ in 0..2 {
            self.pass(self.now + REPLAY_TIME);
            let leader = self.latest_leader().expect("Liveness: the cluster has no leader").at;
            assert!(leader != 0, "Priority: n1 leads while its object replays the log");
            self.crash(leader, CrashKind::Process);
        }
        self.resume_objects(0, self.nodes[0].generation);
        self.await_preferred_leader();
    }

    /// Waits until the voters agree on a leader with the highest priority.
    pub(super) fn await_preferred_leader(&mut self) {
        self.pass_until("is led by its highest priority", |world| {
            world.latest_leader().zip(world.configuration_of_leader()).is_some_and(|(leader, members)| {
                let mut intact = world.nodes.iter().filter(|node| node.corrupt_entry.is_none());
                let priority = |id| members.member(id).map(|member| member.priority);
                intact.all(|node| !members.is_voter(&node.id) || priority(&node.id) <= priority(&leader.id))
                    && world.has_converged()
            })
        });
    }
}

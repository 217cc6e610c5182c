//! A server with objects continues after it has stopped, as a node does, until it has a final snapshot. Its
//! next start must then have nothing to replay, however many commands the others commit meanwhile.

use std::time::Duration;

use raft_core::replica::{Event, Replica};
use raft_core::types::{LogIndex, Time};

use super::World;
use super::node::Node;
use crate::disk::CrashKind;

/// How long a final snapshot may take while there are faults. Afterwards, it has to succeed.
const TIMEOUT: Duration = Duration::from_millis(200);

/// How many bursts each object gets while a server stops at the end of a run.
const BURSTS: usize = 6;

/// A stopped process that keeps its next turn due for so many turns in a row never sleeps.
const MAX_BUSY_TURNS: u32 = 1000;

/// The progress of a process that has stopped.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FinalSnapshot {
    deadline: Option<Time>,
    /// Its index, once it was begun.
    index: Option<LogIndex>,
    busy_turns: u32,
}

impl Node {
    /// The last command that an object of this process has executed.
    fn last_executed(&self) -> LogIndex {
        self.copies.iter().map(|copy| copy.thread.speed().last_executed).max().unwrap_or_default()
    }
}

impl World {
    /// Stops a server while all objects get commands.
    pub(super) fn stop_under_load(&mut self) {
        let at = self.objects.rng.index(self.nodes.len());
        let is_member = self.configuration_of_leader().is_some_and(|it| it.contains(&self.nodes[at].id));
        if !is_member || !self.nodes[at].is_up() {
            return;
        }
        let generation = self.nodes[at].generation;
        for burst in 0..BURSTS {
            (0..self.objects.all.len()).for_each(|object| self.send_burst(object));
            let pause = self.objects.rng.between(1, self.plan.latency.1 * 2 + self.plan.flush.1);
            self.pass(self.now + Duration::from_micros(pause));
            if burst == 1 {
                // At its deadline, a server stops in any state.
                let deadline = self.nodes[at].clock.read(self.now) + Duration::from_micros(pause);
                self.enqueue_event(at, Event::Stop { deadline });
            }
        }
        self.pass_until("completes a final snapshot", |world| world.nodes[at].generation > generation);
        self.pass_until("agrees after a stop", World::has_converged);
    }

    /// Ends a process that has stopped, unless it takes a final snapshot.
    pub(super) fn on_stopped(&mut self, at: usize) {
        self.log_story(|| format!("n{} has stopped", at + 1));
        // In a world without snapshots, memory may fail, and a snapshot would preserve the corruption.
        if self.nodes[at].copies.is_empty() || self.plan.snapshot_every.is_none() {
            return self.crash(at, CrashKind::Process);
        }
        let deadline = self.healed_at.is_none().then(|| self.now + TIMEOUT);
        self.nodes[at].final_snapshot = Some(FinalSnapshot { deadline, index: None, busy_turns: 0 });
    }

    /// Begins the final snapshot of a process that has stopped, or ends the process. Call it after each turn.
    pub(super) fn continue_final_snapshot(&mut self, at: usize) {
        let node = &self.nodes[at];
        let (Some(mut progress), Some(replica)) = (node.final_snapshot, &node.replica) else { return };
        let is_busy = replica.deadline() <= node.clock.read(self.now);
        progress.busy_turns = if is_busy && replica.can_apply() { progress.busy_turns + 1 } else { 0 };
        assert!(progress.busy_turns < MAX_BUSY_TURNS, "Stop: the loop of {} spins", node.id);
        let saved = replica.snapshots().index;
        if progress.index.is_some_and(|index| index <= saved) {
            let executed = node.last_executed();
            assert!(
                executed <= saved,
                "Stop: {} has executed the command at {executed}, after its final snapshot at {saved}",
                node.id
            );
            self.log_story(|| format!("n{} has its final snapshot", at + 1));
            return self.crash(at, CrashKind::Process);
        }
        let is_impossible = replica.failed().is_some() || replica.is_starting() || self.needs_healing(node);
        if is_impossible || progress.deadline.is_some_and(|deadline| self.now >= deadline) {
            return self.crash(at, CrashKind::Process);
        }
        let replica = self.nodes[at].replica.as_mut().expect("it is up");
        let begun = begin_snapshot(replica, progress.index);
        self.nodes[at].final_snapshot = Some(FinalSnapshot { index: begun.or(progress.index), ..progress });
        if begun.is_some() {
            self.enqueue_event(at, Event::Tick);
        }
    }
}

/// Begins a snapshot, unless an earlier attempt continues or the replica is busy. Returns its index.
fn begin_snapshot(replica: &mut Replica, attempt: Option<LogIndex>) -> Option<LogIndex> {
    let index = replica.handed_out();
    let is_saved = attempt.is_none() && index <= replica.snapshots().index;
    (is_saved || replica.begin_local_snapshot()).then_some(index)
}

//! An operator makes replicas that differ take the state of one voter, while commands arrive and servers
//! crash.

use std::time::Duration;

use raft_core::replica::{Event, ObjectRepair, Task};
use raft_core::types::Level;

use super::World;
use crate::disk::CrashKind;

/// How often the operator retries. A repair without a crash can still meet an election.
const MAX_ATTEMPTS: usize = 4;

/// How many maximum election timeouts an attempt may take.
const ATTEMPT_TIMEOUTS: u32 = 100;

#[derive(PartialEq)]
enum Outcome {
    Complete,
    Incomplete,
    /// The source has crashed while another state was still in use, which may now replace its own.
    VerdictLost,
}

impl World {
    pub(super) fn try_repair(&mut self, objects: &[usize]) {
        let Some(leader) = self.latest_leader().and_then(|node| node.replica.as_ref()) else { return };
        let members = leader.consensus().configuration();
        let level = leader.consensus().level();
        let priority =
            |at: usize| members.members().find(|it| *it.0 == self.nodes[at].id).map(|it| it.1.priority);
        let mut voters = self.running_members(true);
        let highest = voters.iter().filter_map(|at| priority(*at)).max();
        voters.retain(|at| priority(*at) == highest);
        let chosen = self.objects.rng.pick(&voters).zip(self.objects.rng.pick(objects));
        let Some((source, object)) = chosen.filter(|_| level >= Level::OBJECT_REPAIR) else { return };

        if self.objects.is_on_disk(object) {
            self.await_healing_backoff();
        }
        self.make_leader(source);
        let mut crashes = !self.objects.rng.one_in(3);
        for at in self.running_members(false) {
            // After a crash, a majority on disk would rightly outvote the source.
            if (crashes && self.objects.is_on_disk(object)) || self.objects.rng.one_in(2) {
                self.corrupt_object(at, object);
            }
        }
        let mut state = self.corruption_of(source, object);
        let mut is_repaired = false;
        for _ in 0..MAX_ATTEMPTS {
            let outcome = self.attempt_repair(source, object, std::mem::take(&mut crashes));
            if outcome == Outcome::VerdictLost {
                self.await_verdicts();
                self.await_healing_backoff();
                state = self.corruption_of(source, object);
            }
            self.pass_until("recovers from a repair", World::has_converged);
            if outcome == Outcome::Complete {
                is_repaired = true;
                break;
            }
        }
        assert!(is_repaired, "Repair: it does not succeed");
        for at in self.running_members(false) {
            assert_eq!(self.corruption_of(at, object), state, "Repair: n{} lacks the chosen state", at + 1);
        }
    }

    /// A replica that a majority outvotes too keeps its backoff.
    fn await_healing_backoff(&mut self) {
        let backoffs = self.nodes.iter().filter_map(|node| Some(node.replica.as_ref()?.healing_backoff()));
        self.pass(self.now + backoffs.max().unwrap_or_default());
    }

    fn make_leader(&mut self, at: usize) {
        self.order(at, Task::Transfer { to: Some(self.nodes[at].id.clone()) }, 2000);
        self.pass_until("tells its operators", |world| !world.has_pending_operator_request());
    }

    fn corruption_of(&self, at: usize, object: usize) -> Option<u64> {
        self.nodes[at].copies.iter().find(|it| it.object == object).map(|it| it.thread.speed().corruption)
    }

    /// Does what `Node::repair_object` does.
    fn attempt_repair(&mut self, source: usize, object: usize, mut crashes: bool) -> Outcome {
        self.log_story(|| format!("the operator repairs object {object} from n{}", source + 1));
        self.make_leader(source);
        self.send_burst(object);
        let mut repair = ObjectRepair::new(self.objects.all[object].address.name());
        let deadline = self.now + self.longest_election_timeout() * ATTEMPT_TIMEOUTS;
        while self.now < deadline
            && let Some(replica) = &mut self.nodes[source].replica
        {
            let result = replica.poll_repair(&mut repair);
            self.enqueue_event(source, Event::Tick);
            if result != Ok(false) {
                self.log_story(|| format!("the repair ends with {result:?}: {repair:?}"));
                let is_complete = result.is_ok() && repair.unchecked.is_empty();
                return if is_complete { Outcome::Complete } else { Outcome::Incomplete };
            }
            let pause = self.objects.rng.between(1, self.plan.timing.heartbeat_interval.as_micros() as u64);
            self.pass(self.now + Duration::from_micros(pause));
            // A simulated corruption survives a crash only in a snapshot, which precedes the verdict.
            if crashes && !repair.replaced.is_empty() && self.objects.rng.one_in(8) {
                crashes = false;
                self.send_burst(object);
                let other = self.objects.rng.index(self.nodes.len());
                let victim = if self.objects.rng.one_in(2) { source } else { other };
                let is_in_use = |at: usize| {
                    self.corruption_of(at, object) != self.corruption_of(source, object)
                        && !self.needs_healing(&self.nodes[at])
                };
                let is_lost = victim == source && self.running_members(true).into_iter().any(is_in_use);
                self.crash(victim, CrashKind::Process);
                if is_lost {
                    return Outcome::VerdictLost;
                }
            }
        }
        Outcome::Incomplete
    }
}

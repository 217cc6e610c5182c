//! Simulates objects (additional state machines). Servers get them, and later versions of them, when they
//! start. Each replica works at its own speed, and may hang or fail. The store must stay available meanwhile.
//!
//! A failed object must heal without a restart while a voter is healthy. At the end, one object hangs on
//! every server, and the other parts must still respond. `object_commands.rs` has the faults that follow.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use raft_core::entry::Command;
use raft_core::kv;
use raft_core::parts::CompositeMachine;
use raft_core::replica::{Event, MAX_LEAD_BYTES, Options, RecoveredState, Replica, Task, Token};
use raft_core::types::{Level, Time};

use super::World;
use super::events::SimEvent;
use super::node::{Node, ObjectReplica};
use crate::disk::CrashKind;
use crate::fault::Fault;
use crate::history::OperationKind;
use crate::objects::counting_object::{self, SimulatedThread};
use crate::plan::ReleaseMix;
use crate::recorded_store::RecordedStore;

/// The tokens of the commands whose responses nobody waits for.
pub(super) const UNAWAITED_TOKENS: Range<u64> = u64::MAX - 2000..u64::MAX - 1000;

/// The longest time that a batch of a quick object takes, and of a slow one, in microseconds.
const MAX_FAST_BATCH_MICROS: u64 = 300;
const MAX_SLOW_BATCH_MICROS: u64 = 200_000;

/// How often clients may try until all their requests are answered while an object hangs. A disk may still
/// hang from the time of the faults.
const MAX_ROUNDS: usize = 20;

/// How often an operator looks at a server with a failed object.
const FAILURE_POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Node {
    /// Lets an object hang in its next batch. Returns whether this server runs it.
    pub(super) fn block_object(&self, object: usize) -> bool {
        let copy = self.copies.iter().find(|copy| copy.object == object && self.is_up());
        let Some(copy) = copy else { return false };
        copy.thread.speed().hangs = true;
        true
    }

    /// Whether a command has had another effect on an object than on the other servers.
    pub(super) fn has_diverged_object(&self) -> bool {
        self.copies.iter().any(|copy| copy.thread.speed().has_diverged)
    }
}

impl World {
    /// Whether a server has a failed object that was not removed since.
    pub(super) fn needs_healing(&self, node: &Node) -> bool {
        let Some(replica) = &node.replica else { return false };
        let mut failed = node.copies.iter().filter(|copy| copy.thread.speed().has_failed);
        failed.any(|copy| replica.objects().any(|it| *it.address == self.objects.all[copy.object].address))
    }

    /// Creates the replica of a process with the store and the objects that its server has by now.
    pub(super) fn replica_with_objects(
        &mut self,
        at: usize,
        stored: RecoveredState,
        options: Options,
    ) -> Replica {
        self.install_objects(at);
        let mut parts = CompositeMachine::new(Box::new(RecordedStore::new(&self.nodes[at].memory)));
        let mut copies = Vec::new();
        for (object, version) in self.nodes[at].installed.clone().into_iter().enumerate() {
            let is_possible =
                self.objects.all[object].address.is_default() || options.level >= Level::SHARED_OBJECTS;
            if version > 0 && is_possible {
                let thread = self.draw_thread();
                let seed = self.objects.rng.next();
                parts = self.objects.add_copy(parts, object, version, thread.clone(), seed);
                copies.push(ObjectReplica { object, version, thread });
            }
        }
        parts.limit_fragments([20, 60, 200][(options.seed % 3) as usize]);
        let mut replica = Replica::with_parts(stored, parts, options);
        replica.limit_answers(self.objects.answer_bytes);
        let lead = [0, 3000, MAX_LEAD_BYTES, MAX_LEAD_BYTES, MAX_LEAD_BYTES][self.objects.rng.index(5)];
        replica.limit_lead(lead);
        self.nodes[at].copies = copies;
        self.nodes[at].has_short_lead = lead < MAX_LEAD_BYTES;
        replica
    }

    /// Sometimes gives a server further objects, or later versions, before it starts.
    fn install_objects(&mut self, at: usize) {
        let installed = &mut self.nodes[at].installed;
        installed.resize(self.objects.all.len(), 0);
        for (version, planned) in installed.iter_mut().zip(&self.objects.all) {
            let next = (*version + u32::from(!self.objects.rng.one_in(3))).max(planned.is_everywhere.into());
            *version = if self.healed_at.is_some() { planned.latest } else { next.min(planned.latest) };
        }
    }

    /// Whether a server has to start again, to get all objects.
    pub(super) fn lacks_objects(&self, at: usize) -> bool {
        self.nodes[at]
            .installed
            .iter()
            .zip(&self.objects.all)
            .any(|(version, planned)| *version < planned.latest)
    }

    fn draw_thread(&mut self) -> SimulatedThread {
        let thread = SimulatedThread::default();
        let longest = [
            0,
            MAX_FAST_BATCH_MICROS,
            MAX_FAST_BATCH_MICROS,
            if self.healed_at.is_some() { 0 } else { 20_000 },
        ];
        let longest = longest[self.objects.rng.index(longest.len())];
        thread.speed().longest =
            if self.faults.strikes(Fault::SlowObject) { MAX_SLOW_BATCH_MICROS } else { longest };
        thread
    }

    /// Returns the event that tells a process which objects a newly connected peer has.
    pub(super) fn peer_objects_event(&self, event: &Event) -> Option<Event> {
        let Event::Connected { peer } = event else { return None };
        let copies = &self.nodes.iter().find(|node| node.id == *peer)?.copies;
        let named =
            |copy: &ObjectReplica| (self.objects.all[copy.object].address.name().to_owned(), copy.version);
        (!copies.is_empty())
            .then(|| Event::PeerObjects { peer: peer.clone(), objects: copies.iter().map(named).collect() })
    }

    /// Lets a client choose an operation on an object, or none.
    pub(super) fn choose_object(&mut self, protected: bool) -> Option<OperationKind> {
        if self.objects.is_empty() || self.objects.rng.one_in(2) {
            return None;
        }
        let object = self.objects.rng.index(self.objects.all.len());
        let is_read = self.objects.rng.one_in(3);
        let kind = if is_read {
            OperationKind::ObjectQuery { object }
        } else {
            OperationKind::ObjectCommand { object, protected }
        };
        (self.hung_object != Some(object)).then_some(kind)
    }

    /// When an object of this server next wakes the replica, by the server's clock. A replica never collects
    /// the last responses of a removed object.
    pub(super) fn object_wakes_at(&self, at: usize) -> Option<Time> {
        let replica = self.nodes[at].replica.as_ref()?;
        let is_in_use = |copy: &ObjectReplica| {
            replica.objects().any(|it| *it.address == self.objects.all[copy.object].address)
        };
        self.nodes[at]
            .copies
            .iter()
            .filter_map(|copy| copy.thread.wakes_at().filter(|_| is_in_use(copy)))
            .min()
    }

    /// Lets an object hang for a while on these servers, or fail.
    pub(super) fn hang_object(&mut self, fault: Fault, servers: impl Iterator<Item = usize>) {
        let object = self.faults.dice(fault).index(self.objects.all.len());
        let until = self.now + Duration::from_millis(self.faults.dice(fault).between(50, 3000));
        let fails = self.faults.dice(fault).one_in(if fault == Fault::HungObject { 2 } else { 6 });
        for at in servers {
            if fails {
                self.fail_object(at, object);
            } else {
                self.stop_thread(at, object);
            }
            self.queue.put(until, SimEvent::ObjectsAnswer { at, generation: self.nodes[at].generation });
        }
    }

    /// Lets an object fail in its next batch. An idle one may fail at once, as in a snapshot or a migration.
    fn fail_object(&mut self, at: usize, object: usize) {
        self.log_story(|| format!("object {object} of n{} is about to fail", at + 1));
        let node = &self.nodes[at];
        let Some(copy) = node.copies.iter().find(|copy| copy.object == object) else { return };
        let address = &self.objects.all[object].address;
        let is_idle = node.replica.as_ref().filter(|replica| !replica.is_starting()).is_some_and(|replica| {
            replica.objects().any(|it| it.address == address && it.version > 0 && it.waiting == 0)
        });
        if is_idle && self.objects.rng.one_in(2) {
            copy.thread.speed().has_failed = true;
        } else {
            copy.thread.speed().will_fail = true;
        }
    }

    /// Lets objects fail on some servers, which must heal while clients continue.
    fn fail_objects_under_load(&mut self) {
        for at in 0..self.nodes.len() {
            if self.objects.rng.one_in(2) {
                let object = self.objects.rng.index(self.objects.all.len());
                self.fail_object(at, object);
                let generation = self.nodes[at].generation;
                self.queue.put(self.now + FAILURE_POLL_INTERVAL, SimEvent::ObjectsAnswer { at, generation });
            }
        }
        let until = self.now + FAILURE_POLL_INTERVAL;
        for _ in 0..MAX_ROUNDS / 4 {
            self.run_final_operations();
            self.pass_until("serves its clients while objects heal", |world| world.clients.are_done());
        }
        self.pass_until("heals its objects", |world| {
            world.has_converged() && (world.now >= until || world.queue.next_at().is_none_or(|at| at > until))
        });
    }

    /// Lets an object hang, and tells its replica.
    pub(super) fn stop_thread(&mut self, at: usize, object: usize) {
        if self.nodes[at].block_object(object) {
            self.enqueue_event(at, Event::MachineHangs);
        }
    }

    /// Resumes the objects of a process. After all faults have healed, they are fast.
    pub(super) fn resume_objects(&mut self, at: usize, generation: u64) {
        let node = &self.nodes[at];
        if node.generation != generation
            || !node.is_up()
            || node.copies.is_empty()
            || self.hung_object.is_some()
        {
            return;
        }
        for copy in &node.copies {
            let mut speed = copy.thread.speed();
            speed.hangs = false;
            speed.will_fail = false;
            speed.longest = speed.longest.min(if self.healed_at.is_some() {
                MAX_FAST_BATCH_MICROS
            } else {
                MAX_SLOW_BATCH_MICROS
            });
        }
        if !self.needs_healing(node) {
            self.enqueue_event(at, Event::MachineResponds);
        } else if self.can_heal(node) {
            self.enqueue_event(at, Event::MachineHangs);
            self.queue.put(self.now + FAILURE_POLL_INTERVAL, SimEvent::ObjectsAnswer { at, generation });
        } else {
            self.crash(at, CrashKind::Process);
        }
    }

    /// Whether a failed object must heal without an operator, who otherwise restarts its server.
    fn can_heal(&self, node: &Node) -> bool {
        let has_healthy_voter = self.configuration_of_leader().is_none_or(|members| {
            self.nodes.iter().any(|other| members.is_voter(&other.id) && !self.needs_healing(other))
        });
        has_healthy_voter && node.replica.as_ref().is_some_and(Replica::heals_objects)
    }

    /// Checks that the store has applied all that is committed, or is about to, whatever the objects do.
    pub(super) fn check_progress(&self, at: usize) {
        let node = &self.nodes[at];
        let Some(replica) = node.replica.as_ref().filter(|_| !node.copies.is_empty()) else { return };
        let consensus = replica.consensus();
        let reads_its_log = replica.handed_out() < consensus.log().cold();
        let reads_its_snapshot = !replica.has_state_hash();
        let may_wait = consensus.level() < Level::SHARED_OBJECTS
            || reads_its_log
            || reads_its_snapshot
            || replica.failed().is_some()
            || replica.has_stopped()
            || (replica.is_held_back() && node.has_short_lead);
        let goes_on = replica.handed_out() == consensus.commit_index()
            || replica.deadline() <= node.clock.read(self.now);
        assert!(goes_on || may_wait, "Progress: the store of {} waits for an object", node.id);
    }

    /// Checks why a server has failed. Only a server that joins later can lack what the log names.
    pub(super) fn check_failure(&self, at: usize, reason: &str) {
        let lacks = reason.contains("object") || reason.contains("state machine");
        let may_lack = self.objects.is_empty() || (self.plan.spares > 0 && self.lacks_objects(at));
        assert!(!lacks || may_lack, "Naming: n{} fails: {reason}", at + 1);
    }

    /// Whether all members run the latest version of each object that their release can have.
    pub(super) fn runs_all_objects(&self) -> bool {
        let Some(members) = self.configuration_of_leader() else { return false };
        let is_there = |node: &Node| {
            node.replica.as_ref().is_some_and(|replica| replica.objects().all(|it| it.version == it.latest))
        };
        self.nodes.iter().filter(|node| members.contains(&node.id)).all(is_there)
    }

    /// Checks the objects at the end of a run, when the cluster works and runs at one cluster version.
    pub(super) fn end_objects(&mut self) {
        self.pass_until("names its objects", |world| world.runs_all_objects() && world.has_converged());
        if self.plan.releases != ReleaseMix::First {
            self.hang_object_everywhere();
            if self.faults.fired()[Fault::HungObject as usize] > 0 {
                self.fail_objects_under_load();
            }
            self.interrupt_bursts();
            self.stop_under_load();
            self.remove_busy_object();
        }
        self.checks.compare_with_sequential_replay(&self.objects);
        for (object, planned) in self.objects.all.iter().enumerate() {
            self.history.check_object(object, &planned.command_log.lines());
        }
    }

    /// Lets one object hang on all servers. The other parts must serve their clients meanwhile, and leases
    /// must expire, also under a new leader.
    fn hang_object_everywhere(&mut self) {
        let object = self.objects.rng.index(self.objects.all.len());
        self.log_story(|| format!("object {object} hangs everywhere"));
        self.hung_object = Some(object);
        for at in 0..self.nodes.len() {
            self.nodes[at].replica.iter_mut().for_each(|replica| replica.limit_lead(MAX_LEAD_BYTES));
            self.stop_thread(at, object);
        }
        self.propose_unawaited(self.objects.all[object].address.command(&counting_object::command(u64::MAX)));
        if let Some(leader) = self.latest_leader().map(|leader| leader.at) {
            self.order(leader, Task::Transfer { to: None }, 2000);
        }
        self.pass_until("tells its operators", |world| !world.has_pending_operator_request());
        self.serve_all_clients();
        self.propose_unawaited(kv::Command::Grant { lease: None, ttl_ms: 50 }.encode());
        self.serve_all_clients();
        self.check_leases_expire();
        self.hung_object = None;
        (0..self.nodes.len()).for_each(|at| self.resume_objects(at, self.nodes[at].generation));
        self.pass_until("agrees after an object hung", World::has_converged);
    }

    pub(super) fn propose_unawaited(&mut self, data: Bytes) {
        self.objects.unawaited_commands += 1;
        let token = Token(UNAWAITED_TOKENS.start + self.objects.unawaited_commands);
        let Some(leader) = self.latest_leader() else { return };
        let deadline = leader.clock.read(self.now) + Duration::from_secs(1);
        self.enqueue_event(
            leader.at,
            Event::Propose { token, deadline, command: Command { session: None, data } },
        );
    }

    fn serve_all_clients(&mut self) {
        let unanswered = |world: &World| {
            let (asked, answered) = world.history.count();
            asked - answered
        };
        for _ in 0..MAX_ROUNDS {
            let before = unanswered(self);
            self.run_final_operations();
            self.pass_until("serves its clients while an object hangs", |world| world.clients.are_done());
            if unanswered(self) <= before {
                return;
            }
        }
        panic!("Progress: clients of the other parts get no answers while an object hangs");
    }
}

//! Runs in which leases outlast many restarts, kills, suspensions, leadership transfers and snapshots. There
//! are no other faults, so the time in which the cluster is available is known, and these hold after every
//! event:
//!
//! - No lease expires before its TTL, and no server reports less remaining time than that. Time in which no
//!   running server knows a leader does not count.
//! - Every lease expires within the bound that `docs/reference/guarantees.md` states. For a key's TTL that
//!   nobody has renewed, that bound has no grace period.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use raft_core::consensus::Timing;
use raft_core::kv::{Answer, Attach, Command, Condition, LeaseId, Operation, Set, Transaction, Value};
use raft_core::replica::{Event, Replica, Task};
use raft_core::types::{Level, Time};

use super::World;
use crate::Options;
use crate::disk::CrashKind;
use crate::lease_check::started_leases;
use crate::plan::{ReleaseMix, SimulationPlan};
use crate::rng::SeededRng;

/// One in this many seeds has such a run.
const SEEDS_ONE_IN: u64 = 16;

/// One in this many runs has a lease whose TTL exceeds the longest grace period.
const LONG_LEASE_ONE_IN: u64 = 16;

const MAX_GRACE_PERIOD: Duration = Duration::from_mins(1);
const MIN_TICK_INTERVAL: Duration = Duration::from_millis(250);

/// The longest time that a command takes from one server's log into the state of another.
const COMMIT_TIME: Duration = Duration::from_millis(80);

/// How long a server or an operator's task may take to finish, in milliseconds.
const TIMEOUT_MS: u64 = 500;

/// The times of a run so far.
#[derive(Clone, Copy, Debug, Default)]
struct Elapsed {
    /// In which some running server knew a leader. No other time may count towards a TTL.
    at_most: Duration,
    /// In which a leader served, without what interrupted leaders may not have recorded. This must count.
    at_least: Duration,
}

/// A lease that the run has asked for.
#[derive(Debug)]
struct TrackedLease {
    ttl: Duration,
    /// Whether it is a key's TTL that has not been renewed. The store generates its id.
    is_unrenewed_ttl: bool,
    /// How many more times it is renewed.
    renewals_left: u64,
    /// When the oldest grant or renewal was sent that has not been executed.
    pending: Option<Elapsed>,
    /// When the last executed one was sent, and when it was executed.
    renewed: Option<(Elapsed, Elapsed)>,
}

/// The state of such a run.
struct LeaseRun {
    rng: SeededRng,
    leases: BTreeMap<LeaseId, TrackedLease>,
    elapsed: Elapsed,
    /// For how long the present leader has served.
    tenure: Duration,
    /// The number of executed commands that were looked at.
    seen: usize,
}

impl World {
    /// Draws the world for such a run, if the seed has one.
    pub(crate) fn for_lease_restarts(seed: u64, options: &Options) -> Option<World> {
        let plan = SimulationPlan {
            spares: 0,
            acquainted: true,
            timing: Timing::default(),
            releases: ReleaseMix::Latest,
            answers_late: 0,
            clients: 0,
            operations: 0,
            ..SimulationPlan::draw(seed)
        };
        let is_drawn = SeededRng::stream(seed, "has lease restarts").one_in(SEEDS_ONE_IN);
        is_drawn.then(|| World::new(seed, plan, options, None))
    }

    /// Runs the world until all its leases have expired. Panics if a check fails.
    pub(crate) fn run_lease_restarts(&mut self) {
        self.log_story(|| "another cluster starts, whose leases outlast its processes".to_owned());
        self.faults.heal();
        self.draw_releases();
        self.bootstrap_disks(|_| Vec::new());
        (0..self.plan.servers).for_each(|at| self.start(at));
        self.pass_until("runs at the latest level", |world| {
            world.serving_leader().is_some_and(|leader| leader.consensus().level() == Level::LATEST)
        });
        let mut run = LeaseRun::draw(SeededRng::stream(self.process_rng.next(), "lease restarts"));
        // A run with only some kinds of interruption has a tighter bound.
        let kinds: Vec<u64> = (0..run.rng.between(1, 4)).map(|_| run.rng.below(7)).collect();
        let longest_tenure = run.leases.values().map(|lease| lease.ttl).max().unwrap_or_default() / 2;
        while !run.leases.is_empty() {
            let end = run.tenure + longest_tenure * run.rng.between(30, 100) as u32 / 100;
            let deadline = self.now + longest_tenure + Duration::from_secs(20);
            while run.tenure < end && !run.leases.is_empty() {
                assert!(self.now < deadline, "Liveness: no leader serves after an interruption");
                self.request_a_lease(&mut run);
                let until = self.now + Duration::from_millis(run.rng.between(20, 400));
                self.pass_with_leases(&mut run, until);
            }
            let kind = run.rng.pick(&kinds).expect("there is one");
            self.interrupt(&mut run, kind);
        }
    }

    /// The leader, if it accepts commands and has applied those of earlier terms.
    fn serving_leader(&self) -> Option<&Replica> {
        let leader = self.latest_leader()?.replica.as_ref()?;
        let consensus = leader.consensus();
        let is_current = consensus.log().term_at(leader.handed_out()) == Some(consensus.term());
        let is_quorum_up = self.nodes.iter().filter(|node| node.is_up()).count() * 2 > self.nodes.len();
        (is_current && is_quorum_up && self.now >= self.stops_until).then_some(leader)
    }

    /// Sometimes grants or renews one of the leases.
    fn request_a_lease(&mut self, run: &mut LeaseRun) {
        let position = run.rng.index(run.leases.len());
        let (&lease, tracked) = run.leases.iter_mut().nth(position).expect("there is one");
        let ttl_ms = tracked.ttl.as_millis() as u64;
        let command = match tracked.renewed {
            None if tracked.is_unrenewed_ttl => set_with_ttl(lease, ttl_ms),
            None => Command::Grant { lease: Some(lease), ttl_ms },
            Some(_) if tracked.renewals_left > 0 && run.rng.one_in(2) => {
                tracked.renewals_left -= 1;
                Command::Keep { lease }
            }
            Some(_) => return,
        };
        tracked.pending.get_or_insert(run.elapsed);
        self.propose_unawaited(command.encode());
    }

    fn interrupt(&mut self, run: &mut LeaseRun, kind: u64) {
        let Some(leader) = self.latest_leader().map(|node| node.at) else { return };
        let all = 0..self.nodes.len();
        let is_clean = matches!(kind, 3 | 4);
        let mut resumes_at = self.now;
        match kind {
            0 => self.crash(leader, CrashKind::Process),
            1 => all.for_each(|at| self.crash(at, CrashKind::Process)),
            2 => {
                self.order(leader, Task::Snapshot, TIMEOUT_MS);
                self.pass_with_leases(run, self.now + Duration::from_millis(TIMEOUT_MS));
                all.for_each(|at| self.crash(at, CrashKind::Power));
            }
            3 | 4 => {
                // The successor then has no timers of its own.
                if kind == 4 {
                    self.restart_followers(run, leader);
                }
                let deadline = self.nodes[leader].clock.read(self.now) + Duration::from_millis(TIMEOUT_MS);
                self.enqueue_event(leader, Event::Stop { deadline });
            }
            // A server without peers cannot tell a suspension from an idle time.
            6 if self.nodes.len() > 1 => {
                resumes_at = self.now + Duration::from_millis(run.rng.between(1000, 5000));
                self.nodes.iter_mut().for_each(|node| node.paused_until = resumes_at);
            }
            6 => {}
            _ => self.order(leader, Task::Transfer { to: None }, TIMEOUT_MS),
        }
        self.stops_until = resumes_at.max(self.now) + COMMIT_TIME;
        let unrecorded = if is_clean { Duration::ZERO } else { (run.tenure / 4).max(MIN_TICK_INTERVAL) };
        run.discount(unrecorded + COMMIT_TIME);
        if kind != 5 {
            run.tenure = Duration::ZERO;
        }
    }

    /// Restarts the followers one at a time, if the cluster stays available meanwhile.
    fn restart_followers(&mut self, run: &mut LeaseRun, leader: usize) {
        let servers = self.nodes.len();
        for at in (0..servers).filter(|at| *at != leader && servers > 2) {
            self.crash(at, CrashKind::Process);
            self.pass_with_leases(run, self.now + Duration::from_millis(TIMEOUT_MS));
        }
    }

    /// Advances time, and checks the leases after each event.
    fn pass_with_leases(&mut self, run: &mut LeaseRun, end: Time) {
        while self.now < end {
            let next = self.queue.next_at().filter(|at| *at <= end);
            let passed = next.unwrap_or(end).since(self.now);
            let running = self.nodes.iter().filter(|node| node.paused_until <= self.now);
            let mut replicas = running.filter_map(|node| node.replica.as_ref());
            if replicas.any(|replica| replica.consensus().leader().is_some()) {
                run.elapsed.at_most += passed;
            }
            if self.serving_leader().is_some() {
                run.elapsed.at_least += passed;
                run.tenure += passed;
            }
            match next {
                Some(_) => self.next(),
                None => self.now = end,
            }
            self.follow_leases(run);
            run.check_none_is_late();
        }
        self.check_remaining_times(run);
    }

    /// Notes the grants, renewals and expiries that were executed since the last call.
    fn follow_leases(&self, run: &mut LeaseRun) {
        let executed = self.checks.executed();
        for executed in &executed[std::mem::replace(&mut run.seen, executed.len())..] {
            match (Command::decode(&executed.command), Answer::decode(&executed.answer)) {
                (Some(Command::Expire { leases }), _) => {
                    let is_renewed = |(lease, kept): &&(LeaseId, _)| {
                        let mut later = self.checks.executed().iter().filter(|later| later.index > *kept);
                        later.any(|later| {
                            later.index < executed.index
                                && Command::decode(&later.command) == Some(Command::Keep { lease: *lease })
                        })
                    };
                    leases.iter().filter(|it| !is_renewed(it)).for_each(|(lease, _)| run.expired(*lease));
                }
                (Some(_), Answer::Leased { lease, .. }) => run.renewed(lease),
                (Some(command), answer) => {
                    for (lease, ttl_ms) in started_leases(&command, &answer) {
                        run.identify(lease, |drawn| set_with_ttl(drawn, ttl_ms) == command);
                    }
                }
                _ => {}
            }
        }
    }

    /// Checks the remaining times on the servers that have applied all executed commands.
    fn check_remaining_times(&self, run: &LeaseRun) {
        let last = self.checks.executed().last().map(|executed| executed.index);
        for node in &self.nodes {
            if node.replica.as_ref().is_none_or(|replica| Some(replica.handed_out()) < last) {
                continue;
            }
            for lease in node.memory.leases() {
                let Some((sent, _)) = run.leases.get(&lease.lease).and_then(|it| it.renewed) else {
                    continue;
                };
                let age = run.elapsed.at_most - sent.at_most;
                assert!(
                    lease.remaining_ms + age.as_millis() as u64 + 2 >= lease.ttl_ms,
                    "Leases: {} reports {lease:?}, at most {age:?} after its renewal",
                    node.id
                );
            }
        }
    }
}

/// Creates a key for the lease with this drawn id. A repetition leaves the key and its lease as they are.
fn set_with_ttl(drawn: LeaseId, ttl_ms: u64) -> Command {
    let (key, value) = (Bytes::from(drawn.to_string()), Some(Value::Bytes(Bytes::new())));
    let is_absent = vec![Condition::absent(key.clone())];
    let set = Operation::Set(Set { key, value, lease: Attach::New { ttl_ms }, previous: false });
    Command::Transact(Transaction::new(is_absent, vec![set], vec![]))
}

impl LeaseRun {
    fn draw(mut rng: SeededRng) -> LeaseRun {
        let has_long_lease = rng.one_in(LONG_LEASE_ONE_IN);
        let mut leases = BTreeMap::new();
        for id in 1..=rng.between(1, 4) {
            let (min, max) = if has_long_lease && id == 1 { (61_000, 100_000) } else { (2000, 8000) };
            let ttl = Duration::from_millis(rng.between(min, max));
            let is_unrenewed_ttl = rng.one_in(2);
            let renewals_left = rng.below(3) * 6;
            let lease = TrackedLease { ttl, is_unrenewed_ttl, renewals_left, pending: None, renewed: None };
            leases.insert(LeaseId(id), lease);
        }
        LeaseRun { rng, leases, elapsed: Elapsed::default(), tenure: Duration::ZERO, seen: 0 }
    }

    /// Records that this much time need not count towards the leases that exist now.
    fn discount(&mut self, time: Duration) {
        for (_, executed) in self.leases.values_mut().filter_map(|lease| lease.renewed.as_mut()) {
            executed.at_least += time;
        }
    }

    /// Replaces the drawn id of a key's TTL by the one that the store has generated.
    fn identify(&mut self, generated: LeaseId, is_its_command: impl Fn(LeaseId) -> bool) {
        let Some((_, tracked)) = self.leases.extract_if(.., |drawn, _| is_its_command(*drawn)).next() else {
            return;
        };
        self.leases.insert(generated, tracked);
        self.renewed(generated);
    }

    fn renewed(&mut self, lease: LeaseId) {
        let Some(tracked) = self.leases.get_mut(&lease) else { return };
        tracked.is_unrenewed_ttl &= tracked.renewed.is_none();
        let sent = tracked.pending.take().or(tracked.renewed.map(|(sent, _)| sent));
        tracked.renewed = Some((sent.expect("it was requested"), self.elapsed));
    }

    fn expired(&mut self, lease: LeaseId) {
        let Some(TrackedLease { ttl, renewed: Some((sent, _)), .. }) = self.leases.remove(&lease) else {
            return;
        };
        let age = self.elapsed.at_most - sent.at_most;
        assert!(age >= ttl, "Leases: {lease} was to last {ttl:?}, and expired after at most {age:?}");
    }

    fn check_none_is_late(&self) {
        for (lease, TrackedLease { ttl, is_unrenewed_ttl, renewed, .. }) in &self.leases {
            let Some((_, executed)) = renewed else { continue };
            let age = self.elapsed.at_least.saturating_sub(executed.at_least);
            let interval = (*ttl / 4).max(MIN_TICK_INTERVAL);
            let grace = if *is_unrenewed_ttl { Duration::ZERO } else { (*ttl).min(MAX_GRACE_PERIOD) };
            assert!(
                age <= *ttl + grace + interval + COMMIT_TIME * 2,
                "Leases: {lease} was to last {ttl:?}, and has not expired after at least {age:?}"
            );
        }
    }
}

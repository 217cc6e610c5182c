//! A crash of the leader, and the election of the next one, as in the paper's Figure 16.
//!
//! The simulator plays the old leader, which does nothing but send heartbeats until it crashes. Its four
//! followers run the production replica.

use std::time::Duration;

use bytes::Bytes;
use raft_core::entry::{Entry, Genesis, Payload};
use raft_core::log::Record as LogRecord;
use raft_core::message::{AppendEntries, DurableMessage, Message, Round, VoteReply};
use raft_core::replica::{Event, Role};
use raft_core::types::{ClusterId, HardState, LogIndex, Term, Time};

use super::World;
use super::events::SimEvent;
use super::network::Packet;
use crate::Options;
use crate::fault::Fault;
use crate::plan::{CrashMode, SimulationPlan};
use crate::rng::SeededRng;

/// The old leader.
const LEADER: usize = 4;
/// The term that it leads.
const TERM: Term = Term(1);
/// How many heartbeats it sends. The followers write to their disks when they start, and are done before the
/// last one.
const HEARTBEATS: u64 = 4;

impl World {
    /// Prepares a cluster without faults.
    pub(crate) fn for_election(seed: u64, plan: SimulationPlan) -> World {
        let options = Options { without: Fault::ALL.to_vec(), ..Options::default() };
        let mut world = World::new(seed, plan, &options, None);
        world.is_recorded = false;
        world
    }

    /// Crashes the leader between two heartbeats. Returns how long the cluster has no leader, but at most
    /// `timeout`.
    pub(crate) fn replace_leader(&mut self, seed: u64, crash: CrashMode, timeout: Duration) -> Duration {
        let mut rng = SeededRng::stream(seed, "leader crashes");
        self.draw_releases();
        self.create_logs(&mut rng);
        (0..LEADER).for_each(|at| self.start(at));
        let interval = self.plan.timing.heartbeat_interval;
        for round in 1..=HEARTBEATS {
            self.send_heartbeats(Round(round));
            if round < HEARTBEATS {
                self.pass(self.now + interval);
            }
        }
        let interval = u64::try_from(interval.as_micros()).expect("short");
        self.pass(self.now + Duration::from_micros(rng.below(interval)));
        let crashed = self.now;
        if crash == CrashMode::Process {
            let heard = crashed + self.way();
            self.pass(heard);
            let event = Event::Disconnected { peer: self.nodes[LEADER].id.clone(), process_died: true };
            (0..LEADER).for_each(|at| self.enqueue_event(at, event.clone()));
        }
        while self.counts.leaders == 0 && self.now < crashed + timeout {
            self.next();
        }
        self.now.since(crashed).min(timeout)
    }

    /// Creates the servers' disks. Their logs have different lengths, in random order, so two followers
    /// cannot win the votes of the other two.
    fn create_logs(&mut self, rng: &mut SeededRng) {
        let mut lengths: Vec<u64> = (2..).take(LEADER).collect();
        (1..LEADER).for_each(|at| lengths.swap(at, rng.index(at + 1)));
        let leader = self.nodes[LEADER].id.clone();
        let genesis = Genesis { cluster_id: ClusterId(1), configuration: self.first_configuration(LEADER) };
        let entry = |index, payload| LogRecord::Entry(Entry { index: LogIndex(index), term: TERM, payload });
        self.bootstrap_disks(|at| {
            let voted_for = Some(leader.clone());
            let mut records = vec![LogRecord::HardState(HardState { term: TERM, voted_for })];
            records.push(entry(1, Payload::Genesis(Box::new(genesis.clone()))));
            let last = lengths.get(at).copied().unwrap_or(2 + LEADER as u64);
            records.extend((2..=last).map(|index| entry(index, Payload::Noop)));
            records
        });
    }

    /// Sends a heartbeat of the old leader to its followers. It reaches all of them at the same moment, which
    /// makes split votes likely.
    fn send_heartbeats(&mut self, round: Round) {
        let heartbeat = Message::AppendEntries(AppendEntries {
            term: TERM,
            prev_log_index: LogIndex(1),
            prev_log_term: TERM,
            entries: Vec::new(),
            leader_commit: LogIndex::ZERO,
            round,
        });
        let message = Bytes::from(postcard::to_vec(&heartbeat).expect("a message that can be written"));
        let packet = Packet { incarnation: self.nodes[LEADER].incarnation, message, release_known: true };
        let arrival = self.now + self.way();
        for to in 0..LEADER {
            let packet = packet.clone();
            self.queue
                .put(arrival, SimEvent::Arrival { from: LEADER, to, stream: 0, is_late: false, packet });
        }
    }

    /// Lets time pass until `end`.
    pub(super) fn pass(&mut self, end: Time) {
        while self.queue.next_at().is_some_and(|at| at <= end) {
            self.next();
        }
        self.now = end;
    }

    /// Grants a pre-vote immediately and unconditionally, if servers elect leaders as the paper's do. The
    /// candidate then behaves as if there were no pre-votes.
    pub(super) fn skips_pre_vote(&mut self, from: usize, to: usize, message: &Message) -> bool {
        let (Message::RequestVote(request)
        | Message::Durable { message: DurableMessage::RequestVote(request), .. }) = message
        else {
            return false;
        };
        if !self.plan.elects_as_paper || !request.pre_vote {
            return false;
        }
        let message = Message::VoteReply(VoteReply { term: request.term, pre_vote: true, refusal: None });
        let voter = self.nodes[to].id.clone();
        let incarnation = self.nodes[to].incarnation;
        self.enqueue_event(from, Event::Received { from: voter, incarnation, message });
        true
    }

    /// Whether a candidate's disk needs no time, because the paper's servers write their own vote while they
    /// wait for those of others.
    pub(super) fn writes_beside_requests(&self, at: usize) -> bool {
        let replica = self.nodes[at].replica.as_ref();
        self.plan.elects_as_paper
            && replica.is_some_and(|replica| replica.consensus().role() == Role::Candidate)
    }
}

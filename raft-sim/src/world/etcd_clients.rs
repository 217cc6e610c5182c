//! The simulated etcd clients. Each has one call in flight, and a watch stream.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_core::entry::Command;
use raft_core::kv::{Keys, Query, QueryAnswer};
use raft_core::replica::{CommandResult, Event, Outcome, Refused, Reply, Token};
use raft_core::types::{Level, LogIndex};
use raft_etcd::{Code, Error};

use super::World;
use super::events::SimEvent;
use super::node::Node;
use crate::etcd::call::{Call, Response};
use crate::etcd::call_executor::{CallProgress, RunningCall, SharedLockWaiters, StoreRequest, StoreResponse};
use crate::etcd::generator::RequestGenerator;
use crate::etcd::history_check::{self, CallRecord, ExecutedLog};
use crate::etcd::watcher::Watcher;
use crate::fault::Fault;
use crate::rng::SeededRng;

/// One in this many seeds has such clients, if its clients may use transactions.
const ETCD_SEEDS_ONE_IN: u64 = 4;

/// The tokens of these clients. Those of native clients are below, and those of operators above.
const TOKEN_RANGE: std::ops::Range<u64> = 1 << 61..1 << 62;

/// How often a contender for a lock polls for a change before its client disconnects.
const MAX_LOCK_POLLS: u32 = 8;

pub(super) struct EtcdClients {
    clients: Vec<Client>,
    draw: RequestGenerator,
    records: Vec<CallRecord>,
    /// The number of calls still to be made.
    left: u64,
    next_token: u64,
    /// By server and process.
    lock_waiters: BTreeMap<Option<(usize, u64)>, SharedLockWaiters>,
}

#[derive(Default)]
struct Client {
    /// The server and its process that the client is connected to.
    server: Option<(usize, u64)>,
    call: Option<CallInProgress>,
    watcher: Watcher,
    /// Whether the queue has the client's next turn.
    is_due: bool,
}

struct CallInProgress {
    running: RunningCall,
    /// The position of its record.
    record: usize,
    waits: WaitReason,
}

enum WaitReason {
    /// For the replica's response.
    Answer {
        token: Token,
        is_write: bool,
    },
    /// For its turn, with the response to its last request.
    Turn(Option<Result<StoreResponse, Error>>),
    Change {
        keys: Keys,
        after: LogIndex,
        looks: u32,
    },
}

impl EtcdClients {
    pub(super) fn new(seed: u64) -> EtcdClients {
        let draw = RequestGenerator::new(SeededRng::stream(seed, "etcd"));
        EtcdClients {
            clients: Vec::new(),
            draw,
            records: Vec::new(),
            left: 0,
            next_token: TOKEN_RANGE.start,
            lock_waiters: BTreeMap::new(),
        }
    }

    pub(super) fn own(token: Token) -> bool {
        TOKEN_RANGE.contains(&token.0)
    }

    /// Stops making new calls.
    pub(super) fn retire(&mut self) {
        self.left = 0;
    }

    pub(super) fn are_done(&self) -> bool {
        self.left == 0 && self.clients.iter().all(|client| client.call.is_none())
    }
}

impl World {
    /// Decides whether this world has such clients. They take over half of the operations.
    pub(super) fn begin_etcd(&mut self) {
        let rng = &mut self.etcd.draw.rng;
        let has_some = rng.one_in(ETCD_SEEDS_ONE_IN);
        let count = 2 + rng.index(3);
        let is_upgraded = !rng.one_in(3);
        if !has_some || self.plan.clients == 0 || !self.may_use_transactions() {
            return;
        }
        if is_upgraded && self.objects.is_empty() {
            // If releases are mixed, the calls must work without the store's requests for a while.
            self.objects.old_release = Level::TRANSACTIONS;
        }
        self.etcd.left = self.clients.split_off_half();
        self.etcd.clients.resize_with(count, Client::default);
        (0..count).for_each(|client| self.plan_etcd_turn(client, self.plan.think));
    }

    fn plan_etcd_turn(&mut self, client: usize, (min, max): (u64, u64)) {
        if !self.etcd.clients[client].is_due {
            self.etcd.clients[client].is_due = true;
            let pause = Duration::from_micros(self.etcd.draw.rng.between(min, max));
            self.queue.put(self.now + pause, SimEvent::Etcd { client });
        }
    }

    /// Lets a client's call continue, or begins its next one.
    pub(super) fn etcd_turn(&mut self, client: usize) {
        self.etcd.clients[client].is_due = false;
        let Some(mut calling) = self.etcd.clients[client].call.take().or_else(|| self.begin_call(client))
        else {
            return;
        };
        let (at, _) = self.etcd.clients[client].server.expect("a call has a server");
        if self.nodes[at].paused_until > self.now {
            let pause = self.nodes[at].paused_until.since(self.now).as_micros() as u64;
            self.plan_etcd_turn(client, (pause, pause));
        } else if let Some(reply) = self.response_for(client, at, &mut calling.waits) {
            match calling.running.resume(reply) {
                CallProgress::Asks(query) => {
                    calling.waits = self.submit_request(client, at, calling.record, query)
                }
                CallProgress::Ends(result) => return self.end_call(client, at, calling.record, result),
            }
        }
        self.etcd.clients[client].call = Some(calling);
    }

    fn begin_call(&mut self, client: usize) -> Option<CallInProgress> {
        self.etcd.left = self.etcd.left.checked_sub(1)?;
        let Some(at) = self.connect_etcd(client) else {
            self.plan_etcd_turn(client, (20_000, 200_000));
            return None;
        };
        let node = &self.nodes[at];
        let EtcdClients { clients, draw, records, lock_waiters, .. } = &mut self.etcd;
        self.counts.etcd_events += clients[client].watcher.turn(&node.memory, draw);
        let call = draw.call();
        let level = node.replica.as_ref().expect("it is up").consensus().level();
        let lock_waiters = lock_waiters.entry(clients[client].server).or_default().clone();
        let running = RunningCall::new(call.clone(), level, draw.rng.next(), lock_waiters);
        self.trace.log(self.now, || format!("etcd's client {client} calls {}: {call:?}", node.id));
        let began = self.checks.executed().len();
        let commands = Vec::new();
        let sent = self.now;
        records.push(CallRecord {
            call,
            sent,
            began,
            ended: began,
            paused_batch_end: None,
            commands,
            index: None,
            result: None,
            restored: 0,
        });
        Some(CallInProgress { running, record: records.len() - 1, waits: WaitReason::Turn(None) })
    }

    /// Returns the client's server. Sometimes it chooses another one, where its watches must resume.
    fn connect_etcd(&mut self, client: usize) -> Option<usize> {
        let members = self.healed_at.and_then(|_| self.configuration_of_leader());
        let serves = |node: &&Node| {
            node.is_up()
                && node.release >= Level::STORE_REQUESTS
                && members.is_none_or(|it| it.contains(&node.id))
        };
        let servers: Vec<(usize, u64)> =
            self.nodes.iter().filter(serves).map(|node| (node.at, node.generation)).collect();
        let client = &mut self.etcd.clients[client];
        if client.server.is_none_or(|server| !servers.contains(&server)) || self.etcd.draw.rng.one_in(6) {
            client.watcher.disconnect();
            client.server = self.etcd.draw.rng.pick(&servers);
        }
        client.server.map(|(at, _)| at)
    }

    /// Returns what a call can resume with, or `None` if it must wait.
    fn response_for(
        &mut self,
        client: usize,
        at: usize,
        waits: &mut WaitReason,
    ) -> Option<Option<Result<StoreResponse, Error>>> {
        let (keys, after, looks) = match waits {
            WaitReason::Answer { .. } => return None,
            WaitReason::Turn(result) => return Some(result.take()),
            WaitReason::Change { keys, after, looks } => (keys.clone(), *after, looks),
        };
        *looks += 1;
        let result = match self.nodes[at].memory.ask(&Query::Changes { keys, after, previous: false }) {
            QueryAnswer::Changes(page) => {
                page.changes.into_iter().next().map(|first| Ok(StoreResponse::Changed(first)))
            }
            _ => Some(Err(Error::COMPACTED)),
        };
        let result = result.or((*looks >= MAX_LOCK_POLLS).then_some(Err(Error::CANCELED)));
        if result.is_none() {
            self.plan_etcd_turn(client, (self.plan.think.1, 2 * self.plan.think.1));
        }
        result.map(Some)
    }

    /// Passes a call's store request to its server.
    fn submit_request(
        &mut self,
        client: usize,
        at: usize,
        record: usize,
        request: StoreRequest,
    ) -> WaitReason {
        let timeout = if self.faults.strikes(Fault::ShortDeadline) { (1, 30) } else { (300, 2000) };
        let timeout = Duration::from_millis(self.etcd.draw.rng.between(timeout.0, timeout.1));
        let deadline = self.nodes[at].clock.read(self.now) + timeout;
        let token = Token(self.etcd.next_token);
        self.etcd.next_token += 1;
        let event = match request {
            StoreRequest::Propose(data) => {
                self.etcd.records[record].commands.push(data.clone());
                Event::Propose { token, deadline, command: Command { session: None, data } }
            }
            StoreRequest::Query(query, consistency) => Event::Query { token, deadline, consistency, query },
            StoreRequest::NextChange(keys, after) => {
                self.plan_etcd_turn(client, self.plan.processor);
                return WaitReason::Change { keys, after, looks: 0 };
            }
        };
        let is_write = matches!(event, Event::Propose { .. });
        self.enqueue_event(at, event);
        WaitReason::Answer { token, is_write }
    }

    /// Passes a replica's response to the call that waits for it.
    pub(super) fn on_etcd_reply(&mut self, token: Token, reply: Reply) {
        let waiting = self.etcd.clients.iter_mut().enumerate().find_map(|(client, known)| {
            let calling = known.call.as_mut()?;
            let WaitReason::Answer { token: asked, is_write } = calling.waits else { return None };
            (asked == token).then_some((client, calling, is_write))
        });
        let (client, calling, is_write) = waiting.expect("Answers: no call of etcd's clients waits for this");
        let record = &mut self.etcd.records[calling.record];
        let output = match reply {
            Reply::Done(Outcome { index, result: CommandResult::Answer(output) }) => {
                self.checks.check_acknowledgement(index);
                record.index = Some(index);
                Ok(StoreResponse::Done(output, index))
            }
            Reply::Found(output) => Ok(StoreResponse::Found(output)),
            Reply::Refused(refused) => Err(error_of(&refused)),
            other => panic!("Answers: {record:?} was answered {other:?}"),
        };
        // A replica may send a keep-alive to several leaders, so a refusal does not rule out an effect.
        let is_once = is_write && !matches!(record.call, Call::KeepAlive(_));
        if is_once && output.as_ref().is_err_and(|error| *error != Error::TIMEOUT) {
            record.commands.pop();
        }
        calling.waits = WaitReason::Turn(Some(output));
        // Sometimes other writes come between the steps of a call.
        let pause = if self.etcd.draw.rng.one_in(4) { self.plan.think } else { self.plan.processor };
        self.plan_etcd_turn(client, pause);
    }

    fn end_call(&mut self, client: usize, at: usize, record: usize, mut result: Result<Response, Error>) {
        self.log_story(|| format!("etcd's client {client} hears {result:?}"));
        self.counts.etcd_calls += u64::from(result.is_ok());
        match &mut result {
            Ok(response) => self.etcd.draw.learn(response),
            Err(error) if error.code == Code::Unavailable => self.etcd.clients[client].server = None,
            Err(_) => {}
        }
        let record = &mut self.etcd.records[record];
        record.ended = self.checks.executed().len();
        record.paused_batch_end = self.nodes[at].memory.paused_batch_end();
        record.restored = self.nodes[at].memory.restored_revision().0.cast_signed();
        record.result = Some(result);
        self.plan_etcd_turn(client, self.plan.think);
    }

    /// Ends the calls that a process had in flight.
    pub(super) fn disconnect_etcd_clients(&mut self, at: usize) {
        for client in 0..self.etcd.clients.len() {
            if self.etcd.clients[client].server.take_if(|(server, _)| *server == at).is_some() {
                self.etcd.clients[client].call = None;
                self.plan_etcd_turn(client, self.plan.think);
            }
        }
    }

    /// Lets each client make a few more calls, once the cluster works again.
    pub(super) fn finish_etcd_calls(&mut self) {
        if self.etcd.clients.is_empty() {
            return;
        }
        self.etcd.left = 3 * self.etcd.clients.len() as u64;
        (0..self.etcd.clients.len()).for_each(|client| self.plan_etcd_turn(client, self.plan.think));
        self.pass_until("serves etcd's clients", |world| world.etcd.are_done() && world.has_converged());
    }

    /// Brings all watches up to date, and checks all that the clients saw.
    pub(super) fn check_etcd(&mut self) {
        if self.etcd.clients.is_empty() {
            return;
        }
        // A store shows the commands of a paused batch before they are recorded as executed.
        self.pass_until("finishes its batches", |world| {
            let last = world.checks.executed().last().map_or(LogIndex::ZERO, |executed| executed.index);
            world.nodes.iter().all(|node| node.memory.revision() <= last)
        });
        let memories = self.nodes.iter().map(|node| &node.memory);
        let newest = memories.max_by_key(|memory| memory.revision()).expect("there are servers");
        self.counts.etcd_events +=
            self.etcd.clients.iter_mut().map(|it| it.watcher.finish(newest)).sum::<u64>();
        self.etcd.records.iter_mut().for_each(|record| record.include_paused_batch(self.checks.executed()));
        let raised = |level| self.checks.raised_to(level).unwrap_or(LogIndex(i64::MAX.cast_unsigned()));
        let log = ExecutedLog {
            executed: self.checks.executed(),
            upgrades: self.upgrades(),
            has_requests: raised(Level::STORE_REQUESTS),
            times: &self.times,
        };
        history_check::check(log, &self.etcd.records, self.etcd.clients.iter().map(|client| &client.watcher));
    }
}

/// Only a timeout leaves open whether a write has happened.
fn error_of(refused: &Refused) -> Error {
    match refused {
        Refused::NoLeader => Error::NO_LEADER,
        Refused::Overloaded => Error::TOO_MANY_REQUESTS,
        Refused::ShuttingDown => Error::STOPPED,
        Refused::DiskFull => Error::NO_SPACE,
        Refused::LevelTooLow(_) => Error::NOT_CAPABLE,
        Refused::Unknown | Refused::ReadTimeout | Refused::Failed => Error::TIMEOUT,
    }
}

//! The simulated clients. Each has one operation in flight, retries it if that is allowed, and records the
//! response.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use raft_core::entry::{ClientId, Command, Sequence, SessionStep};
use raft_core::kv::{self, Query};
use raft_core::replica::{CommandResult, Consistency, Event, Refused, Reply, Token};
use raft_core::types::Level;

use super::World;
use super::events::{ClientResponse, SimEvent};
use super::node::Node;
use crate::fault::Fault;
use crate::history::{AttemptOutcome, OperationKind};
use crate::keys_and_values::{key_name, value_of};
use crate::objects::counting_object;
use crate::rng::SeededRng;

/// One in this many operations of a client with a session names a session that does not exist.
const UNKNOWN_SESSION_ONE_IN: u64 = 100;

/// How a client prevents a retried write from taking effect twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deduplication {
    /// It does not.
    None,
    /// Each write has its own idempotency key.
    Keys,
    /// Writes are numbered in a session.
    Session,
}

#[derive(Debug)]
struct Client {
    protection: Deduplication,
    is_open: bool,
    next_number: u64,
    /// The numbers of writes without a response.
    unanswered: BTreeSet<u64>,
    /// The operation in progress.
    current: Option<usize>,
    tries: u64,
    /// The last answered command with an idempotency key, and its operation.
    answered: Option<(usize, Command)>,
    prefers: usize,
}

/// A request to a server.
#[derive(Clone, Debug)]
enum ClientRequest {
    Propose(Command),
    Query(Consistency, Bytes),
}

impl ClientRequest {
    /// Copies a command, so that a check can tell it from that of another attempt.
    fn with_own_buffer(mut self) -> ClientRequest {
        if let ClientRequest::Propose(command) = &mut self {
            command.data = Bytes::copy_from_slice(&command.data);
        }
        self
    }
}

/// One attempt at an operation, through one server. Its number is also the token of the request.
#[derive(Clone, Debug)]
struct Attempt {
    client: usize,
    operation: usize,
    question: ClientRequest,
    at: usize,
    generation: u64,
    is_over: bool,
}

pub(crate) struct Clients {
    clients: Vec<Client>,
    attempts: Vec<Attempt>,
    /// The number of operations still to be requested.
    left: u64,
    /// Whether the clients use transactions.
    has_transactions: bool,
    pub(super) rng: SeededRng,
}

impl Clients {
    pub(crate) fn new(seed: u64, clients: usize, operations: u64) -> Clients {
        let mut rng = SeededRng::stream(seed, "clients");
        let client = |_| Client {
            protection: [Deduplication::None, Deduplication::Keys, Deduplication::Session][rng.index(3)],
            is_open: false,
            next_number: 1,
            unanswered: BTreeSet::new(),
            current: None,
            tries: 0,
            answered: None,
            prefers: rng.index(100),
        };
        Clients {
            clients: (0..clients).map(client).collect(),
            attempts: Vec::new(),
            left: operations,
            has_transactions: false,
            rng,
        }
    }

    pub(super) fn use_transactions(&mut self, they_do: bool) {
        self.has_transactions = they_do;
    }

    /// Leaves half of the operations to other clients. Returns their number.
    pub(super) fn split_off_half(&mut self) -> u64 {
        let half = self.left / 2;
        self.left -= half;
        half
    }

    /// Stops requesting new operations.
    pub(crate) fn retire(&mut self) {
        self.left = 0;
    }

    /// Lets each client request a few more operations, at the end of the run.
    pub(crate) fn add_final_operations(&mut self) {
        self.left = self.clients.len() as u64 * 2;
    }

    pub(crate) fn are_done(&self) -> bool {
        self.left == 0 && self.clients.iter().all(|client| client.current.is_none())
    }

    pub(crate) fn count(&self) -> usize {
        self.clients.len()
    }

    /// Makes all clients prefer one server for now. `place` is its position among the servers in use.
    pub(super) fn prefer(&mut self, place: usize) {
        self.clients.iter_mut().for_each(|client| client.prefers = place);
    }
}

impl World {
    fn micros(&mut self, between: (u64, u64)) -> Duration {
        Duration::from_micros(self.clients.rng.between(between.0, between.1))
    }

    /// Lets a client request a new operation, unless it waits for a response.
    pub(super) fn ask(&mut self, client: usize) {
        if self.clients.left == 0 || self.clients.clients[client].current.is_some() {
            return;
        }
        self.clients.left -= 1;
        let kind = self.choose(client);
        let operation = self.history.ask(kind, self.now);
        let query = self.question(client, operation, kind);
        self.clients.clients[client].current = Some(operation);
        self.clients.clients[client].tries = 0;
        self.log_story(|| format!("client {client} asks for operation {operation}: {kind:?}"));
        let twice = kind.is_repeatable() && self.faults.strikes(Fault::TwiceAtOnce);
        self.send(client, operation, query.clone());
        if twice {
            self.send(client, operation, query);
        }
    }

    /// Sends one request to this server, without deduplication or retries, and returns its operation. The
    /// first client sends it, and does not wait for the response.
    pub(super) fn ask_once(&mut self, at: usize, kind: OperationKind) -> usize {
        let client = 0;
        let operation = self.history.ask(kind, self.now);
        self.log_story(|| format!("client {client} asks n{} for operation {operation}: {kind:?}", at + 1));
        let question = self.question(client, operation, kind);
        self.send_to(at, client, operation, question);
        operation
    }

    fn choose(&mut self, client: usize) -> OperationKind {
        let keys = self.plan.keys as u64;
        let known = &self.clients.clients[client];
        let protected = known.protection != Deduplication::None;
        let is_open = known.is_open;
        if known.protection == Deduplication::Session && !is_open {
            return OperationKind::Open;
        }
        if self.under_test.is_some() || self.job_workload.is_some() {
            return OperationKind::Custom { protected };
        }
        if known.answered.is_some() && self.faults.strikes(Fault::KeyReused) {
            return OperationKind::ReusedKey;
        }
        if is_open && self.clients.rng.one_in(UNKNOWN_SESSION_ONE_IN) {
            return OperationKind::UnknownSession;
        }
        if let Some(kind) = self.choose_object(protected) {
            return kind;
        }
        if self.clients.has_transactions && self.clients.rng.one_in(3) {
            return OperationKind::Command { protected };
        }
        if self.clients.has_transactions && self.clients.rng.one_in(6) {
            return if self.clients.rng.one_in(2) {
                OperationKind::Watch { client }
            } else {
                OperationKind::Range
            };
        }
        let key = usize::try_from(self.clients.rng.below(keys)).expect("small");
        match self.clients.rng.below(20) {
            0..9 => OperationKind::Set { key, protected },
            9..11 => OperationKind::Delete { key, protected },
            11..18 => OperationKind::Get { key },
            18..19 => OperationKind::GetStale { key },
            _ => OperationKind::List,
        }
    }

    fn question(&mut self, client: usize, operation: usize, kind: OperationKind) -> ClientRequest {
        let large = self.faults.strikes(Fault::LargeValue);
        let padding = if large {
            self.faults.dice(Fault::LargeValue).between(1000, 20_000)
        } else {
            self.clients.rng.between(0, self.plan.padding)
        };
        let value = value_of(operation, usize::try_from(padding).expect("small"));
        let data = match kind {
            OperationKind::Get { key } | OperationKind::GetStale { key } => {
                let consistency = if matches!(kind, OperationKind::Get { .. }) {
                    Consistency::Linearizable
                } else {
                    Consistency::Stale
                };
                return ClientRequest::Query(consistency, Query::Get { key: key_name(key) }.encode());
            }
            OperationKind::List => {
                let all = Query::List { prefix: String::new(), after: None, limit: 1000, values: true };
                return ClientRequest::Query(Consistency::Linearizable, all.encode());
            }
            OperationKind::Range | OperationKind::Watch { .. } => {
                let query = self.draw_query(kind);
                self.log_story(|| format!("operation {operation} is {query:?}"));
                let is_latest = matches!(query, Query::Range { revision: None, .. });
                let consistency = if is_latest { Consistency::Linearizable } else { Consistency::Stale };
                return ClientRequest::Query(consistency, self.history.queries(operation, query).encode());
            }
            OperationKind::Set { key, .. } => kv::Command::Set { key: key_name(key), value }.encode(),
            OperationKind::Delete { key, .. } => kv::Command::Delete { key: key_name(key) }.encode(),
            OperationKind::Command { .. } => {
                let command = self.draw_command(operation);
                self.log_story(|| format!("operation {operation} is {command:?}"));
                self.history.commands(operation, command.encode())
            }
            OperationKind::Custom { .. } => match &mut self.under_test {
                Some(under_test) => under_test.next_command(),
                None => self.draw_job_command(),
            },
            OperationKind::ObjectCommand { object, .. } => {
                self.objects.all[object].address.command(&counting_object::command(operation as u64))
            }
            OperationKind::ObjectQuery { object } => {
                return ClientRequest::Query(
                    Consistency::Linearizable,
                    self.objects.all[object].address.query(&[]),
                );
            }
            OperationKind::Open => Bytes::new(),
            OperationKind::UnknownSession => kv::Command::Set { key: key_name(0), value }.encode(),
            OperationKind::ReusedKey => {
                let (_, used) = self.clients.clients[client].answered.clone().expect("chosen because of it");
                let data = kv::Command::Set { key: key_name(0), value }.encode();
                return ClientRequest::Propose(Command { session: used.session, data });
            }
        };
        ClientRequest::Propose(Command {
            session: self.clients.clients[client].step(client, operation, kind),
            data,
        })
    }

    fn send(&mut self, client: usize, operation: usize, question: ClientRequest) {
        // Clients have no address of a host that was never started. After all faults have stopped, they use
        // only members.
        let members = self.healed_at.and_then(|_| self.configuration_of_leader());
        let is_there = |node: &&Node| node.is_in_use && members.is_none_or(|m| m.contains(&node.id));
        let there: Vec<usize> = self.nodes.iter().filter(is_there).map(|node| node.at).collect();
        let known = &mut self.clients.clients[client];
        if known.tries > 0 {
            known.prefers += 1;
        }
        known.tries += 1;
        // Sometimes use another server, so that every server gets requests.
        let other = self.clients.rng.one_in(4);
        let place = if other { self.clients.rng.index(there.len()) } else { known.prefers % there.len() };
        self.send_to(there[place], client, operation, question);
    }

    fn send_to(&mut self, at: usize, client: usize, operation: usize, question: ClientRequest) {
        self.history.attempted(operation);
        let question = question.with_own_buffer();
        self.clients.attempts.push(Attempt {
            client,
            operation,
            question,
            at,
            generation: 0,
            is_over: false,
        });
        let way = self.micros(self.plan.latency);
        let attempt = self.clients.attempts.len() as u64 - 1;
        self.queue.put(self.now + way, SimEvent::Request { attempt });
    }

    /// Delivers a request to a server.
    pub(super) fn request(&mut self, number: u64) {
        let attempt = self.clients.attempts[index(number)].clone();
        let node = &self.nodes[attempt.at];
        // A process takes no requests that its release lacks, nor any for an object that it lacks.
        let is_unknown = match self.history.kind(attempt.operation) {
            OperationKind::ObjectCommand { object, .. } | OperationKind::ObjectQuery { object } => {
                node.copies.iter().all(|copy| copy.object != object)
            }
            OperationKind::Custom { .. } if let ClientRequest::Propose(command) = &attempt.question => {
                let is_extended =
                    matches!(kv::Request::decode(&command.data), Some(kv::Request::Extended(_)));
                is_extended && node.release < Level::QUEUES
            }
            kind => kind.needs_transactions() && node.release < Level::TRANSACTIONS,
        };
        if !node.is_up() || is_unknown {
            let back = self.micros(self.plan.latency);
            return self.queue.put(
                self.now + back,
                SimEvent::Heard { attempt: number, answer: ClientResponse::NoConnection },
            );
        }
        self.clients.attempts[index(number)].generation = node.generation;
        let timeout = if self.faults.strikes(Fault::ShortDeadline) {
            self.faults.dice(Fault::ShortDeadline).between(1, 30)
        } else {
            self.clients.rng.between(300, 2000)
        };
        let deadline = node.clock.read(self.now)
            + self.links.guaranteed_within.unwrap_or(Duration::from_millis(timeout));
        let token = Token(number);
        let event = match attempt.question {
            ClientRequest::Propose(command) => Event::Propose { token, deadline, command },
            ClientRequest::Query(consistency, query) => Event::Query { token, deadline, consistency, query },
        };
        if matches!(event, Event::Propose { .. }) && self.faults.strikes(Fault::Abandons) {
            let dice = self.faults.dice(Fault::Abandons);
            let longest = [1000, 30_000, 300_000][dice.index(3)];
            let after = Duration::from_micros(dice.between(1, longest));
            self.queue.put(self.now + after, SimEvent::Abandon { attempt: number });
        }
        self.enqueue_event(attempt.at, event);
    }

    /// Lets a client close its connection. If it closes only the sending side, it still gets the response.
    pub(super) fn abandon(&mut self, number: u64) {
        let Attempt { client, operation, question, at, is_over, .. } =
            self.clients.attempts[index(number)].clone();
        let ClientRequest::Propose(command) = question else { return };
        if is_over {
            return;
        }
        self.log_story(|| format!("client {client} abandons request {number} of operation {operation}"));
        self.note_abandoned(at, Token(number), command.data);
        if self.faults.dice(Fault::Abandons).one_in(2) {
            self.hear(number, ClientResponse::Lost);
        }
    }

    /// Sends a server's response to its client.
    pub(super) fn respond(&mut self, at: usize, token: Token, reply: Reply) {
        let is_timeout =
            matches!(reply, Reply::Refused(Refused::NoLeader | Refused::Unknown | Refused::ReadTimeout));
        assert!(
            !is_timeout || self.links.guaranteed_within.is_none(),
            "Availability: {} responds with {reply:?}",
            self.nodes[at].id
        );
        if let Reply::Done(outcome) = &reply {
            self.checks.check_acknowledgement(outcome.index);
        }
        // A server with corrupted memory may answer anything, and Raft makes no promise about that. So drop
        // its responses.
        let is_lost = self.faults.strikes(Fault::AnswerLost) || self.may_be_wrong(at);
        let answer = if is_lost { ClientResponse::Lost } else { ClientResponse::Reply(reply) };
        let back = self.micros(self.plan.latency);
        self.queue.put(self.now + back, SimEvent::Heard { attempt: token.0, answer });
    }

    /// Tells the clients of a process that it has ended.
    pub(super) fn disconnect_clients(&mut self, at: usize) {
        let generation = self.nodes[at].generation;
        let open =
            |attempt: &Attempt| attempt.at == at && attempt.generation == generation && !attempt.is_over;
        let left: Vec<u64> =
            (0..).zip(&self.clients.attempts).filter(|(_, known)| open(known)).map(|(at, _)| at).collect();
        for attempt in left {
            let back = self.micros(self.plan.latency);
            self.queue.put(self.now + back, SimEvent::Heard { attempt, answer: ClientResponse::Lost });
        }
    }

    /// Tells a client the result of an attempt. Later results of the same attempt are ignored.
    pub(super) fn hear(&mut self, number: u64, result: ClientResponse) {
        let attempt = self.clients.attempts[index(number)].clone();
        if attempt.is_over {
            return;
        }
        self.clients.attempts[index(number)].is_over = true;
        let client = attempt.client;
        let operation = attempt.operation;
        let verdict = match &result {
            ClientResponse::Reply(reply) => self.history.hear(operation, reply),
            ClientResponse::NoConnection => {
                self.history.not_sent(operation);
                AttemptOutcome::NoEffect
            }
            ClientResponse::Lost => AttemptOutcome::Unknown,
        };
        self.log_story(|| format!("client {client} hears of operation {operation}: {verdict:?}"));
        if self.clients.clients[client].current != Some(operation) {
            return;
        }
        if self.history.is_answered(operation) {
            return self.content(&attempt, &result);
        }
        let is_last =
            !self.clients.attempts.iter().any(|other| other.operation == operation && !other.is_over);
        if !is_last {
            return;
        }
        let kind = self.history.kind(operation);
        let may_repeat = match verdict {
            AttemptOutcome::NoEffect => true,
            // The cluster version does not rise soon.
            AttemptOutcome::LevelTooLow => false,
            AttemptOutcome::Done | AttemptOutcome::Unknown => kind.is_repeatable(),
        };
        let known = &self.clients.clients[client];
        if may_repeat && known.tries < 12 && !self.faults.strikes(Fault::GivesUp) {
            let pause = self.micros((1000, 40_000));
            return self.queue.put(self.now + pause, SimEvent::Repeat { attempt: number });
        }
        self.free(client);
    }

    /// Retries a request.
    pub(super) fn repeat(&mut self, number: u64) {
        let Attempt { client, operation, question, .. } = self.clients.attempts[index(number)].clone();
        if self.clients.clients[client].current == Some(operation) {
            self.send(client, operation, question);
        }
    }

    /// Ends an operation whose response has arrived.
    fn content(&mut self, attempt: &Attempt, response: &ClientResponse) {
        let client = attempt.client;
        if let ClientRequest::Propose(command) = &attempt.question {
            if let Some(workload) = &mut self.job_workload
                && let ClientResponse::Reply(Reply::Done(outcome)) = response
                && let CommandResult::Answer(answer) = &outcome.result
            {
                workload.learn(&command.data, answer);
            }
            let known = &mut self.clients.clients[client];
            match command.session.as_ref().map(|step| step.sequence) {
                Some(Sequence::Open) => known.is_open = true,
                Some(Sequence::Number { number, .. }) => drop(known.unanswered.remove(&number)),
                Some(Sequence::Only) if self.history.kind(attempt.operation) != OperationKind::ReusedKey => {
                    known.answered = Some((attempt.operation, command.clone()));
                    if self.faults.strikes(Fault::AgainAfterAnswer) {
                        self.send(client, attempt.operation, attempt.question.clone());
                    }
                }
                _ => {}
            }
        }
        self.free(client);
    }

    fn free(&mut self, client: usize) {
        self.clients.clients[client].current = None;
        let pause = self.micros(self.plan.think);
        self.queue.put(self.now + pause, SimEvent::Ask { client });
    }
}

impl Client {
    /// Returns the session data that deduplicates retries of a command.
    fn step(&mut self, at: usize, operation: usize, kind: OperationKind) -> Option<Box<SessionStep>> {
        let (name, sequence) = match self.protection {
            Deduplication::None => return None,
            _ if !kind.is_repeatable() => return None,
            Deduplication::Keys => (format!("key {operation}"), Sequence::Only),
            Deduplication::Session if kind == OperationKind::Open => {
                (format!("session {at}"), Sequence::Open)
            }
            Deduplication::Session if kind == OperationKind::UnknownSession => {
                ("unknown session".to_owned(), Sequence::Number { number: 0, answered_below: 0 })
            }
            Deduplication::Session => {
                let number = self.next_number;
                self.next_number += 1;
                self.unanswered.insert(number);
                let answered_below = self.unanswered.first().copied().unwrap_or(number);
                (format!("session {at}"), Sequence::Number { number, answered_below })
            }
        };
        let client = ClientId::new(name.as_bytes()).expect("a valid name");
        Some(Box::new(SessionStep { client, sequence }))
    }
}

fn index(number: u64) -> usize {
    usize::try_from(number).expect("fits")
}

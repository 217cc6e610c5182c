//! One server with its replica, state machine and disk, and its next step.

use std::hash::Hash;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use raft_core::consensus::{Configuration, Timing};
use raft_core::entry::{Command, Entry};
use raft_core::log::{Identity, Record, create};
use raft_core::message::{Hello, IncarnationSource, Message, VoteReply};
use raft_core::replica::{
    Action, Consistency, Event, Options, RecoveredState, Replica, Reply, Role, SnapshotEvery, Token,
};
use raft_core::task::Task;
use raft_core::types::{Incarnation, Level, LogIndex, NodeId, Time};

use crate::bounds::{Bounds, Scenario};
use crate::disk::{Disk, LOG};
use crate::fingerprint::HashInput;
use crate::machine::{History, last_seen};
use crate::packet::Packet;
use crate::persist_before_send;
use crate::server_view::ServerView;
use crate::symmetry::{Permutation, ServerIndex};

/// The time at which every step begins. See `Replica::forget_time`.
const NOW: Time = Time::from_micros(3_600_000_000);

/// The tokens of reads begin here, those of writes at 1.
pub(crate) const FIRST_READ_TOKEN: u64 = 1000;

/// The token of an operator's task.
const TASK_TOKEN: Token = Token(2000);

/// The incarnation of a disk after a wipe.
const WIPED_INCARNATION: Incarnation = Incarnation(100);

/// How many turns without any action a step gives a replica that has work left, such as a snapshot.
const IDLE_TURNS: u32 = 4;

/// The input of a server's step.
#[derive(Clone)]
pub(crate) enum Input {
    /// An election timeout has passed without a message from a leader, or for a leader without one from a
    /// majority.
    Timeout {
        /// Whether the server asks for pre-votes. If not, it gets them at once.
        pre_votes: bool,
    },
    /// A heartbeat is due.
    Heartbeat {
        /// A peer that has not responded for an election timeout.
        silent: Option<ServerIndex>,
    },
    Receive(Arc<Packet>),
    Propose(u64),
    Read(u64),
    /// The disk completes its pending writes.
    Persist,
    /// The process dies and another starts. `kept` says whether the writes that the disk has not confirmed
    /// survive.
    Restart {
        kept: bool,
    },
    /// A peer's process died, and a new one has introduced itself.
    Restarted(ServerIndex),
    /// The process dies, and another starts with an empty disk.
    Wipe,
    /// The process dies, and another starts with the disk of this earlier state.
    Rollback(Arc<Server>),
    Administer(Task),
}

/// An output of a server's step.
#[derive(Clone, Debug)]
pub(crate) enum Output {
    Send(Arc<Packet>),
    /// A client's command took effect at this log index.
    Done {
        index: LogIndex,
    },
    /// A read saw all commands up to this log index.
    Found {
        seen: LogIndex,
    },
}

/// A server in one state. It never changes: a step creates a new one.
pub(crate) struct Server {
    place: ServerIndex,
    bounds: Bounds,
    /// Gives each process of a scenario another run id.
    seed: u64,
    history: History,
    replica: Mutex<Replica>,
    disk: Disk,
    pub(crate) view: ServerView,
    /// A hash of everything that the server's future depends on.
    pub(crate) key: u128,
    /// The server's fingerprint after each permutation of the servers.
    pub(crate) fingerprints: Vec<u64>,
}

/// The result of a server's step.
pub(crate) struct StepResult {
    pub(crate) server: Arc<Server>,
    pub(crate) outputs: Vec<Output>,
    /// The message that the server sent before the state on which it depends was durable, if any.
    pub(crate) spoke_too_soon: Option<String>,
    /// The replica's failure or failed assertion, if any.
    pub(crate) failed: Option<String>,
}

/// Starts a server with an empty log. Without a scenario, it knows the others and may vote.
pub(crate) fn first_step(place: ServerIndex, bounds: Bounds, renamings: &[Permutation]) -> StepResult {
    let (mut writer, mut ops) = create(&Identity::new(place.id(), incarnation(place)), LOG);
    if bounds.scenario.is_none() {
        let others = ServerIndex::all(bounds.servers).filter(|other| *other != place);
        let met = |other: ServerIndex| Record::Peer { node_id: other.id(), incarnation: incarnation(other) };
        let records: Vec<Record> = others.map(met).chain([Record::Admitted]).collect();
        ops.extend(writer.append(&records).1);
    }
    StepInProgress::start(place, bounds, 0, Disk::holding(&place.id(), &ops)).complete(true, renamings)
}

fn incarnation(place: ServerIndex) -> Incarnation {
    Incarnation(u64::from(place.0) + 1)
}

fn members(servers: u8) -> Vec<NodeId> {
    ServerIndex::all(servers).map(ServerIndex::id).collect()
}

impl Server {
    /// Whether the server waits for its disk.
    pub(crate) fn waits_for_disk(&self) -> bool {
        self.disk.is_busy()
    }

    /// Whether a power failure would lose writes that survive if only the process dies.
    pub(crate) fn has_unflushed(&self) -> bool {
        self.disk.has_unflushed_writes()
    }

    /// Whether this server has the entry on disk.
    pub(crate) fn has_durable(&self, entry: &Entry) -> bool {
        persist_before_send::has(self.disk.durable(), entry)
    }

    /// Takes one step. If `disk_answers`, all writes of the step are durable at its end.
    pub(crate) fn step(&self, input: &Input, disk_answers: bool, renamings: &[Permutation]) -> StepResult {
        let run = || {
            let mut work = self.work();
            work.input(input);
            work.complete(disk_answers, renamings)
        };
        catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
            let message = panic.downcast_ref::<String>().map(String::as_str);
            let message = message.or(panic.downcast_ref::<&str>().copied()).unwrap_or("an assertion failed");
            let work = self.work();
            StepResult {
                server: Arc::new(work.finish(renamings)),
                outputs: Vec::new(),
                spoke_too_soon: None,
                failed: Some(message.to_owned()),
            }
        })
    }

    fn work(&self) -> StepInProgress {
        let history = self.history.fork();
        let replica = self.replica.lock().unwrap_or_else(PoisonError::into_inner);
        StepInProgress {
            place: self.place,
            bounds: self.bounds,
            seed: self.seed,
            incarnation: self.view.incarnation,
            replica: replica.fork(Box::new(history.clone())),
            disk: self.disk.clone(),
            history,
            outputs: Vec::new(),
            spoke_too_soon: None,
            asks_pre_votes: true,
        }
    }
}

/// A server during a step.
struct StepInProgress {
    place: ServerIndex,
    bounds: Bounds,
    seed: u64,
    /// The incarnation that the open connections show.
    incarnation: Incarnation,
    replica: Replica,
    disk: Disk,
    history: History,
    outputs: Vec<Output>,
    spoke_too_soon: Option<String>,
    /// Whether the server sends its requests for pre-votes. If not, they are already granted.
    asks_pre_votes: bool,
}

impl StepInProgress {
    fn start(place: ServerIndex, bounds: Bounds, seed: u64, mut disk: Disk) -> StepInProgress {
        let history = History::default();
        let stored = RecoveredState::from(disk.restart());
        let voters = bounds.servers - u8::from(bounds.scenario == Some(Scenario::Membership));
        let configuration = if place.0 < voters {
            Configuration::new(members(voters))
        } else {
            Configuration::waiting(place.id(), String::new())
        };
        let options = Options {
            level: if bounds.scenario.is_some() { Level::LATEST } else { Level::FIRST },
            configuration,
            timing: Timing::default(),
            seed,
            snapshot_every: SnapshotEvery::default(),
            now: NOW,
        };
        let replica = Replica::new(stored, Box::new(history.clone()), options);
        let outputs = Vec::new();
        let mut work = StepInProgress {
            place,
            bounds,
            seed,
            incarnation: replica.consensus().incarnation(),
            replica,
            disk,
            history,
            outputs,
            spoke_too_soon: None,
            asks_pre_votes: true,
        };
        work.peers().for_each(|peer| work.meet(peer));
        work
    }

    fn restart(&mut self, disk: Disk) {
        let seed = self.seed + u64::from(self.bounds.scenario.is_some());
        *self = StepInProgress::start(self.place, self.bounds, seed, disk);
    }

    fn complete(mut self, disk_answers: bool, renamings: &[Permutation]) -> StepResult {
        self.drain(disk_answers);
        let outputs = std::mem::take(&mut self.outputs);
        let spoke_too_soon = self.spoke_too_soon.take();
        let failed = self.replica.failed().map(str::to_owned);
        StepResult { server: Arc::new(self.finish(renamings)), outputs, spoke_too_soon, failed }
    }

    fn finish(mut self, renamings: &[Permutation]) -> Server {
        self.replica.forget_time(NOW);
        let transcript = |renaming: &Permutation| {
            let names = |id: &NodeId| renaming.of(ServerIndex::of(id));
            let mut transcript = HashInput::of(renaming.of(self.place));
            if self.bounds.scenario.is_some() {
                self.replica.hash_state(&mut transcript);
                self.disk.hash_state(&mut transcript);
            } else {
                self.replica.project(&names, &mut transcript);
                self.disk.project(&names, &mut transcript);
            }
            (self.seed, &*self.history.state()).hash(&mut transcript);
            transcript
        };
        let transcripts: Vec<HashInput> = renamings.iter().map(transcript).collect();
        let consensus = self.replica.consensus();
        let log = consensus.log();
        let view = ServerView {
            role: consensus.role(),
            term: consensus.term(),
            voted_for: consensus.hard_state().voted_for.as_ref().map(ServerIndex::of),
            durable_term: self.disk.durable().hard_state.term,
            durable_vote: self.disk.durable().hard_state.voted_for.as_ref().map(ServerIndex::of),
            log: log.range(log.first_index()..=log.last_index()).cloned().collect(),
            commit_index: consensus.commit_index(),
            last_applied: self.replica.last_applied(),
            applied: self.history.state().applied.clone(),
            base: log.base(),
            configuration: consensus.configuration().clone(),
            is_admitted: consensus.admission().is_admitted(),
            incarnation: consensus.incarnation(),
            run: *consensus.run(),
            level: consensus.level(),
        };
        Server {
            place: self.place,
            view,
            bounds: self.bounds,
            seed: self.seed,
            history: self.history,
            key: transcripts[0].wide(),
            fingerprints: transcripts.iter().map(std::hash::Hasher::finish).collect(),
            replica: Mutex::new(self.replica),
            disk: self.disk,
        }
    }

    fn input(&mut self, input: &Input) {
        let timing = Timing::default();
        match input {
            Input::Timeout { pre_votes } => {
                self.replica.step(NOW + timing.election_timeout_max, Event::Tick);
                if !pre_votes {
                    self.grant_pre_votes();
                }
            }
            Input::Heartbeat { silent } => {
                if let Some(peer) = silent {
                    self.replica.expire_contact(&peer.id());
                }
                self.replica.step(NOW + timing.heartbeat_interval, Event::Tick);
            }
            Input::Receive(packet) => self.at_once(Event::Received {
                from: packet.from.id(),
                incarnation: packet.incarnation,
                message: packet.message.clone(),
            }),
            Input::Propose(number) => {
                let data = Bytes::copy_from_slice(&number.to_le_bytes()[..1]);
                let command = Command { session: None, data };
                self.at_once(Event::Propose { token: Token(*number), deadline: client_timeout(), command });
            }
            Input::Read(number) => self.at_once(Event::Query {
                token: Token(FIRST_READ_TOKEN + number),
                deadline: client_timeout(),
                consistency: Consistency::Linearizable,
                query: Bytes::new(),
            }),
            Input::Persist => self.disk_answers(),
            Input::Restart { kept } => {
                self.disk.crash(*kept);
                self.restart(self.disk.clone());
            }
            Input::Wipe => {
                let (_, ops) = create(&Identity::new(self.place.id(), WIPED_INCARNATION), LOG);
                self.restart(Disk::holding(&self.place.id(), &ops));
            }
            Input::Rollback(earlier) => self.restart(earlier.disk.clone()),
            Input::Administer(task) => {
                self.at_once(Event::Administer {
                    token: TASK_TOKEN,
                    deadline: client_timeout(),
                    task: task.clone(),
                });
            }
            Input::Restarted(peer) => {
                self.at_once(Event::Disconnected { peer: peer.id(), process_died: true });
                self.meet(*peer);
            }
        }
    }

    fn at_once(&mut self, event: Event) {
        self.replica.step(NOW, event);
    }

    fn receive(&mut self, from: ServerIndex, message: Message) {
        self.at_once(Event::Received { from: from.id(), incarnation: incarnation(from), message });
    }

    /// Grants a pre-candidate all pre-votes.
    fn grant_pre_votes(&mut self) {
        for peer in self.peers() {
            let consensus = self.replica.consensus();
            if consensus.role() == Role::PreCandidate {
                let reply = VoteReply { term: consensus.term().next(), pre_vote: true, refusal: None };
                self.receive(peer, Message::VoteReply(reply));
                self.asks_pre_votes = false;
            }
        }
    }

    fn peers(&self) -> impl Iterator<Item = ServerIndex> + use<> {
        let place = self.place;
        ServerIndex::all(self.bounds.servers).filter(move |peer| *peer != place)
    }

    /// Opens a connection. Without a scenario, both servers introduce themselves at once.
    fn meet(&mut self, peer: ServerIndex) {
        self.at_once(Event::Connected { peer: peer.id() });
        if self.bounds.scenario.is_some() {
            return self.at_once(Event::PeerLevel { peer: peer.id(), level: Level::LATEST });
        }
        self.receive(
            peer,
            Message::Hello(Hello { members: members(self.bounds.servers), ..Hello::default() }),
        );
        self.receive(
            peer,
            Message::Welcome { known: incarnation(self.place), by: IncarnationSource::Record },
        );
    }

    fn disk_answers(&mut self) {
        if let Some(last) = self.disk.flush() {
            self.at_once(Event::Persisted(last));
        }
    }

    /// Executes the replica's actions.
    fn drain(&mut self, disk_answers: bool) {
        let is_scenario = self.bounds.scenario.is_some();
        let mut idle_turns = 0..IDLE_TURNS;
        loop {
            let mut has_more = false;
            for action in self.replica.drain() {
                has_more |= is_scenario || matches!(action, Action::Background { .. });
                self.carry_out(action);
            }
            if has_more || (is_scenario && self.replica.deadline() <= NOW && idle_turns.next().is_some()) {
                continue;
            }
            if !disk_answers || !self.disk.is_busy() {
                return;
            }
            self.disk_answers();
        }
    }

    fn carry_out(&mut self, action: Action) {
        match action {
            // `meet` already exchanges the introductions.
            Action::Send { message: Message::Hello(_) | Message::Welcome { .. }, .. }
                if self.bounds.scenario.is_none() => {}
            Action::Send { message: Message::RequestVote(request), .. }
                if request.pre_vote && !self.asks_pre_votes => {}
            Action::Send { to, message } => {
                let to = ServerIndex::of(&to);
                let packet = Packet::new((self.place, self.incarnation), to, message, &self.bounds);
                let too_soon = persist_before_send::premature_claim(
                    self.place,
                    to,
                    &packet.plain(),
                    &self.replica,
                    &self.disk,
                );
                self.spoke_too_soon = self.spoke_too_soon.take().or(too_soon);
                self.outputs.push(Output::Send(Arc::new(packet)));
            }
            Action::Disk(batch) => self.disk.submit(&batch),
            Action::Background { seq, op } => {
                let outcome = self.disk.execute_background_io(&op);
                self.at_once(Event::BackgroundDone { seq, outcome });
            }
            Action::Answer { reply: Reply::Done(outcome), .. } => {
                self.outputs.push(Output::Done { index: outcome.index });
            }
            Action::Answer { reply: Reply::Found(answer), .. } => {
                self.outputs.push(Output::Found { seen: last_seen(&answer) });
            }
            Action::Renewed { incarnation } => {
                self.incarnation = incarnation;
                for peer in self.peers() {
                    self.at_once(Event::Disconnected { peer: peer.id(), process_died: false });
                    self.meet(peer);
                }
            }
            Action::Answer { .. } | Action::CallReply { .. } | Action::Notice(_) | Action::Stopped => {}
        }
    }
}

/// Clients wait longer than the model's time ever advances.
fn client_timeout() -> Time {
    NOW + Duration::from_mins(30)
}

impl Input {
    /// Whether a new process starts.
    pub(crate) fn restarts(&self) -> bool {
        matches!(self, Input::Restart { .. } | Input::Wipe | Input::Rollback(_))
    }

    /// Hashes the input. Inputs with the same hash have the same effect on a server.
    pub(crate) fn fingerprint(&self) -> u64 {
        let transcript = match self {
            Input::Timeout { pre_votes } => HashInput::of((0u8, pre_votes)),
            Input::Heartbeat { silent } => HashInput::of((1u8, silent)),
            Input::Receive(packet) => HashInput::of((2u8, packet.from, packet.content())),
            Input::Propose(number) => HashInput::of((3u8, number)),
            Input::Read(number) => HashInput::of((4u8, number)),
            Input::Persist => HashInput::of(5u8),
            Input::Restart { kept } => HashInput::of((6u8, kept)),
            Input::Restarted(peer) => HashInput::of((7u8, peer)),
            Input::Wipe => HashInput::of(8u8),
            Input::Rollback(earlier) => HashInput::of((9u8, earlier.key)),
            Input::Administer(task) => HashInput::of((10u8, task)),
        };
        std::hash::Hasher::finish(&transcript)
    }
}

//! A lone server with objects whose threads the test controls.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use super::super::*;
use crate::entry::{ClientId, Sequence, SessionStep};
use crate::extension::Extension;
use crate::hash;
use crate::parts::{Address, Object};
use crate::rollback_detection::DiskRecords;
use crate::state_machine::{Committed, RestoreError, SnapshotDigest};

/// Stops an object's thread while it is set.
#[derive(Clone, Default)]
pub(super) struct PauseSwitch(Arc<AtomicBool>);

impl PauseSwitch {
    pub(super) fn set(&self, is_on: bool) {
        self.0.store(is_on, Ordering::Relaxed);
    }

    fn is_on(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Counts its commands in steps of its version, and answers each with the command itself. Its timer sends
/// `tick` once in each term.
#[derive(Default)]
pub(super) struct CountingObject {
    pub(super) pause: PauseSwitch,
    /// Keeps a restore on the object's thread from finishing.
    pub(super) restore_pause: PauseSwitch,
    /// Makes the object fail until it has restored a snapshot.
    pub(super) failure: PauseSwitch,
    pub(super) takes_no_snapshots: bool,
    pub(super) refuses_snapshots: bool,
    pub(super) has_timer: bool,
    pub(super) is_on_disk: bool,
    pub(super) has_failed: bool,
    /// Whether its responses are empty, which makes an upgrade succeed.
    pub(super) responds_empty: bool,
    count: u64,
    version: u32,
    is_due: bool,
    submitted: Option<Vec<Bytes>>,
    frozen: Option<u64>,
    compared: Option<SnapshotDigest>,
    restoring: u64,
}

impl CountingObject {
    fn count_in(&mut self, commands: Vec<Bytes>) -> Vec<Bytes> {
        self.count += commands.len() as u64 * u64::from(self.version.max(1));
        if self.responds_empty { vec![Bytes::new(); commands.len()] } else { commands }
    }
}

impl StateMachine for CountingObject {
    fn apply(&mut self, _: &[Committed<'_>]) -> Vec<Bytes> {
        unreachable!("commands are submitted")
    }

    fn submit(&mut self, batch: &[Committed<'_>]) -> Option<Vec<Bytes>> {
        assert!(self.submitted.is_none(), "one batch at a time");
        self.submitted = Some(batch.iter().map(|committed| committed.command.clone()).collect());
        self.answers()
    }

    fn answers(&mut self) -> Option<Vec<Bytes>> {
        let commands = self.submitted.take_if(|_| !self.pause.is_on())?;
        Some(self.count_in(commands))
    }

    fn query(&self, _: &Bytes) -> Bytes {
        alloc::format!("{}", self.count).into()
    }

    fn version_raised(&mut self, version: u32) {
        assert!(self.submitted.is_none(), "no batch is under way");
        self.version = version;
    }

    fn submit_version(&mut self, version: u32) -> bool {
        self.version_raised(version);
        self.submit(&[]).is_some()
    }

    fn is_on_disk(&self) -> bool {
        self.is_on_disk
    }

    fn has_failed(&self) -> bool {
        self.has_failed || self.failure.is_on()
    }

    fn invalidate(&mut self, _: &str) -> bool {
        true
    }

    fn restart_timers(&mut self) {
        self.is_due = self.has_timer;
    }

    fn next_due(&self) -> Option<Time> {
        self.is_due.then_some(at(400))
    }

    fn due(&mut self) -> Option<Bytes> {
        core::mem::take(&mut self.is_due).then_some(Bytes::from_static(b"tick"))
    }

    fn digest(&self) -> u64 {
        assert!(self.submitted.is_none(), "no batch is under way");
        hash::of_words([self.count])
    }

    fn takes_snapshots(&self) -> bool {
        !self.takes_no_snapshots
    }

    fn freeze(&mut self) {
        assert!(self.submitted.is_none(), "no batch is under way");
        self.frozen = Some(self.count);
    }

    fn freeze_for_comparison(&mut self) {
        self.freeze();
        self.compared = Some(SnapshotDigest { code: 0, state: self.count });
    }

    fn snapshot_digest(&self) -> Option<SnapshotDigest> {
        self.compared
    }

    fn next_piece(&mut self) -> Option<Bytes> {
        self.frozen.take().map(|count| count.to_le_bytes().to_vec().into())
    }

    fn restore_piece(&mut self, piece: &Bytes) -> Result<(), RestoreError> {
        self.restoring = u64::from_le_bytes(piece[..].try_into().unwrap());
        Ok(())
    }

    fn poll_restore(&mut self) -> bool {
        !self.restore_pause.is_on()
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        assert!(!self.restore_pause.is_on(), "the replica would block");
        assert!(self.submitted.is_none(), "no batch is under way");
        if self.refuses_snapshots {
            return Err(RestoreError::new("as planned"));
        }
        self.count = self.restoring;
        self.failure.set(false);
        Ok(())
    }
}

/// The object `bank` is a default one. All others are shared.
pub(super) fn address(name: &str) -> Address {
    if name == "bank" { Address::default_object(name) } else { Address::shared(name) }.unwrap()
}

pub(super) fn object(name: &str, version: u32, change: impl FnOnce(&mut CountingObject)) -> Object {
    let mut tally = CountingObject::default();
    change(&mut tally);
    Object { address: address(name), version, machine: Box::new(tally) }
}

pub(super) fn with(objects: impl IntoIterator<Item = Object>) -> CompositeMachine {
    objects.into_iter().fold(CompositeMachine::new(Box::new(Store::new())), CompositeMachine::with)
}

/// A store and objects that answer at once.
pub(super) fn quick(names: &[&str]) -> CompositeMachine {
    with(names.iter().map(|name| object(name, 1, |_| {})))
}

/// As [`quick`], with a pause switch for the first object.
pub(super) fn pausable(names: &[&str]) -> (CompositeMachine, PauseSwitch) {
    let pause = PauseSwitch::default();
    (quick(&names[1..]).with(object(names[0], 1, |tally| tally.pause = pause.clone())), pause)
}

pub(super) fn set(key: &str) -> Bytes {
    let value = kv::Value::Json(Bytes::from_static(b"1"));
    kv::Command::Set { key: kv::Key::new(key).unwrap(), value }.encode()
}

pub(super) fn command(data: Bytes) -> Payload {
    Payload::Command(Command { session: None, data })
}

pub(super) struct Server {
    pub(super) replica: Replica,
    pub(super) now: Time,
    requests: u64,
    replies: BTreeMap<Token, Reply>,
    /// All entries, also those that a snapshot has replaced.
    pub(super) log: Vec<Entry>,
    /// The bytes of all snapshots that were written.
    pub(super) written: Vec<u8>,
    /// The content of each file that the server reads.
    pub(super) own_snapshot: Bytes,
    /// The extensions that were sent, with their receivers.
    pub(super) sent: Vec<(NodeId, Extension)>,
    /// The tasks that were sent to a leader.
    pub(super) tasks: Vec<Task>,
}

impl Server {
    pub(super) fn start(
        members: &[&str],
        stored: RecoveredState,
        parts: CompositeMachine,
        level: Level,
    ) -> Server {
        let options = Options {
            level,
            configuration: Configuration::new(members.iter().map(|name| node(name))),
            timing: Timing::default(),
            seed: 1,
            snapshot_every: SnapshotEvery::default(),
            now: Time::ZERO,
        };
        Server::of(Replica::with_parts(stored, parts, options))
    }

    fn of(replica: Replica) -> Server {
        Server {
            replica,
            now: Time::ZERO,
            requests: 0,
            replies: BTreeMap::new(),
            log: vec![],
            written: vec![],
            own_snapshot: Bytes::new(),
            sent: vec![],
            tasks: vec![],
        }
    }

    /// The only member of a cluster, once it has raised the level and named its objects.
    pub(super) fn leading_at(level: Level, parts: CompositeMachine) -> Server {
        let mut server = Server::start(&["n1"], stored(&["n1"]), parts, level);
        server.now = at(300);
        server.happens(Event::Tick);
        server
    }

    pub(super) fn leading(parts: CompositeMachine) -> Server {
        Server::leading_at(Level::LATEST, parts)
    }

    /// A follower of `n2` in a cluster at `level`, whose other members have the same objects and support the
    /// level `supported`.
    pub(super) fn following(parts: CompositeMachine, level: Level, supported: Level) -> Server {
        let mut server = Server::start(&MEMBERS, stored(&MEMBERS), parts, Level::LATEST);
        MEMBERS[1..].iter().for_each(|peer| server.connect(peer, supported));
        server.commit(Term(1), [if level > Level::FIRST { Payload::Level(level) } else { Payload::Noop }]);
        server
    }

    /// Connects a peer that has the same objects.
    pub(super) fn connect(&mut self, peer: &str, level: Level) {
        let queues = self.replica.machine.object_queues.iter();
        let objects = queues.map(|it| (it.address.name().into(), it.latest)).collect();
        self.happens(Event::Connected { peer: node(peer) });
        self.happens(Event::PeerLevel { peer: node(peer), level });
        self.happens(Event::PeerObjects { peer: node(peer), objects });
    }

    /// Receives entries from `n2`, the leader of this term, which has committed all earlier ones.
    pub(super) fn append(&mut self, term: Term, payloads: impl IntoIterator<Item = Payload>) {
        let log = self.replica.consensus().log();
        let (prev_log_index, prev_log_term) = (log.last_index(), log.last_term());
        let entry = |(index, payload)| Entry { index: LogIndex(index), term, payload };
        let append = AppendEntries {
            term,
            prev_log_index,
            prev_log_term,
            entries: (prev_log_index.0 + 1..).zip(payloads).map(entry).collect(),
            leader_commit: prev_log_index,
            round: Round(1),
        };
        self.happens(received("n2", Message::AppendEntries(append)));
    }

    /// As [`Server::append`], and the entries are committed too.
    pub(super) fn commit(&mut self, term: Term, payloads: impl IntoIterator<Item = Payload>) {
        self.append(term, payloads);
        self.append(term, []);
    }

    pub(super) fn receive_extension(&mut self, from: &str, extension: Extension) {
        let mut disks = DiskRecords::default();
        disks.extension = Some(Box::new(extension));
        self.happens(received(from, Message::Disks { level: Level::LATEST, disks }));
    }

    /// Another server that has this one's log as committed, and has not applied it yet.
    pub(super) fn follower(&self, start: impl FnOnce(RecoveredState) -> Replica) -> Server {
        let log = EntryLog::new(self.log.clone());
        let hard_state = HardState { term: Term(1), voted_for: None };
        Server::of(start(RecoveredState {
            commit_hint: log.last_index(),
            log,
            hard_state,
            ..stored(&["n1"])
        }))
    }

    /// Lets another server apply this one's log in strict order.
    pub(super) fn in_strict_order(&self, parts: CompositeMachine) -> Server {
        let mut other = self.follower(|stored| Server::start(&["n1"], stored, parts, Level::LATEST).replica);
        other.replica.limit_lead(0);
        other.happens(Event::Tick);
        other
    }

    /// Feeds in an event, and executes all that follows.
    pub(super) fn happens(&mut self, event: Event) {
        self.replica.step(self.now, event);
        let mut quiet = 0;
        while quiet < 2 && self.replica.failed().is_none() {
            let actions = self.replica.drain();
            quiet = if actions.is_empty() && self.replica.deadline() > self.now { quiet + 1 } else { 0 };
            let log = self.replica.consensus().log();
            self.log.extend(log.range(LogIndex(self.log.len() as u64 + 1)..=log.last_index()).cloned());
            actions.into_iter().for_each(|action| self.carry_out(action));
        }
    }

    fn carry_out(&mut self, action: Action) {
        match action {
            Action::Disk(batch) if batch.sync => self.replica.step(self.now, Event::Persisted(batch.seq)),
            Action::Background { seq, op } => {
                let mut read = Bytes::new();
                match op {
                    BackgroundOp::Write { data, .. } => self.written.extend_from_slice(&data),
                    BackgroundOp::Read { offset: 0, .. } => read = self.own_snapshot.clone(),
                    _ => {}
                }
                self.replica.step(self.now, Event::BackgroundDone { seq, outcome: Ok(read) });
            }
            Action::Send { to, message: Message::Disks { disks, .. } } => {
                self.sent.extend(disks.extension.map(|extension| (to, *extension)));
            }
            Action::Send { message: Message::Administer { task, .. }, .. } => self.tasks.push(task),
            Action::Answer { token, reply } => assert!(self.replies.insert(token, reply).is_none()),
            _ => {}
        }
    }

    /// Makes a request, without executing what follows.
    pub(super) fn request(&mut self, event: impl FnOnce(Token, Time) -> Event) -> Token {
        self.requests += 1;
        self.replica.step(self.now, event(Token(self.requests), at(60_000)));
        Token(self.requests)
    }

    fn ask(&mut self, event: impl FnOnce(Token, Time) -> Event) -> Token {
        let token = self.request(event);
        self.happens(Event::Tick);
        token
    }

    pub(super) fn propose(&mut self, data: Bytes) -> Token {
        self.ask(|token, deadline| Event::Propose {
            token,
            deadline,
            command: Command { session: None, data },
        })
    }

    pub(super) fn propose_in(&mut self, client: &str, sequence: Sequence, data: Bytes) -> Token {
        let client = ClientId::new(client.as_bytes()).unwrap();
        let command = Command { session: Some(Box::new(SessionStep { client, sequence })), data };
        self.ask(|token, deadline| Event::Propose { token, deadline, command })
    }

    pub(super) fn query(&mut self, query: Bytes) -> Token {
        self.ask(|token, deadline| Event::Query {
            token,
            deadline,
            consistency: Consistency::Linearizable,
            query,
        })
    }

    pub(super) fn snapshot(&mut self) -> Token {
        self.ask(|token, deadline| Event::Administer { token, deadline, task: Task::Snapshot })
    }

    pub(super) fn reply(&self, token: Token) -> Option<&Reply> {
        self.replies.get(&token)
    }

    /// The response of a part to a command or a query, if it has arrived.
    pub(super) fn answer(&self, token: Token) -> Option<&[u8]> {
        match self.reply(token)? {
            Reply::Done(Outcome { result: CommandResult::Answer(reply), .. }) | Reply::Found(reply) => {
                Some(reply)
            }
            other => panic!("no answer: {other:?}"),
        }
    }

    pub(super) fn state(&self) -> (LogIndex, StateHash) {
        (self.replica.last_applied(), self.replica.applied_hash())
    }
}

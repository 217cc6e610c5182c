//! The history of client operations and their responses, and the checks of its consistency.
//!
//! An operation is identified by its position in the history. A write uses this position as its value, so no
//! two writes have the same value.

mod objects;
mod register_calls;

use std::collections::BTreeMap;

use bytes::Bytes;
use raft_core::kv::{self, Answer, Key, Keys, LeaseId, ListPage, Query, QueryAnswer};
use raft_core::replica::{CommandResult, Outcome, Refused, Reply};
use raft_core::types::{LogIndex, Time};

use crate::keys_and_values::{key_name, number};
use crate::lease_check::{self, EventTimes};
use crate::linearizable::{SearchResult, search};
use crate::log_replay::LogReplay;
use crate::recorded_store::Executed;
use crate::store_model::UpgradeIndexes;
use crate::watch_check::{self, Observation, Watcher};

/// The kind of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OperationKind {
    Set {
        key: usize,
        protected: bool,
    },
    Delete {
        key: usize,
        protected: bool,
    },
    Get {
        key: usize,
    },
    GetStale {
        key: usize,
    },
    List,
    /// A transaction or a command for leases. `Operation::command` has it.
    Command {
        protected: bool,
    },
    /// A listing with all properties of the keys, perhaps of an earlier revision. `Operation::query` has it.
    Range,
    /// The next query of a client that watches changes.
    Watch {
        client: usize,
    },
    /// A command for a custom state machine, or of the clients of job queues. Other checks cover its result.
    Custom {
        protected: bool,
    },
    /// A command for an object.
    ObjectCommand {
        object: usize,
        protected: bool,
    },
    /// A query of such an object.
    ObjectQuery {
        object: usize,
    },
    /// Opens a session.
    Open,
    /// Sets a value under an idempotency key that was used for another command. This must not take effect.
    ReusedKey,
    /// Sets a value in a session that the cluster does not know, as after its eviction. This must not take
    /// effect.
    UnknownSession,
}

impl OperationKind {
    /// Whether only servers that understand transactions take the request.
    pub(crate) fn needs_transactions(self) -> bool {
        matches!(self, OperationKind::Command { .. } | OperationKind::Range | OperationKind::Watch { .. })
    }

    /// Whether a client may retry the operation if its outcome is unknown.
    pub(crate) fn is_repeatable(self) -> bool {
        !matches!(
            self,
            OperationKind::Set { protected: false, .. }
                | OperationKind::Delete { protected: false, .. }
                | OperationKind::Command { protected: false }
                | OperationKind::Custom { protected: false }
                | OperationKind::ObjectCommand { protected: false, .. }
        )
    }
}

/// The response that a client received.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ClientResult {
    Set,
    Deleted(bool),
    Found(Option<u64>),
    Listed(BTreeMap<String, u64>),
    /// The response to a transaction or a command for leases.
    Did(Answer),
    /// What a listing showed; `None` if the server did not have the revision.
    Looked(Option<Observation>),
    Watched,
    Own(Bytes),
    Opened,
    Differs,
    SessionExpired,
}

#[derive(Debug)]
struct Operation {
    kind: OperationKind,
    /// The encoded command, of [`OperationKind::Command`].
    command: Bytes,
    query: Option<Query>,
    /// When the client first sent the request.
    sent: Time,
    asked: u64,
    answered: Option<u64>,
    reported: Option<ClientResult>,
    /// The log index at which the operation took effect, or whose state the response shows.
    index: u64,
    attempts: u32,
    /// The number of attempts that certainly had no effect.
    without_effect: u32,
}

/// The result of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AttemptOutcome {
    Done,
    NoEffect,
    /// Rejected without effect, because the cluster version is too low.
    LevelTooLow,
    Unknown,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    operations: Vec<Operation>,
    /// The value and the revision of each key, as a client last saw them.
    last_seen: BTreeMap<usize, (u64, u64)>,
    /// The leases that clients know of. Some may have ended.
    known_leases: Vec<LeaseId>,
    /// The highest revision in a response.
    latest_revision: u64,
    watchers: BTreeMap<usize, Watcher>,
    /// Counts requests and responses, to put them in order.
    now: u64,
    /// Whether sessions cache so few results that a retry may find its result evicted.
    pub(crate) may_forget: bool,
}

/// The log index of each executed write. Its value and its key identify the write.
type ExecutedWrites = BTreeMap<(u64, String), u64>;

impl History {
    pub(crate) fn ask(&mut self, kind: OperationKind, sent: Time) -> usize {
        self.now += 1;
        self.operations.push(Operation {
            kind,
            command: Bytes::new(),
            query: None,
            sent,
            asked: self.now,
            answered: None,
            reported: None,
            index: 0,
            attempts: 0,
            without_effect: 0,
        });
        self.operations.len() - 1
    }

    /// Records the command of a transaction, and returns it.
    pub(crate) fn commands(&mut self, operation: usize, command: Bytes) -> Bytes {
        self.operations[operation].command = command.clone();
        command
    }

    /// Records the query of a listing or a watch, and returns it.
    pub(crate) fn queries(&mut self, operation: usize, query: Query) -> Query {
        self.operations[operation].query = Some(query.clone());
        query
    }

    pub(crate) fn known_leases(&self) -> Vec<LeaseId> {
        self.known_leases.clone()
    }

    pub(crate) fn latest_revision(&self) -> u64 {
        self.latest_revision
    }

    /// A client that watches changes. Half of the clients watch only the registers.
    pub(crate) fn watcher(&mut self, client: usize) -> &mut Watcher {
        let keys = if client.is_multiple_of(2) { Keys::all() } else { Keys::starting_with(b"k") };
        self.watchers.entry(client).or_insert_with(|| Watcher::new(keys))
    }

    /// The value and the revision of a key, as a client last saw them.
    pub(crate) fn last_seen(&self, key: usize) -> Option<(u64, u64)> {
        self.last_seen.get(&key).copied()
    }

    pub(crate) fn attempted(&mut self, operation: usize) {
        self.operations[operation].attempts += 1;
    }

    pub(crate) fn kind(&self, operation: usize) -> OperationKind {
        self.operations[operation].kind
    }

    pub(crate) fn is_answered(&self, operation: usize) -> bool {
        self.operations[operation].answered.is_some()
    }

    pub(crate) fn count(&self) -> (u64, u64) {
        let answered = self.operations.iter().filter(|operation| operation.answered.is_some()).count();
        (self.operations.len() as u64, answered as u64)
    }

    /// Records that the attempt never reached a server.
    pub(crate) fn not_sent(&mut self, operation: usize) {
        self.operations[operation].without_effect += 1;
    }

    pub(crate) fn hear(&mut self, operation: usize, reply: &Reply) -> AttemptOutcome {
        let kind = self.operations[operation].kind;
        let (reported, index) = match reply {
            // This is the response to a retry whose client has already acknowledged the result.
            Reply::Done(Outcome { result: CommandResult::SequenceReused, .. })
                if self.is_answered(operation) =>
            {
                return AttemptOutcome::Done;
            }
            Reply::Done(Outcome { result: CommandResult::SequenceReused, .. }) if self.may_forget => {
                return AttemptOutcome::Unknown;
            }
            Reply::Found(output) if matches!(kind, OperationKind::ObjectQuery { .. }) => {
                (ClientResult::Own(output.clone()), 0)
            }
            Reply::Done(outcome) => (command_result(kind, outcome), outcome.index.0),
            Reply::Found(output) if matches!(kind, OperationKind::Range | OperationKind::Watch { .. }) => {
                if self.is_answered(operation) {
                    return AttemptOutcome::Done;
                }
                self.shown(operation, kind, output)
            }
            Reply::Found(output) => query_result(kind, output),
            Reply::Refused(
                Refused::NoLeader | Refused::Overloaded | Refused::ShuttingDown | Refused::DiskFull,
            ) => {
                self.operations[operation].without_effect += 1;
                return AttemptOutcome::NoEffect;
            }
            Reply::Refused(Refused::LevelTooLow(_)) => {
                self.operations[operation].without_effect += 1;
                return AttemptOutcome::LevelTooLow;
            }
            Reply::Administered(_) | Reply::Declined(_) => panic!("{operation} is no task"),
            Reply::Refused(Refused::Unknown | Refused::ReadTimeout | Refused::Failed) => {
                return AttemptOutcome::Unknown;
            }
        };
        self.now += 1;
        let known = &mut self.operations[operation];
        if known.answered.is_some() {
            // If two servers answer the same read, they may return different values. But a write has one
            // outcome, however often the client sends it.
            let is_write = matches!(
                kind,
                OperationKind::Set { .. }
                    | OperationKind::Delete { .. }
                    | OperationKind::Command { .. }
                    | OperationKind::Custom { .. }
                    | OperationKind::ObjectCommand { .. }
            );
            let same = known.reported.as_ref() == Some(&reported) && known.index == index;
            assert!(!is_write || same, "Exactly Once: {known:?} is now {reported:?} at {index}");
            return AttemptOutcome::Done;
        }
        self.learn(operation, reported, index);
        AttemptOutcome::Done
    }

    /// Records the first response to an operation, and what clients know from it.
    fn learn(&mut self, operation: usize, reported: ClientResult, index: u64) {
        let known = &mut self.operations[operation];
        match (known.kind, &reported) {
            (OperationKind::Get { key }, ClientResult::Found(Some(value))) => {
                self.last_seen.insert(key, (*value, index));
            }
            (OperationKind::Set { key, .. }, _) => {
                self.last_seen.insert(key, (operation as u64, index));
            }
            (OperationKind::Command { .. }, ClientResult::Did(result)) => {
                let command = kv::Command::decode(&known.command).expect("a client sent it");
                self.known_leases.extend(
                    lease_check::started_leases(&command, result).into_iter().map(|(lease, _)| lease),
                );
            }
            _ => {}
        }
        self.latest_revision = self.latest_revision.max(index);
        known.reported = Some(reported);
        known.index = index;
        known.answered = Some(self.now);
    }

    /// Checks all responses against the commands that the log executed, and checks that each key behaved like
    /// a register.
    pub(crate) fn check(
        &self,
        executed: &[Executed],
        upgrades: UpgradeIndexes,
        keys: usize,
        times: &EventTimes,
    ) {
        let past = LogReplay::of(executed, upgrades);
        self.check_order(&past);
        self.check_leases(executed, &past, times);
        self.check_observations(&past);
        let (ran, mut deletes) = self.check_executed(executed, &past);
        for operation in &self.operations {
            // Remove the deletions that a client got a response to. The unanswered ones remain.
            if let (OperationKind::Delete { key, .. }, Some(_)) = (operation.kind, &operation.reported) {
                deletes.entry(key_name(key).to_string()).or_default().retain(|at| *at != operation.index);
            }
        }
        for (number, operation) in self.operations.iter().enumerate() {
            check_effect(number as u64, operation, &ran);
            check_command(operation, executed, &past);
            check_values(operation, &ran);
        }
        for key in 0..keys {
            let unacknowledged = deletes.remove(key_name(key).as_str()).unwrap_or_default();
            let mut calls = self.calls(key, &ran, unacknowledged);
            calls.extend(self.calls_of_transactions(key, keys, &past));
            match search(&calls) {
                SearchResult::Found => {}
                SearchResult::None(_) => {
                    panic!("Linearizability: no order explains what was seen of k{key}: {calls:?}")
                }
                SearchResult::Undecided(_) => {
                    panic!("Undecided: too many orders to try for k{key}: {calls:?}")
                }
            }
        }
    }

    /// Returns the log index of each executed write. Checks that none was executed twice.
    fn check_executed(
        &self,
        executed: &[Executed],
        past: &LogReplay,
    ) -> (ExecutedWrites, BTreeMap<String, Vec<u64>>) {
        let mut ran = ExecutedWrites::new();
        let mut deletes: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for (index, changes) in &past.changes {
            let written = changes.iter().filter(|(key, _)| key.starts_with(b"k"));
            for (key, value) in
                written.filter_map(|(key, change)| Some((key, change.after.as_ref()?.value.as_ref()?)))
            {
                let key = String::from_utf8_lossy(key).into_owned();
                let before = ran.insert((number(value), key), *index);
                assert!(before.is_none(), "Exactly Once: write {value:?} ran at {before:?} and {index}");
            }
        }
        for Executed { index, command, .. } in executed {
            if let Some(kv::Command::Delete { key }) = kv::Command::decode(command) {
                deletes.entry(key.to_string()).or_default().push(index.0);
            }
        }
        for (key, ran) in &deletes {
            let is_it =
                |kind| matches!(kind, OperationKind::Delete { key: at, .. } if key_name(at).as_str() == *key);
            let asked = self.operations.iter().filter(|operation| is_it(operation.kind)).count();
            let ran = ran.len();
            assert!(ran <= asked, "Exactly Once: {asked} deletions of {key} were asked for, {ran} ran");
        }
        (ran, deletes)
    }

    /// Handles the response to a listing or a watch. Returns the revision that it shows.
    fn shown(&mut self, operation: usize, kind: OperationKind, result: &Bytes) -> (ClientResult, u64) {
        let query = self.operations[operation].query.clone().expect("a query was sent");
        let result = QueryAnswer::decode(result);
        let OperationKind::Watch { client } = kind else {
            let QueryAnswer::Listed(listed) = result else { panic!("Listing: {query:?} got {result:?}") };
            let look = watch_check::observe(&query, listed);
            let revision = look.as_ref().map_or(0, |look| look.revision.0);
            return (ClientResult::Looked(look), revision);
        };
        let watcher = self.watcher(client);
        match result {
            QueryAnswer::Changes(page) => watcher.sees(&page),
            QueryAnswer::Compacted { oldest } => watcher.on_compacted(oldest),
            QueryAnswer::Listed(listed) => {
                watcher.restart_watch(
                    &watch_check::observe(&query, listed).expect("the current state is there"),
                );
            }
            other => panic!("Watch: {query:?} was answered {other:?}"),
        }
        (ClientResult::Watched, 0)
    }

    /// Checks listings of all revisions, and what watchers saw.
    fn check_observations(&self, past: &LogReplay) {
        let listed = self.operations.iter().filter_map(|operation| match &operation.reported {
            Some(ClientResult::Looked(look)) => look.clone(),
            _ => None,
        });
        let watched = self.watchers.values().flat_map(Watcher::looks);
        watch_check::check_observations(listed.chain(watched).collect(), past);
        self.watchers.values().for_each(|watcher| watcher.check(past));
    }

    /// Checks that no lease expired early, measured from the last acknowledged request that granted or
    /// renewed it.
    fn check_leases(&self, executed: &[Executed], past: &LogReplay, times: &EventTimes) {
        for operation in &self.operations {
            let Some(ClientResult::Did(result)) = &operation.reported else { continue };
            let command = kv::Command::decode(&operation.command).expect("a client sent it");
            for (lease, ttl_ms) in lease_check::started_leases(&command, result) {
                let is_end = |(ended, granted, at): &&(LeaseId, LogIndex, usize)| {
                    *ended == lease && (granted.0..executed[*at].index.0).contains(&operation.index)
                };
                if let Some((.., at)) = past.expired.iter().find(is_end) {
                    times.check(lease, ttl_ms, operation.sent, *at);
                }
            }
        }
    }

    /// Checks that the log respects real-time order: an operation that completed before another one began
    /// comes before it.
    fn check_order(&self, past: &LogReplay) {
        let is_ordered = |operation: &&Operation| {
            let is_write = matches!(
                operation.reported,
                Some(ClientResult::Set | ClientResult::Deleted(_) | ClientResult::Did(_))
            );
            let is_latest = matches!(operation.query, Some(Query::Range { revision: None, .. }));
            let is_look = is_latest && matches!(operation.reported, Some(ClientResult::Looked(_)));
            let is_for_object =
                matches!(operation.kind, OperationKind::ObjectCommand { .. }) && operation.reported.is_some();
            is_write
                || is_for_object
                || is_look
                || matches!(operation.reported, Some(ClientResult::Listed(_)))
        };
        let ordered: Vec<&Operation> = self.operations.iter().filter(is_ordered).collect();
        let mut answered: Vec<(u64, u64)> =
            ordered.iter().filter_map(|operation| Some((operation.answered?, operation.index))).collect();
        answered.sort_unstable();
        let mut answered = answered.into_iter().peekable();
        let mut latest = 0;
        // Operations are in the order of their requests.
        for operation in ordered {
            while let Some((_, index)) = answered.next_if(|(at, _)| *at < operation.asked) {
                latest = latest.max(index);
            }
            let fits = match operation.reported {
                Some(ClientResult::Listed(_) | ClientResult::Looked(_)) => {
                    operation.index >= past.revision_at(latest)
                }
                _ => operation.index > latest,
            };
            assert!(
                fits,
                "Linearizability: {operation:?} comes before {latest}, which was answered before it began"
            );
        }
    }
}

/// Checks that an acknowledged transaction ran at the index in its response, and that one without effect did
/// not.
fn check_command(operation: &Operation, executed: &[Executed], past: &LogReplay) {
    if operation.command.is_empty() {
        return;
    }
    if operation.reported.is_some() {
        let at = executed.binary_search_by_key(&operation.index, |executed| executed.index.0);
        let ran = at.ok().map(|at| &executed[at].command);
        assert_eq!(ran, Some(&operation.command), "Nothing Acknowledged Is Lost: {operation:?}");
    }
    if operation.attempts == operation.without_effect {
        let ran = past.ran.get(&operation.command);
        assert_eq!(ran, None, "Without Effect: {operation:?} was refused, and executed");
    }
}

fn command_result(kind: OperationKind, outcome: &Outcome) -> ClientResult {
    match (&outcome.result, kind) {
        (CommandResult::SessionOpen, OperationKind::Open) => ClientResult::Opened,
        (CommandResult::CommandDiffers, OperationKind::ReusedKey) => ClientResult::Differs,
        (CommandResult::SessionExpired, OperationKind::UnknownSession) => ClientResult::SessionExpired,
        (
            CommandResult::Answer(reply),
            OperationKind::Custom { .. } | OperationKind::ObjectCommand { .. },
        ) => ClientResult::Own(reply.clone()),
        (CommandResult::Answer(reply), _) => match (Answer::decode(reply), kind) {
            (Answer::Set | Answer::Written(_), OperationKind::Set { .. }) => ClientResult::Set,
            (Answer::Deleted(existed), OperationKind::Delete { .. }) => ClientResult::Deleted(existed),
            (Answer::Unreadable, OperationKind::Command { .. }) => {
                panic!("Level: a transaction ran although the level does not allow it")
            }
            (reply, OperationKind::Command { .. }) => ClientResult::Did(reply),
            (reply, _) => panic!("Exactly Once: {kind:?} was answered {reply:?}"),
        },
        (result, _) => panic!("Exactly Once: {kind:?} was answered {result:?}"),
    }
}

fn query_result(kind: OperationKind, result: &Bytes) -> (ClientResult, u64) {
    match (QueryAnswer::decode(result), kind) {
        (QueryAnswer::Item(item), OperationKind::Get { .. } | OperationKind::GetStale { .. }) => {
            let index = item.as_ref().map_or(0, |item| item.revision.0);
            (ClientResult::Found(item.map(|item| number(&item.value))), index)
        }
        (QueryAnswer::Page(ListPage { entries, more: false, revision, .. }), OperationKind::List) => {
            let item = |(key, item): (Key, Option<kv::Item>)| Some((key.to_string(), number(&item?.value)));
            // The other keys are no registers.
            let registers = entries.into_iter().filter(|(key, _)| key.as_str().starts_with('k'));
            (ClientResult::Listed(registers.filter_map(item).collect()), revision.0)
        }
        (result, _) => panic!("A Value From Nowhere: {kind:?} was answered {result:?}"),
    }
}

/// Checks that an acknowledged write was executed at the index in its response, and that a write without
/// effect was not executed.
fn check_effect(number: u64, operation: &Operation, ran: &ExecutedWrites) {
    let ran = |key| ran.get(&(number, key_name(key).to_string())).copied();
    match operation.kind {
        OperationKind::Set { key, .. } => {
            let ran = ran(key);
            if operation.reported.is_some() {
                assert_eq!(ran, Some(operation.index), "Nothing Acknowledged Is Lost: {operation:?}");
            }
            if operation.attempts == operation.without_effect {
                assert_eq!(ran, None, "Without Effect: {operation:?} was refused, and executed");
            }
        }
        OperationKind::ReusedKey | OperationKind::UnknownSession => {
            assert_eq!(ran(0), None, "Exactly Once: {operation:?} has a reused key or no session, and ran");
        }
        _ => {}
    }
}

/// Checks that every value that a client read had been written to that key, at that index.
fn check_values(operation: &Operation, ran: &ExecutedWrites) {
    let is_known = |key: &str, value: &u64, index: Option<u64>| {
        let written = ran.get(&(*value, key.to_owned()));
        let fits = written.is_some_and(|written| index.is_none_or(|index| index == *written));
        assert!(fits, "A Value From Nowhere: {operation:?}");
    };
    match (&operation.reported, operation.kind) {
        (
            Some(ClientResult::Found(Some(value))),
            OperationKind::Get { key } | OperationKind::GetStale { key },
        ) => {
            is_known(key_name(key).as_str(), value, Some(operation.index));
        }
        (Some(ClientResult::Listed(found)), _) => {
            found.iter().for_each(|(key, value)| is_known(key, value, None))
        }
        _ => {}
    }
}

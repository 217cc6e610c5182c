//! The operations of the clients and the answers that they received, with a check whether the answers can be
//! right.
//!
//! An operation is identified by its position in the history. A write uses this position as its value, so no
//! two writes have the same value.

mod objects;

use std::collections::BTreeMap;

use bytes::Bytes;
use raft_core::kv::{self, Answer, Key, Keys, LeaseId, ListPage, Query, QueryAnswer};
use raft_core::replica::{CommandResult, Outcome, Refused, Reply};
use raft_core::types::{LogIndex, Time};

use crate::leases::{self, Times};
use crate::linearizable::{Action, Call, Search, search};
use crate::machine::Executed;
use crate::model::Upgrades;
use crate::past::{self, Past};
use crate::values::{key_name, number};
use crate::watching::{self, Look, Watcher};

/// The kind of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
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
    /// A command for the state machine of a user.
    Own {
        protected: bool,
    },
    /// A command for an object beside the store.
    Tell {
        object: usize,
        protected: bool,
    },
    /// A query of such an object.
    Ask {
        object: usize,
    },
    /// Opens a session.
    Open,
    /// Sets a value under an idempotency key that was used for another command. This must not take effect.
    Misuse,
}

impl Kind {
    /// Whether only servers that understand transactions take the request.
    pub(crate) fn needs_transactions(self) -> bool {
        matches!(self, Kind::Command { .. } | Kind::Range | Kind::Watch { .. })
    }

    /// Whether a client may repeat the operation if its outcome is unknown.
    pub(crate) fn is_repeatable(self) -> bool {
        !matches!(
            self,
            Kind::Set { protected: false, .. }
                | Kind::Delete { protected: false, .. }
                | Kind::Command { protected: false }
                | Kind::Own { protected: false }
                | Kind::Tell { protected: false, .. }
        )
    }
}

/// The answer that a client received.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Told {
    Set,
    Deleted(bool),
    Found(Option<u64>),
    Listed(BTreeMap<String, u64>),
    /// The answer to a transaction or a command for leases.
    Did(Answer),
    /// What a listing showed; `None` if the server did not have the revision.
    Looked(Option<Look>),
    Watched,
    Own(Bytes),
    Opened,
    Differs,
}

#[derive(Debug)]
struct Operation {
    kind: Kind,
    /// The encoded command, of [`Kind::Command`].
    command: Bytes,
    query: Option<Query>,
    /// When the client first sent the request.
    sent: Time,
    asked: u64,
    answered: Option<u64>,
    told: Option<Told>,
    /// The log index at which the operation took effect, or whose state the answer shows.
    index: u64,
    attempts: u32,
    /// The number of attempts that certainly had no effect.
    without_effect: u32,
}

/// The result of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Done,
    NoEffect,
    /// Without effect, because the cluster runs at a lower level.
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
    /// The highest revision in an answer.
    latest_revision: u64,
    watchers: BTreeMap<usize, Watcher>,
    /// Counts requests and answers, to put them in order.
    now: u64,
    /// Whether sessions remember so few answers that a client may miss one.
    pub(crate) may_forget: bool,
}

/// The log index of each executed write. Its value and its key identify the write.
type Ran = BTreeMap<(u64, String), u64>;

impl History {
    pub(crate) fn ask(&mut self, kind: Kind, sent: Time) -> usize {
        self.now += 1;
        self.operations.push(Operation {
            kind,
            command: Bytes::new(),
            query: None,
            sent,
            asked: self.now,
            answered: None,
            told: None,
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

    pub(crate) fn kind(&self, operation: usize) -> Kind {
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

    pub(crate) fn hear(&mut self, operation: usize, reply: &Reply) -> Verdict {
        let kind = self.operations[operation].kind;
        let (told, index) = match reply {
            // This answers a repeated command whose client has already reported that it has the answer.
            Reply::Done(Outcome { result: CommandResult::SequenceReused, .. })
                if self.is_answered(operation) =>
            {
                return Verdict::Done;
            }
            Reply::Done(Outcome { result: CommandResult::SequenceReused, .. }) if self.may_forget => {
                return Verdict::Unknown;
            }
            Reply::Found(answer) if matches!(kind, Kind::Ask { .. }) => (Told::Own(answer.clone()), 0),
            Reply::Done(outcome) => (told_by(kind, outcome), outcome.index.0),
            Reply::Found(answer) if matches!(kind, Kind::Range | Kind::Watch { .. }) => {
                if self.is_answered(operation) {
                    return Verdict::Done;
                }
                self.shown(operation, kind, answer)
            }
            Reply::Found(answer) => found_by(kind, answer),
            Reply::Refused(
                Refused::NoLeader | Refused::Overloaded | Refused::ShuttingDown | Refused::DiskFull,
            ) => {
                self.operations[operation].without_effect += 1;
                return Verdict::NoEffect;
            }
            Reply::Refused(Refused::LevelTooLow(_)) => {
                self.operations[operation].without_effect += 1;
                return Verdict::LevelTooLow;
            }
            Reply::Administered(_) | Reply::Declined(_) => panic!("{operation} is no task"),
            Reply::Refused(Refused::Unknown | Refused::ReadTimeout | Refused::Failed) => {
                return Verdict::Unknown;
            }
        };
        self.now += 1;
        let known = &mut self.operations[operation];
        if known.answered.is_some() {
            // If two servers answer the same read, they may return different values. But a write has one
            // outcome, however often the client sends it.
            let is_write = matches!(
                kind,
                Kind::Set { .. }
                    | Kind::Delete { .. }
                    | Kind::Command { .. }
                    | Kind::Own { .. }
                    | Kind::Tell { .. }
            );
            let same = known.told.as_ref() == Some(&told) && known.index == index;
            assert!(!is_write || same, "Exactly Once: {known:?} is now {told:?} at {index}");
            return Verdict::Done;
        }
        self.learn(operation, told, index);
        Verdict::Done
    }

    /// Records the first answer to an operation, and what clients know from it.
    fn learn(&mut self, operation: usize, told: Told, index: u64) {
        let known = &mut self.operations[operation];
        match (known.kind, &told) {
            (Kind::Get { key }, Told::Found(Some(value))) => {
                self.last_seen.insert(key, (*value, index));
            }
            (Kind::Set { key, .. }, _) => {
                self.last_seen.insert(key, (operation as u64, index));
            }
            (Kind::Command { .. }, Told::Did(answer)) => {
                let command = kv::Command::decode(&known.command).expect("a client sent it");
                self.known_leases.extend(leases::begun(&command, answer).into_iter().map(|(lease, _)| lease));
            }
            _ => {}
        }
        self.latest_revision = self.latest_revision.max(index);
        (known.told, known.index, known.answered) = (Some(told), index, Some(self.now));
    }

    /// Checks all answers against the commands that the log executed, and checks that each key behaved like
    /// a register.
    pub(crate) fn check(&self, executed: &[Executed], upgrades: Upgrades, keys: usize, times: &Times) {
        let past = Past::of(executed, upgrades);
        self.check_order(&past);
        self.check_leases(executed, &past, times);
        self.check_looks(&past);
        let (ran, mut deletes) = self.check_executed(executed, &past);
        for operation in &self.operations {
            // Remove the deletions that a client got an answer to. The unanswered ones remain.
            if let (Kind::Delete { key, .. }, Some(_)) = (operation.kind, &operation.told) {
                deletes.entry(key_name(key).to_string()).or_default().retain(|at| *at != operation.index);
            }
        }
        for (number, operation) in self.operations.iter().enumerate() {
            check_effect(number as u64, operation, &ran);
            check_command(operation, executed, &past);
            check_values(operation, &ran);
        }
        for key in 0..keys {
            let unheard = deletes.remove(key_name(key).as_str()).unwrap_or_default();
            let mut calls = self.calls(key, &ran, unheard);
            calls.extend(self.calls_of_transactions(key, keys, &past));
            match search(&calls) {
                Search::Found => {}
                Search::None(_) => {
                    panic!("Linearizability: no order explains what was seen of k{key}: {calls:?}")
                }
                Search::Undecided(_) => panic!("Undecided: too many orders to try for k{key}: {calls:?}"),
            }
        }
    }

    /// Returns the log index of each executed write. Checks that none was executed twice.
    fn check_executed(&self, executed: &[Executed], past: &Past) -> (Ran, BTreeMap<String, Vec<u64>>) {
        let mut ran = Ran::new();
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
            let is_it = |kind| matches!(kind, Kind::Delete { key: at, .. } if key_name(at).as_str() == *key);
            let asked = self.operations.iter().filter(|operation| is_it(operation.kind)).count();
            let ran = ran.len();
            assert!(ran <= asked, "Exactly Once: {asked} deletions of {key} were asked for, {ran} ran");
        }
        (ran, deletes)
    }

    /// Handles the answer to a listing or a watch. Returns the revision that it shows.
    fn shown(&mut self, operation: usize, kind: Kind, answer: &Bytes) -> (Told, u64) {
        let query = self.operations[operation].query.clone().expect("a query was sent");
        let answer = QueryAnswer::decode(answer);
        let Kind::Watch { client } = kind else {
            let QueryAnswer::Listed(listed) = answer else { panic!("Listing: {query:?} got {answer:?}") };
            let look = watching::look(&query, listed);
            let revision = look.as_ref().map_or(0, |look| look.revision.0);
            return (Told::Looked(look), revision);
        };
        let watcher = self.watcher(client);
        match answer {
            QueryAnswer::Changes(page) => watcher.sees(&page),
            QueryAnswer::Compacted { oldest } => watcher.is_told_of_a_gap(oldest),
            QueryAnswer::Listed(listed) => {
                watcher.begins_anew(&watching::look(&query, listed).expect("the current state is there"));
            }
            other => panic!("Watch: {query:?} was answered {other:?}"),
        }
        (Told::Watched, 0)
    }

    /// Checks listings of all revisions, and what watchers saw.
    fn check_looks(&self, past: &Past) {
        let listed = self.operations.iter().filter_map(|operation| match &operation.told {
            Some(Told::Looked(look)) => look.clone(),
            _ => None,
        });
        let watched = self.watchers.values().flat_map(Watcher::looks);
        watching::check_looks(listed.chain(watched).collect(), past);
        self.watchers.values().for_each(|watcher| watcher.check(past));
    }

    /// Checks that no lease ended before its time, counted from the last answered request that began it.
    fn check_leases(&self, executed: &[Executed], past: &Past, times: &Times) {
        for operation in &self.operations {
            let Some(Told::Did(answer)) = &operation.told else { continue };
            let command = kv::Command::decode(&operation.command).expect("a client sent it");
            for (lease, ttl_ms) in leases::begun(&command, answer) {
                let is_end = |(ended, granted, at): &&(LeaseId, LogIndex, usize)| {
                    *ended == lease && (granted.0..executed[*at].index.0).contains(&operation.index)
                };
                if let Some((.., at)) = past.expired.iter().find(is_end) {
                    times.check(lease, ttl_ms, operation.sent, *at);
                }
            }
        }
    }

    /// Checks that the log has the operations in an order that their clients can have seen: what was answered
    /// before another operation began comes before it.
    fn check_order(&self, past: &Past) {
        let is_ordered = |operation: &&Operation| {
            let is_write = matches!(operation.told, Some(Told::Set | Told::Deleted(_) | Told::Did(_)));
            let is_latest = matches!(operation.query, Some(Query::Range { revision: None, .. }));
            let is_look = is_latest && matches!(operation.told, Some(Told::Looked(_)));
            let is_for_object = matches!(operation.kind, Kind::Tell { .. }) && operation.told.is_some();
            is_write || is_for_object || is_look || matches!(operation.told, Some(Told::Listed(_)))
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
            let fits = match operation.told {
                Some(Told::Listed(_) | Told::Looked(_)) => operation.index >= past.revision_at(latest),
                _ => operation.index > latest,
            };
            assert!(
                fits,
                "Linearizability: {operation:?} comes before {latest}, which was answered before it began"
            );
        }
    }

    /// Converts the effects of transactions on one key to calls of a register.
    fn calls_of_transactions(&self, key: usize, keys: usize, past: &Past) -> Vec<Call> {
        let mut calls = Vec::new();
        for operation in self.operations.iter().filter(|operation| !operation.command.is_empty()) {
            let Some(kv::Command::Transact(transaction)) = kv::Command::decode(&operation.command) else {
                continue;
            };
            let effects = match &operation.told {
                Some(Told::Did(Answer::Transacted(answer))) => past::seen(&transaction, answer, keys),
                Some(_) => continue,
                None => past.unseen(&operation.command, keys),
            };
            for (_, action) in effects.into_iter().filter(|(at, _)| *at == key) {
                let suggested = past.ran.get(&operation.command).copied().unwrap_or(u64::MAX);
                calls.push(Call { action, asked: operation.asked, answered: operation.answered, suggested });
            }
        }
        calls
    }

    /// Converts the operations on one key to calls of a register.
    fn calls(&self, key: usize, ran: &Ran, unheard: Vec<u64>) -> Vec<Call> {
        let mut unheard = unheard.into_iter();
        let mut calls = Vec::new();
        for (number, operation) in self.operations.iter().enumerate() {
            let written = number as u64;
            let action = match (operation.kind, &operation.told) {
                (Kind::Set { key: at, .. }, told) if at == key => {
                    if told.is_none() && !ran.contains_key(&(written, key_name(key).to_string())) {
                        continue;
                    }
                    Action::Write(written)
                }
                (Kind::Delete { key: at, .. }, told) if at == key => match told {
                    Some(Told::Deleted(existed)) => Action::Delete(Some(*existed)),
                    _ if operation.attempts == operation.without_effect => continue,
                    _ => Action::Delete(None),
                },
                (Kind::Get { key: at }, Some(Told::Found(found))) if at == key => Action::Read(*found),
                (Kind::List, Some(Told::Listed(found))) => {
                    Action::Read(found.get(key_name(key).as_str()).copied())
                }
                _ => continue,
            };
            let suggested = match action {
                Action::Delete(None) => unheard.next().unwrap_or_default(),
                _ => ran.get(&(written, key_name(key).to_string())).copied().unwrap_or(operation.index),
            };
            let suggested = if suggested == 0 { u64::MAX } else { suggested };
            calls.push(Call { action, asked: operation.asked, answered: operation.answered, suggested });
        }
        calls
    }
}

/// Checks that an acknowledged transaction ran at the index in its answer, and that one without effect did
/// not.
fn check_command(operation: &Operation, executed: &[Executed], past: &Past) {
    if operation.command.is_empty() {
        return;
    }
    if operation.told.is_some() {
        let at = executed.binary_search_by_key(&operation.index, |executed| executed.index.0);
        let ran = at.ok().map(|at| &executed[at].command);
        assert_eq!(ran, Some(&operation.command), "Nothing Acknowledged Is Lost: {operation:?}");
    }
    if operation.attempts == operation.without_effect {
        let ran = past.ran.get(&operation.command);
        assert_eq!(ran, None, "Without Effect: {operation:?} was refused, and executed");
    }
}

fn told_by(kind: Kind, outcome: &Outcome) -> Told {
    match (&outcome.result, kind) {
        (CommandResult::SessionOpen, Kind::Open) => Told::Opened,
        (CommandResult::CommandDiffers, Kind::Misuse) => Told::Differs,
        (CommandResult::Answer(answer), Kind::Own { .. } | Kind::Tell { .. }) => Told::Own(answer.clone()),
        (CommandResult::Answer(answer), _) => match (Answer::decode(answer), kind) {
            (Answer::Set | Answer::Written(_), Kind::Set { .. }) => Told::Set,
            (Answer::Deleted(existed), Kind::Delete { .. }) => Told::Deleted(existed),
            (Answer::Unreadable, Kind::Command { .. }) => {
                panic!("Level: a transaction ran although the level does not allow it")
            }
            (answer, Kind::Command { .. }) => Told::Did(answer),
            (answer, _) => panic!("Exactly Once: {kind:?} was answered {answer:?}"),
        },
        (result, _) => panic!("Exactly Once: {kind:?} was answered {result:?}"),
    }
}

fn found_by(kind: Kind, answer: &Bytes) -> (Told, u64) {
    match (QueryAnswer::decode(answer), kind) {
        (QueryAnswer::Item(item), Kind::Get { .. } | Kind::GetStale { .. }) => {
            let index = item.as_ref().map_or(0, |item| item.revision.0);
            (Told::Found(item.map(|item| number(&item.value))), index)
        }
        (QueryAnswer::Page(ListPage { entries, more: false, revision, .. }), Kind::List) => {
            let item = |(key, item): (Key, Option<kv::Item>)| Some((key.to_string(), number(&item?.value)));
            // The other keys are no registers.
            let registers = entries.into_iter().filter(|(key, _)| key.as_str().starts_with('k'));
            (Told::Listed(registers.filter_map(item).collect()), revision.0)
        }
        (answer, _) => panic!("A Value From Nowhere: {kind:?} was answered {answer:?}"),
    }
}

/// Checks that an acknowledged write was executed at the index in its answer, and that a write without
/// effect was not executed.
fn check_effect(number: u64, operation: &Operation, ran: &Ran) {
    let ran = |key| ran.get(&(number, key_name(key).to_string())).copied();
    match operation.kind {
        Kind::Set { key, .. } => {
            let ran = ran(key);
            if operation.told.is_some() {
                assert_eq!(ran, Some(operation.index), "Nothing Acknowledged Is Lost: {operation:?}");
            }
            if operation.attempts == operation.without_effect {
                assert_eq!(ran, None, "Without Effect: {operation:?} was refused, and executed");
            }
        }
        Kind::Misuse => {
            assert_eq!(ran(0), None, "Exactly Once: {operation:?} used a key that was used before");
        }
        _ => {}
    }
}

/// Checks that every value that a client read had been written to that key, at that index.
fn check_values(operation: &Operation, ran: &Ran) {
    let is_known = |key: &str, value: &u64, index: Option<u64>| {
        let written = ran.get(&(*value, key.to_owned()));
        let fits = written.is_some_and(|written| index.is_none_or(|index| index == *written));
        assert!(fits, "A Value From Nowhere: {operation:?}");
    };
    match (&operation.told, operation.kind) {
        (Some(Told::Found(Some(value))), Kind::Get { key } | Kind::GetStale { key }) => {
            is_known(key_name(key).as_str(), value, Some(operation.index));
        }
        (Some(Told::Listed(found)), _) => found.iter().for_each(|(key, value)| is_known(key, value, None)),
        _ => {}
    }
}

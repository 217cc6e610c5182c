//! State machines that are an ordinary Rust type: serde encodes their commands, answers and snapshots.

mod cbor;
mod json;
mod local_reads;
#[cfg(test)]
mod tests;

use std::any::TypeId;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use raft_common::api::encoding_check::{EncodingCheck, Format};
use raft_common::api::floats::read_exactly;
use raft_core::state_machine::{Committed, RestoreError, StateMachine};
use raft_core::types::Level;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::error_slot::ErrorSlot;
use super::hosted::next_piece;
use super::pending_queries::failed;
use json::encode_sorted;
use local_reads::LocalReads;

pub(crate) use json::{decode, encode};

/// Begins a snapshot that was taken at [`Level::EXACT_FLOATS`] or later. No CBOR begins with this byte.
const EXACT_MARKER: u8 = 0x1c;

/// A replicated type. Each node has a copy, and every copy applies the same commands in the same order.
///
/// Commands must be deterministic. So `apply` must not read a clock, generate random numbers, or depend on
/// the order of a `HashSet`. Put such values into the command instead.
///
/// Commands, answers, queries and replies travel as JSON, so every HTTP client can use them. Nodes refuse
/// those that serde cannot read. Snapshots are CBOR. These encodings have limits:
///
/// | value | in a command or question | in an answer or reply | in the state |
/// | --- | --- | --- | --- |
/// | `Some(None)`, `Some(())`, `Some(Value::Null)` | refused | becomes `None` | snapshots are refused |
/// | an infinite float, NaN | refused | becomes `None`, or an error | kept |
/// | a map with tuples or structs as keys | refused | an error | kept |
/// | the order of a map, such as an `IndexMap` | kept | answers are sorted | snapshots are sorted |
///
/// A command whose answer gives an error is applied all the same. While snapshots are refused, the log grows,
/// and the node names the field. An answer must not contain a `HashSet`, because nodes compare their answers.
///
/// While the cluster is held at a version from before release 0.3.0, a float in a command may change in its
/// last digit, and a `HashMap` in an answer stops the nodes.
///
/// Later code must read all earlier commands and snapshots: the log and the other nodes have them. So give
/// new fields `#[serde(default)]`, and renamed ones an `alias`. A node that finds a command in its log that
/// it cannot read halts the object, and loses nothing.
///
/// Restoring a snapshot replaces the whole value, which resets each field with `#[serde(skip)]`. So keep
/// channels and other handles outside, and use [`Replicated::changes`](crate::Replicated::changes).
///
/// To take a snapshot, the node encodes the state and decodes a copy, so it needs memory for both. The
/// object's commands and queries wait meanwhile, and the rest of the node continues.
///
/// ```
/// use raft_node::machine::App;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Default, Serialize, Deserialize)]
/// struct Counter {
///     value: i64,
/// }
///
/// impl App for Counter {
///     const NAME: &'static str = "counter";
///     type Command = i64;
///     type Answer = i64;
///     type Question = ();
///     type Reply = i64;
///
///     fn apply(&mut self, add: i64) -> i64 {
///         self.value += add;
///         self.value
///     }
///
///     fn query(&self, (): ()) -> i64 {
///         self.value
///     }
/// }
/// ```
pub trait App: Serialize + DeserializeOwned + Send + 'static {
    /// The name, which all nodes of a cluster share: up to 64 letters, digits, `.`, `_` and `-`.
    const NAME: &'static str;
    /// The highest version that this type supports.
    const VERSION: u32 = 1;
    /// What clients propose.
    type Command: Serialize + DeserializeOwned;
    /// What `apply` returns to them. Errors that clients should see are part of it, for example a `Result`.
    type Answer: Serialize + DeserializeOwned;
    /// The type of queries.
    type Question: Serialize + DeserializeOwned;
    /// What `query` returns to them.
    type Reply: Serialize + DeserializeOwned;

    /// Applies a command.
    fn apply(&mut self, command: Self::Command) -> Self::Answer;

    /// Applies commands that were committed together, in order, and returns one answer for each. Implement it
    /// if a batch is cheaper than its commands one by one, for example with one lock or one rebuilt index.
    ///
    /// Batch boundaries differ between nodes. So the state and the results must be the same as with
    /// [`App::apply`].
    fn apply_batch(&mut self, commands: Vec<Self::Command>) -> impl IntoIterator<Item = Self::Answer> {
        commands.into_iter().map(|command| self.apply(command))
    }

    /// Runs a read-only query. If this panics, only the query fails.
    fn query(&self, query: Self::Question) -> Self::Reply;

    /// The cluster runs this version from the next command on. It begins with version 1, without this call.
    /// If `apply` depends on the version, keep it in a field. The call comes again after a restored snapshot:
    /// the state is then that of the version already, so do not convert it twice.
    fn version_raised(&mut self, version: u32) {
        let _ = version;
    }

    /// Returns the version that introduced this command. While the cluster runs an earlier one, all nodes
    /// refuse the command, because those with the earlier code cannot read it.
    fn since(command: &Self::Command) -> u32 {
        let _ = command;
        1
    }

    /// Returns what a node runs, for tests with `raft_sim::custom_machine`.
    fn into_state_machine(self) -> Box<dyn StateMachine>
    where
        Self: Sized,
    {
        Box::new(AppMachine { tested: Some(1), ..AppMachine::new(self, ErrorSlot::panicking()) })
    }
}

/// What the threads of a node know about an [`App`].
#[derive(Clone)]
pub(crate) struct AppInfo {
    /// [`since`] for this type.
    pub(crate) since: fn(&Bytes) -> Result<u32, String>,
    kind: TypeId,
    pub(crate) local_reads: Arc<LocalReads>,
    /// Reports each change of the state. It closes when the state is dropped.
    pub(crate) changes: watch::Receiver<()>,
}

impl AppInfo {
    pub(crate) fn is<A: App>(&self) -> bool {
        self.kind == TypeId::of::<A>()
    }
}

/// Returns the version that introduced a command, or why it cannot be read. Nodes call this before a command
/// enters the log: there, it would have to mean the same to all of them.
fn since<A: App>(command: &Bytes) -> Result<u32, String> {
    let read = || serde_json::from_slice(command).map(|command| A::since(&command));
    match catch_unwind(AssertUnwindSafe(read)) {
        Ok(read) => read.map_err(|error| format!("the command cannot be read: {error}")),
        Err(_) => Err("the command cannot be read: the state machine panicked".to_owned()),
    }
}

/// Runs an [`App`] as a [`StateMachine`].
pub(super) struct AppMachine<A> {
    app: A,
    errors: ErrorSlot,
    local_reads: Arc<LocalReads>,
    changes: watch::Sender<()>,
    /// The version that the cluster runs, in tests without nodes. Nothing has checked the commands there.
    tested: Option<u32>,
    /// Whether commands have exact floats, and answers have sorted keys. Stored logs of lower levels have
    /// neither, so this begins at a level. The node does not repeat the level after a snapshot, which
    /// therefore contains this.
    is_exact: bool,
    /// The rest of the snapshot that is being taken.
    frozen: Option<Bytes>,
    /// Why the frozen state cannot become a snapshot.
    problem: Option<String>,
    /// The pieces of the snapshot that is being restored.
    restoring: Vec<u8>,
}

impl<A: App> AppMachine<A> {
    pub(super) fn new(app: A, errors: ErrorSlot) -> AppMachine<A> {
        AppMachine {
            app,
            errors,
            local_reads: Arc::new(LocalReads::new()),
            changes: watch::Sender::new(()),
            tested: None,
            is_exact: false,
            frozen: None,
            problem: None,
            restoring: Vec::new(),
        }
    }

    pub(super) fn info(&self) -> AppInfo {
        let local_reads = Arc::clone(&self.local_reads);
        let changes = self.changes.subscribe();
        AppInfo { since: since::<A>, kind: TypeId::of::<A>(), local_reads, changes }
    }

    /// Whether a node would have refused the command, in tests without nodes.
    fn is_refused(&self, command: &Bytes) -> bool {
        self.tested.is_some_and(|version| since::<A>(command).map_or(true, |since| since > version))
    }

    fn read_command(&self, Committed { index, command }: &Committed<'_>) -> Result<A::Command, String> {
        let read = if self.is_exact { read_exactly(command) } else { serde_json::from_slice(command) };
        // Nodes refuse commands that they cannot read, so other code has proposed this one.
        read.map_err(|error| {
            format!(
                "command {index} of the log cannot be read by this code of the state machine {}: {error}. It \
                 is not lost. Correct the code so that it reads earlier commands too, for example with \
                 #[serde(default)] for a new field, or install the code of the other members. Then restart \
                 the node",
                A::NAME
            )
        })
    }

    /// Applies the commands that are not refused, and returns as many encoded answers.
    fn apply_all(&mut self, batch: &[Committed<'_>]) -> Result<Vec<serde_json::Result<Vec<u8>>>, String> {
        let accepted = batch.iter().filter(|committed| !self.is_refused(committed.command));
        let commands =
            accepted.map(|committed| self.read_command(committed)).collect::<Result<Vec<_>, _>>()?;
        let count = commands.len();
        if count == 0 {
            return Ok(Vec::new());
        }
        let is_exact = self.is_exact;
        let encode = |result| if is_exact { encode_sorted(&result) } else { serde_json::to_vec(&result) };
        let results: Vec<_> = self.app.apply_batch(commands).into_iter().map(encode).collect();
        if results.len() != count {
            return Err(format!(
                "apply_batch of the state machine {} gave {} answers to {count} commands: it has to give one \
                 to each",
                A::NAME,
                results.len()
            ));
        }
        self.changes.send_replace(());
        Ok(results)
    }
}

fn read<A: DeserializeOwned>(snapshot: &[u8]) -> Result<A, String> {
    ciborium::from_reader(snapshot).map_err(|error| match error {
        ciborium::de::Error::Semantic(_, reason) => reason,
        ciborium::de::Error::RecursionLimitExceeded => "it is nested too deeply".to_owned(),
        error => error.to_string(),
    })
}

/// Takes a snapshot that begins with `marker`, and verifies that it round-trips. Serde can write values that
/// it cannot read, or reads differently. Once the log is compacted, no node could start from such a snapshot.
fn exact_snapshot<A: Serialize + DeserializeOwned>(marker: &[u8], app: &A) -> Result<Bytes, String> {
    let unreadable = |reason| {
        format!(
            "{reason}. Correct its type, for example with #[serde(default)] for a field that is not always \
             written"
        )
    };
    let taken = cbor::encode(marker, app).map_err(|error| unreadable(error.to_string()))?;
    let copy = read::<A>(&taken[marker.len()..]).map_err(unreadable)?;
    EncodingCheck::of(app, Format::Cbor).check(|| Some(copy))?;
    Ok(taken.into())
}

impl<A: App> StateMachine for AppMachine<A> {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        let results = self.apply_all(batch);
        let mut results = self.errors.check(results).unwrap_or_default().into_iter();
        let result = |Committed { index, command }: &Committed<'_>| {
            let result = if self.is_refused(command) { None } else { results.next() };
            if let Some(Err(error)) = &result {
                tracing::error!(%index, %error, "the result of a command cannot be encoded as JSON");
            }
            // JSON is never empty, so no bytes mean no answer.
            result.and_then(Result::ok).map(Bytes::from).unwrap_or_default()
        };
        batch.iter().map(result).collect()
    }

    fn query(&self, query: &Bytes) -> Bytes {
        if self.local_reads.run(query, &self.app) {
            return Bytes::new();
        }
        let request = match read_exactly(query) {
            Ok(request) => request,
            Err(error) => return failed(&format!("the query cannot be read: {error}")),
        };
        let reply = serde_json::to_vec(&self.app.query(request));
        let reply = reply.map_err(|error| format!("the reply cannot be encoded as JSON: {error}"));
        self.errors.check(reply).unwrap_or_default().into()
    }

    fn level_raised(&mut self, level: Level) {
        self.is_exact = level >= Level::EXACT_FLOATS;
    }

    fn version_raised(&mut self, version: u32) {
        self.tested = self.tested.map(|_| version);
        self.app.version_raised(version);
        self.changes.send_replace(());
    }

    fn takes_snapshots(&self) -> bool {
        true
    }

    fn freeze(&mut self) {
        let taken = exact_snapshot(if self.is_exact { &[EXACT_MARKER] } else { &[] }, &self.app);
        self.problem = taken.as_ref().err().map(|reason| {
            format!(
                "serde cannot write the state of {} and read it again: {reason}, and restart the nodes with it",
                A::NAME
            )
        });
        self.frozen = taken.ok();
    }

    fn next_piece(&mut self) -> Option<Bytes> {
        next_piece(&mut self.frozen)
    }

    fn snapshot_problem(&self) -> Option<String> {
        self.problem.clone()
    }

    fn thaw(&mut self) {
        self.frozen = None;
        self.problem = None;
    }

    fn restore_piece(&mut self, piece: &Bytes) -> Result<(), RestoreError> {
        self.restoring.extend_from_slice(piece);
        Ok(())
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        let snapshot = std::mem::take(&mut self.restoring);
        self.frozen = None;
        let after_mark = snapshot.strip_prefix(&[EXACT_MARKER]);
        self.app = read(after_mark.unwrap_or(&snapshot)).map_err(RestoreError::new)?;
        self.is_exact = after_mark.is_some();
        self.changes.send_replace(());
        Ok(())
    }

    fn abandon_restore(&mut self) {
        self.restoring = Vec::new();
    }
}

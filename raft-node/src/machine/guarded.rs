//! Wraps a user's state machine to track the active call and catch panics.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use bytes::Bytes;
use raft_core::state_machine::{Committed, PiecesWanted, RestoreError, StateMachine};
use raft_core::types::{Level, LogIndex, Time};

use super::pending_queries::failed;
use super::running_objects::RunningObject;
use super::watchdog::{CallKind, Watchdog};
use crate::system::threads::panic_text;

/// The released log target, which users' filters name.
const LOG_TARGET: &str = "raft_node::machine::envelope";

/// Why a node stops permanently. It is raised as a panic, but does not indicate a bug in the node.
pub(crate) struct FatalError(pub(crate) String);

/// Stops the node for this reason.
pub(super) fn stop(reason: String) -> ! {
    // Unlike a panic, this prints nothing.
    resume_unwind(Box::new(FatalError(reason)))
}

/// A user's state machine that is monitored by the watchdog.
pub(super) struct GuardedMachine {
    machine: Box<dyn StateMachine>,
    running: Arc<RunningObject>,
    _watchdog: Arc<Watchdog>,
}

impl GuardedMachine {
    pub(super) fn new(
        machine: Box<dyn StateMachine>,
        running: Arc<RunningObject>,
        watchdog: Arc<Watchdog>,
    ) -> GuardedMachine {
        GuardedMachine { machine, running, _watchdog: watchdog }
    }

    /// Stops the node after a panic in the user's code, during these commands.
    fn stop_after_panic(&self, first: LogIndex, last: LogIndex, panic: Box<dyn Any + Send>) -> ! {
        if panic.is::<FatalError>() {
            resume_unwind(panic);
        }
        let text = panic_text(&*panic);
        stop(format!(
            "the state machine {} panicked during the commands {first} to {last} of the log: {text}. The \
             same command would stop every node, and stop it again after each restart: correct the state \
             machine, and restart every node with it",
            self.running.name()
        ))
    }
}

impl StateMachine for GuardedMachine {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        let (Some(first), Some(last)) = (batch.first(), batch.last()) else { return Vec::new() };
        let work = CallKind::Commands { first: first.index, last: last.index, count: batch.len() };
        let active_call = self.running.calls.begin(work);
        let applied = catch_unwind(AssertUnwindSafe(|| self.machine.apply(batch)));
        drop(active_call);
        match applied {
            Ok(answers) if answers.len() == batch.len() => answers,
            Ok(answers) => stop(format!(
                "the state machine {} gave {} answers to {} commands: it has to give one to each",
                self.running.name(),
                answers.len(),
                batch.len()
            )),
            Err(panic) => self.stop_after_panic(first.index, last.index, panic),
        }
    }

    /// A panic fails only this query: the client could ask the same of every node.
    fn query(&self, query: &Bytes) -> Bytes {
        let _active_call = self.running.calls.begin(CallKind::Question);
        let answer = catch_unwind(AssertUnwindSafe(|| self.machine.query(query)));
        answer.unwrap_or_else(|panic| {
            let name = self.running.name();
            let reason = panic_text(&*panic);
            tracing::warn!(target: LOG_TARGET, reason, "the state machine {name} could not answer a query");
            failed(&format!("the state machine {name} could not answer: {reason}"))
        })
    }

    fn level_raised(&mut self, level: Level) {
        self.machine.level_raised(level);
    }

    fn version_raised(&mut self, version: u32) {
        let _active_call = self.running.calls.begin(CallKind::Version(version));
        self.machine.version_raised(version);
    }

    fn time_is(&mut self, now: Time) {
        self.machine.time_is(now);
    }

    fn restart_timers(&mut self) {
        self.machine.restart_timers();
    }

    fn next_due(&self) -> Option<Time> {
        self.machine.next_due()
    }

    fn due(&mut self) -> Option<Bytes> {
        self.machine.due()
    }

    fn timers(&self) -> Bytes {
        self.machine.timers()
    }

    fn resume_timers(&mut self, timers: &Bytes) {
        self.machine.resume_timers(timers);
    }

    fn digest(&self) -> u64 {
        self.machine.digest()
    }

    fn takes_snapshots(&self) -> bool {
        self.machine.takes_snapshots()
    }

    fn freeze(&mut self) {
        let _active_call = self.running.calls.begin(CallKind::Snapshot);
        self.machine.freeze();
    }

    fn next_piece(&mut self) -> Option<Bytes> {
        let _active_call = self.running.calls.begin(CallKind::Snapshot);
        self.machine.next_piece()
    }

    fn is_busy(&self) -> bool {
        self.machine.is_busy()
    }

    fn snapshot_problem(&self) -> Option<String> {
        self.machine.snapshot_problem()
    }

    fn thaw(&mut self) {
        self.machine.thaw();
    }

    fn restore_piece(&mut self, piece: &Bytes) -> Result<(), RestoreError> {
        self.machine.restore_piece(piece)
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        let _active_call = self.running.calls.begin(CallKind::Restore);
        self.machine.restored()
    }

    fn abandon_restore(&mut self) {
        self.machine.abandon_restore();
    }

    fn pieces_wanted(&self) -> PiecesWanted {
        self.machine.pieces_wanted()
    }

    fn is_on_disk(&self) -> bool {
        self.machine.is_on_disk()
    }
}

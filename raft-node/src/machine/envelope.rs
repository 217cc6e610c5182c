//! Adds to a user's state machine what the cluster has to agree on besides: its name and its version.
//!
//! Commands in the log begin with a byte that no command of the key-value store has, so a log shows what it
//! belongs to. A second byte tells the user's commands from the one that switches the version. The first
//! piece of a snapshot has the version and the name.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use raft_core::describe;
use raft_core::state_machine::{Committed, PiecesWanted, RestoreError, StateMachine};
use raft_core::types::{Level, LogIndex, Time};

use super::calls::{Lookout, Work};
use super::questions::failed;
use super::running::Running;
use crate::system::threads::panic_text;

/// The first byte of each command, and of a snapshot's first piece.
const OWN: u8 = 0xff;
/// The second byte of a user's command.
const USER: u8 = 0;
/// The second byte of a command that switches the version. The version and the name follow.
const VERSION: u8 = 1;

/// Why a node stops for good. This is thrown as a panic, and does not mean a defect of the node.
pub(crate) struct Stop(pub(crate) String);

/// Stops the node for this reason.
pub(super) fn stop(reason: String) -> ! {
    // Unlike a panic, this prints nothing.
    resume_unwind(Box::new(Stop(reason)))
}

/// Encodes a user's command for the log.
pub(crate) fn user_command(command: &Bytes) -> Bytes {
    let mut encoded = BytesMut::with_capacity(command.len() + 2);
    encoded.put_slice(&[OWN, USER]);
    encoded.extend_from_slice(command);
    encoded.freeze()
}

/// Encodes the command that switches the version.
pub(crate) fn version_command(name: &str, version: u32) -> Bytes {
    let mut encoded = BytesMut::with_capacity(name.len() + 6);
    encoded.put_slice(&[OWN, VERSION]);
    encoded.put_u32_le(version);
    encoded.extend_from_slice(name.as_bytes());
    encoded.freeze()
}

/// Whether a command in the log belongs to a state machine of the user's own.
pub(crate) fn is_own_command(command: &[u8]) -> bool {
    command.first() == Some(&OWN)
}

/// Describes a command in the log. Returns `None` if it belongs to the key-value store.
pub(crate) fn describe_own_command(command: &Bytes) -> Option<String> {
    match command.get(..2)? {
        [OWN, USER] => Some(format!("command {}", describe::data(&command.slice(2..)))),
        [OWN, VERSION] => {
            let (version, name) = version_and_name(&command[2..])?;
            Some(format!("switches {name} to version {version}"))
        }
        _ => None,
    }
}

/// Splits a version from the name after it.
fn version_and_name(bytes: &[u8]) -> Option<(u32, &str)> {
    let (version, name) = bytes.split_first_chunk()?;
    Some((u32::from_le_bytes(*version), std::str::from_utf8(name).ok()?))
}

/// A user's state machine with its name and version.
pub(super) struct Envelope {
    machine: Box<dyn StateMachine>,
    running: Arc<Running>,
    _lookout: Lookout,
    /// The first piece of the snapshot that is being taken, until it is asked for.
    head: Option<Bytes>,
    /// The version in the snapshot that is being restored, once its first piece has come.
    restoring: Option<u32>,
}

impl Envelope {
    pub(super) fn new(machine: Box<dyn StateMachine>, running: Arc<Running>, lookout: Lookout) -> Envelope {
        Envelope { machine, running, _lookout: lookout, head: None, restoring: None }
    }

    /// Applies the user's commands that were collected, and adds their answers.
    fn run(&mut self, commands: &mut Vec<(LogIndex, Bytes)>, answers: &mut Vec<Bytes>) {
        let (Some((first, _)), Some((last, _))) = (commands.first(), commands.last()) else { return };
        let first = *first;
        let last = *last;
        let batch: Vec<Committed<'_>> =
            commands.iter().map(|(index, command)| Committed { index: *index, command }).collect();
        let under_way = self.running.calls.begin(Work::Commands(first, last));
        let applied = catch_unwind(AssertUnwindSafe(|| self.machine.apply(&batch)));
        drop(under_way);
        match applied {
            Ok(given) if given.len() == batch.len() => answers.extend(given),
            Ok(given) => stop(format!(
                "the state machine {} gave {} answers to {} commands: it has to give one to each",
                self.running.name,
                given.len(),
                batch.len()
            )),
            Err(panic) => self.broke(first, last, panic),
        }
        commands.clear();
    }

    /// Stops the node after a panic in the user's code, during these commands.
    fn broke(&self, first: LogIndex, last: LogIndex, panic: Box<dyn Any + Send>) -> ! {
        if panic.is::<Stop>() {
            resume_unwind(panic);
        }
        let text = panic_text(&*panic);
        stop(format!(
            "the state machine {} panicked during the commands {first} to {last} of the log: {text}. The \
             same command would stop every node, and stop it again after each restart: correct the state \
             machine, and restart every node with it",
            self.running.name
        ))
    }

    /// Tells the user's code which version to run. It begins with the first.
    fn tell_version(&mut self) {
        let version = self.running.current();
        if version > 1 {
            let _under_way = self.running.calls.begin(Work::Version(version));
            self.machine.version_raised(version);
        }
    }

    fn switch(&mut self, version: u32, name: &str) {
        let Running { name: ours, latest, .. } = &*self.running;
        if name != ours {
            stop(format!(
                "the log belongs to the state machine {name}, and this node runs {ours}: start it with the \
                 other state machine, or with an empty data directory"
            ));
        }
        if version > *latest {
            stop(format!(
                "the cluster runs version {version} of the state machine {name}, and this node supports \
                 versions up to {latest}: install the code of the other members"
            ));
        }
        if version > self.running.current() {
            self.running.switch(version);
            self.tell_version();
        }
    }
}

impl StateMachine for Envelope {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        let mut answers = Vec::with_capacity(batch.len());
        let mut commands = Vec::with_capacity(batch.len());
        for Committed { index, command } in batch {
            match command.get(..2) {
                Some([OWN, USER]) => commands.push((*index, command.slice(2..))),
                Some([OWN, VERSION]) => {
                    self.run(&mut commands, &mut answers);
                    if let Some((version, name)) = version_and_name(&command[2..]) {
                        self.switch(version, name);
                    }
                    answers.push(Bytes::new());
                }
                _ => stop(format!(
                    "the log belongs to the key-value store, and this node runs the state machine {}: start \
                     it with an empty data directory",
                    self.running.name
                )),
            }
        }
        self.run(&mut commands, &mut answers);
        answers
    }

    /// A panic fails only this query: the client could ask the same of every node.
    fn query(&self, query: &Bytes) -> Bytes {
        let _under_way = self.running.calls.begin(Work::Question);
        let answer = catch_unwind(AssertUnwindSafe(|| self.machine.query(query)));
        answer.unwrap_or_else(|panic| {
            let name = &self.running.name;
            let reason = panic_text(&*panic);
            tracing::warn!(reason, "the state machine {name} could not answer a query");
            failed(&format!("the state machine {name} could not answer: {reason}"))
        })
    }

    fn level_raised(&mut self, level: Level) {
        self.machine.level_raised(level);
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
        self.machine.due().map(|command| user_command(&command))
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
        let under_way = self.running.calls.begin(Work::Snapshot);
        self.machine.freeze();
        drop(under_way);
        let mut head = BytesMut::with_capacity(self.running.name.len() + 5);
        head.put_u8(OWN);
        head.put_u32_le(self.running.current());
        head.extend_from_slice(self.running.name.as_bytes());
        self.head = Some(head.freeze());
    }

    fn next_piece(&mut self) -> Option<Bytes> {
        let _under_way = self.running.calls.begin(Work::Snapshot);
        self.head.take().or_else(|| self.machine.next_piece())
    }

    fn is_busy(&self) -> bool {
        self.machine.is_busy()
    }

    fn snapshot_problem(&self) -> Option<String> {
        self.machine.snapshot_problem()
    }

    fn thaw(&mut self) {
        self.head = None;
        self.machine.thaw();
    }

    fn restore_piece(&mut self, piece: &Bytes) -> Result<(), RestoreError> {
        if self.restoring.is_some() {
            return self.machine.restore_piece(piece);
        }
        let Running { name: ours, latest, .. } = &*self.running;
        let head = piece.strip_prefix(&[OWN]).and_then(version_and_name);
        let Some((version, name)) = head else {
            return Err(RestoreError::new(format!(
                "it is a snapshot of the key-value store, and this node runs the state machine {ours}"
            )));
        };
        if name != ours {
            let why = format!("it is a snapshot of the state machine {name}, and this node runs {ours}");
            return Err(RestoreError::new(why));
        }
        if version > *latest {
            return Err(RestoreError::new(format!(
                "it was taken at version {version} of the state machine {name}, and this node supports \
                 versions up to {latest}: install the code of the other members"
            )));
        }
        self.restoring = Some(version);
        Ok(())
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        let version = self.restoring.take().ok_or_else(|| RestoreError::new("the snapshot is empty"))?;
        self.head = None;
        let under_way = self.running.calls.begin(Work::Restore);
        self.machine.restored()?;
        drop(under_way);
        self.running.switch(version);
        self.tell_version();
        Ok(())
    }

    fn abandon_restore(&mut self) {
        self.restoring = None;
        self.machine.abandon_restore();
    }

    fn pieces_wanted(&self) -> PiecesWanted {
        self.machine.pieces_wanted()
    }

    fn is_on_disk(&self) -> bool {
        self.machine.is_on_disk()
    }
}

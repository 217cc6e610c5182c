//! Replays a recording and checks that the replica behaves identically.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;

use serde::de::DeserializeOwned;

use super::frame::{self, FrameKind, ParsedFrame};
use super::{FORMAT_VERSION, Header, ReplicaPosition, TurnItem};
use crate::describe;
use crate::message::{AppendResult, DurableMessage, Message};
use crate::replica::{Action, Checkpoint, CheckpointBase, Event, Replica, ResumeError, Role};
use crate::state_machine::StateMachine;
use crate::types::{LogIndex, StateHash, Term, Time};

/// The result of a replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// Which server made the recording, and when.
    pub header: Header,
    /// The number of events that the replica handled.
    pub events: u64,
    /// The number of turns. Each gave as many actions as in the recording.
    pub turns: u64,
    /// How often the replica matched the recording: in its position after a turn, or in its whole state at
    /// the checkpoint of a later file.
    pub compared: u64,
    /// The time of the first checkpoint.
    pub from: Time,
    /// The time of the last event.
    pub to: Time,
    /// The replica's term at the end.
    pub term: Term,
    /// The replica's role at the end.
    pub role: Role,
    /// The replica's commit index at the end.
    pub commit_index: LogIndex,
    /// The last log index that the replica has applied.
    pub last_applied: LogIndex,
    /// The state hash at `last_applied`.
    pub applied_hash: StateHash,
    /// The length of an incomplete frame at the end: the process died while it wrote.
    pub torn_bytes: u64,
    /// How many files were skipped at the start, because a snapshot has since replaced the part of the log
    /// that they need.
    pub passed_over: usize,
}

/// A step of the replay. `Display` describes it like [`describe`].
#[derive(Clone, Copy, Debug)]
pub enum ReplayStep<'a> {
    /// In the next turn the replica panicked when it was recorded. It will panic again.
    BreaksOff,
    /// The replica handles an event.
    Event(&'a Event),
    /// The replica requests an action.
    Action(&'a Action),
    /// The replica's position has changed.
    Stands(&'a ReplicaPosition),
}

impl fmt::Display for ReplayStep<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReplayStep::BreaksOff => f.write_str("the replica crashed in the events that follow"),
            ReplayStep::Event(event) => f.write_str(&describe::event(event)),
            ReplayStep::Action(action) => write!(f, "  {}", describe::action(action)),
            ReplayStep::Stands(mark) => write!(f, "  the node {mark}"),
        }
    }
}

/// Observes a replay, and may inspect the replica.
pub trait Observer {
    /// Receives each step.
    fn tell(&mut self, _now: Time, _step: ReplayStep<'_>) {}

    /// Inspects the replica before it handles an event.
    fn before_step(&mut self, _now: Time, _replica: &Replica, _event: &Event) {}

    /// Inspects the replica after it has returned the actions of a turn.
    fn after_drain(&mut self, _now: Time, _replica: &Replica, _actions: &[Action]) {}
}

/// Passes the steps to a function.
struct CallbackObserver<'a>(&'a mut dyn FnMut(Time, ReplayStep<'_>));

impl Observer for CallbackObserver<'_> {
    fn tell(&mut self, now: Time, step: ReplayStep<'_>) {
        (self.0)(now, step);
    }
}

/// Why a recording cannot be replayed, or how the replay differs from it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// The bytes are not a recording, or are empty.
    #[error("this is not a recording: it does not begin with a frame")]
    NotARecording,
    /// The recording has another format version.
    #[error(
        "the recording has format {found}, and this program reads format {FORMAT_VERSION}: replay it with \
         the version that recorded it"
    )]
    OtherVersion {
        /// The recording's version.
        found: u8,
    },
    /// Another version of the program made the recording. Its replica may handle the same events differently.
    #[error(
        "the recording was made by version {found}, and this is {ours}: replay it with the version that \
         recorded it"
    )]
    OtherProgram {
        /// The version that made the recording.
        found: String,
        /// This program's version.
        ours: String,
    },
    /// The recording is corrupt in a way that no crash explains.
    #[error("the recording is corrupt at byte {offset}: {why}")]
    Damaged {
        /// Offset of the corrupt frame.
        offset: u64,
        /// The reason.
        why: &'static str,
    },
    /// The first checkpoint does not fit the log.
    #[error("the recording does not fit this log: {0}")]
    Resume(ResumeError),
    /// The replica did something else than in the recording.
    #[error("turn {turn}, at {} µs, differs (recorded by version {program}): {what}", time.as_micros())]
    Differs {
        /// The turn, counted from the start of the replay.
        turn: u64,
        /// The replica's time.
        time: Time,
        /// The version that made the recording.
        program: String,
        /// The difference.
        what: String,
    },
}

/// Replays a recording, which consists of one or more files in order.
///
/// The entries up to the first file's base, and the snapshot that they continue from, come from `base` or
/// from frames before the first file. Files that need an earlier part of the log are skipped. `program` is
/// this program's version, `machine` creates an empty state machine, and `on_step` receives each step.
///
/// # Errors
/// See [`ReplayError`]. An incomplete frame at the end is not an error.
///
/// # Panics
/// If the replica panicked when it was recorded, and does so again.
pub fn replay(
    bytes: &[u8],
    base: Option<CheckpointBase>,
    program: &str,
    machine: &mut dyn FnMut() -> Box<dyn StateMachine>,
    on_step: &mut dyn FnMut(Time, ReplayStep<'_>),
) -> Result<Summary, ReplayError> {
    replay_observed(bytes, base, program, machine, &mut CallbackObserver(on_step))
}

/// As [`replay`], for an observer that looks at the replica too.
///
/// # Errors
/// See [`ReplayError`].
///
/// # Panics
/// As [`replay`].
pub fn replay_observed(
    bytes: &[u8],
    base: Option<CheckpointBase>,
    program: &str,
    machine: &mut dyn FnMut() -> Box<dyn StateMachine>,
    observer: &mut dyn Observer,
) -> Result<Summary, ReplayError> {
    let base = base.unwrap_or_default();
    let mut first = 0;
    let mut play = |first, attempt, observer: &mut dyn Observer| {
        let beginning = base.clone();
        let machine = Some(machine());
        Player { program, beginning, machine, first, attempt, ..Player::default() }.play(bytes, observer)
    };
    loop {
        match play(first, ReplayAttempt::Direct, observer) {
            Err(StopReason::NeedsDryRun(file)) => first = file,
            played => return played.map_err(StopReason::error),
        }
        match play(first, ReplayAttempt::DryRun, &mut CallbackObserver(&mut |_, _| {})) {
            Err(StopReason::MissingEntries) => first += 1,
            _ => return play(first, ReplayAttempt::AfterDryRun, observer).map_err(StopReason::error),
        }
    }
}

/// The log may begin later than it did at the time of the recording. Whether a replay needs the missing part
/// shows only when it is tried.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ReplayAttempt {
    /// Begins only with a file for which nothing can be missing.
    #[default]
    Direct,
    /// Tries the replay without reporting its steps.
    DryRun,
    /// Replays for real after a successful try.
    AfterDryRun,
}

#[derive(Default)]
struct Player<'a> {
    program: &'a str,
    beginning: CheckpointBase,
    /// The bytes of the snapshot read so far.
    snapshot: Vec<u8>,
    machine: Option<Box<dyn StateMachine>>,
    /// The first file that the replay may begin with. Earlier files are skipped if they lack anything.
    first: usize,
    attempt: ReplayAttempt,
    replaying: Option<ReplayState>,
    /// How many files were skipped, and why the last of them was.
    passed_over: usize,
    why: Option<ResumeError>,
}

/// Why a replay stops.
enum StopReason {
    Damaged(&'static str),
    Error(ReplayError),
    /// The replay would have to begin with this file, but the log may lack what the file needs.
    NeedsDryRun(usize),
    /// The log does lack something that the replay needs.
    MissingEntries,
    /// The try has reached the turn in which the recorded replica panicked.
    BrokeDown,
}

impl StopReason {
    fn at(self, offset: usize) -> StopReason {
        match self {
            StopReason::Damaged(why) => {
                StopReason::Error(ReplayError::Damaged { offset: offset as u64, why })
            }
            other => other,
        }
    }

    fn error(self) -> ReplayError {
        match self {
            StopReason::Error(error) => error,
            _ => unreachable!("where it was is known, and it was no attempt"),
        }
    }
}

impl Player<'_> {
    fn play(mut self, bytes: &[u8], observer: &mut dyn Observer) -> Result<Summary, StopReason> {
        let mut at = 0;
        let torn_bytes = loop {
            match frame::read(bytes, at) {
                ParsedFrame::Frame { kind, payload, next } => {
                    self.take(kind, payload, observer).map_err(|stop| stop.at(at))?;
                    at = next;
                }
                ParsedFrame::OtherVersion(found) => {
                    return Err(StopReason::Error(ReplayError::OtherVersion { found }));
                }
                ParsedFrame::Bad { .. } if at == 0 => {
                    return Err(StopReason::Error(ReplayError::NotARecording));
                }
                ParsedFrame::Bad { next } if frame::any_from(bytes, next) => {
                    let why = "the frame does not fit its checksum, and whole ones follow";
                    return Err(StopReason::Damaged(why).at(at));
                }
                ParsedFrame::End | ParsedFrame::Bad { .. } => break (bytes.len() - at) as u64,
            }
        };
        let none = self.why.map_or(ReplayError::NotARecording, ReplayError::Resume);
        let summary = self.replaying.map(|replaying| replaying.summarize(torn_bytes, self.passed_over));
        summary.ok_or(StopReason::Error(none))
    }

    fn take(
        &mut self,
        kind: FrameKind,
        payload: &[u8],
        observer: &mut dyn Observer,
    ) -> Result<(), StopReason> {
        match (kind, &mut self.replaying) {
            (FrameKind::Entries, None) => {
                let mut rest = payload;
                while !rest.is_empty() {
                    self.beginning.entries.push(next(&mut rest)?);
                }
                Ok(())
            }
            (FrameKind::Snapshot, None) => {
                let mut rest = payload;
                self.beginning.base = next(&mut rest)?;
                self.snapshot.extend_from_slice(rest);
                Ok(())
            }
            (FrameKind::Entries | FrameKind::Snapshot, Some(_)) => {
                Err(StopReason::Damaged("entries stand only before the first file"))
            }
            (FrameKind::Begin, Some(replaying)) => replaying.compare_checkpoint(payload),
            (FrameKind::Begin, None) => self.begin(payload, observer),
            (FrameKind::Turn, Some(replaying)) => replaying.turn(payload, self.attempt, observer),
            (FrameKind::Turn, None) if self.passed_over > 0 => Ok(()),
            (FrameKind::Turn, None) => Err(StopReason::Damaged("a turn stands before the first checkpoint")),
        }
    }

    fn begin(&mut self, mut payload: &[u8], observer: &mut dyn Observer) -> Result<(), StopReason> {
        // Read the header first: the checkpoint of another version may be unreadable.
        let header: Header = next(&mut payload)?;
        if header.program != self.program {
            let found = header.program;
            let ours = self.program.into();
            return Err(StopReason::Error(ReplayError::OtherProgram { found, ours }));
        }
        let checkpoint: Checkpoint = next(&mut payload)?;
        if !self.snapshot.is_empty() {
            self.beginning.snapshot = Some(core::mem::take(&mut self.snapshot).into());
        }
        if let Some(why) = self.reason_to_skip(&checkpoint)? {
            self.passed_over += 1;
            self.why = Some(why);
            return Ok(());
        }
        let from = checkpoint.at();
        let missing = checkpoint.log_began()..self.beginning.base.index;
        let machine = self.machine.take().expect("one replica is made");
        let replica = Replica::resume(checkpoint, core::mem::take(&mut self.beginning), machine)
            .map_err(|error| StopReason::Error(ReplayError::Resume(error)))?;
        let mark = ReplicaPosition::of(&replica);
        observer.tell(from, ReplayStep::Stands(&mark));
        self.replaying = Some(ReplayState {
            header,
            replica,
            missing,
            from,
            time: from,
            events: 0,
            turns: 0,
            compared: 0,
            mark,
        });
        Ok(())
    }

    /// Returns why the replay must skip the file that begins with this checkpoint, if it must.
    fn reason_to_skip(&self, checkpoint: &Checkpoint) -> Result<Option<ResumeError>, StopReason> {
        match (checkpoint.check(&self.beginning), checkpoint.lacks(&self.beginning)) {
            (Err(error @ ResumeError::TooOld { .. }), _) => Ok(Some(error)),
            (Err(error), _) => Err(StopReason::Error(ReplayError::Resume(error))),
            (Ok(()), lacks @ Some(_)) if self.passed_over < self.first => Ok(lacks),
            (Ok(()), Some(_)) if self.attempt == ReplayAttempt::Direct => {
                Err(StopReason::NeedsDryRun(self.passed_over))
            }
            (Ok(()), _) => Ok(None),
        }
    }
}

struct ReplayState {
    header: Header,
    replica: Replica,
    /// The entries that the replica's log held when it was recorded, but lacks in this replay.
    missing: Range<LogIndex>,
    from: Time,
    time: Time,
    events: u64,
    turns: u64,
    compared: u64,
    /// The replica's last position.
    mark: ReplicaPosition,
}

impl ReplayState {
    fn turn(
        &mut self,
        mut payload: &[u8],
        attempt: ReplayAttempt,
        observer: &mut dyn Observer,
    ) -> Result<(), StopReason> {
        self.turns += 1;
        let mut pieces = Vec::new();
        while !payload.is_empty() {
            pieces.push(next::<TurnItem<Event>>(&mut payload)?);
        }
        if !matches!(pieces.last(), Some(TurnItem::Drained { .. })) {
            if attempt == ReplayAttempt::DryRun {
                return Err(StopReason::BrokeDown);
            }
            observer.tell(self.time, ReplayStep::BreaksOff);
        }
        for piece in pieces {
            match piece {
                TurnItem::Step { after, event } => {
                    self.events += 1;
                    self.time = self.time + core::time::Duration::from_micros(after);
                    observer.tell(self.time, ReplayStep::Event(&event));
                    if self.misses_for(&event) {
                        return Err(StopReason::MissingEntries);
                    }
                    observer.before_step(self.time, &self.replica, &event);
                    self.replica.step(self.time, event);
                }
                TurnItem::Observed { after, observation } => {
                    self.time = self.time + core::time::Duration::from_micros(after);
                    self.replica.observe(self.time, observation);
                }
                TurnItem::Drained { actions, mark } => return self.drained(actions, mark, observer),
            }
        }
        self.replica.drain();
        Err(self.differs("the replica crashed here when it was recorded, but not in the replay".into()))
    }

    fn drained(
        &mut self,
        count: u64,
        recorded: Option<ReplicaPosition>,
        observer: &mut dyn Observer,
    ) -> Result<(), StopReason> {
        if self.misses_entries() {
            return Err(StopReason::MissingEntries);
        }
        let actions = self.replica.drain();
        observer.after_drain(self.time, &self.replica, &actions);
        for action in &actions {
            observer.tell(self.time, ReplayStep::Action(action));
        }
        let mark = ReplicaPosition::of(&self.replica);
        if mark != self.mark {
            observer.tell(self.time, ReplayStep::Stands(&mark));
        }
        if actions.len() as u64 != count {
            return Err(self.differs(format!("{} actions, and there were {count}", actions.len())));
        }
        self.mark = mark;
        let Some(recorded) = recorded else { return Ok(()) };
        if recorded != self.mark {
            return Err(self.differs(format!("the replica {}, and it {recorded}", self.mark)));
        }
        self.compared += 1;
        Ok(())
    }

    /// Whether a follower needs entries that the leader's log held at the time of the recording, but lacks
    /// here.
    fn misses_entries(&self) -> bool {
        let mut followers =
            self.replica.consensus().leadership().into_iter().flat_map(|leads| leads.progress().values());
        followers.any(|progress| self.missing.contains(&progress.next_index.prev()))
    }

    /// Whether an event refers to what is missing: a snapshot that the recorded leader could continue to
    /// send, entries that it read from its disk or compared with a follower's response, or entries up to one
    /// that the recorded follower compared with its log.
    fn misses_for(&self, event: &Event) -> bool {
        if let Event::BackgroundDone { .. } = event {
            return self.replica.pending_readback().is_some_and(|first| self.missing.contains(&first.prev()));
        }
        let Event::Received { message, .. } = event else { return false };
        let leads = self.replica.consensus().leadership().is_some();
        match message {
            Message::InstallReply(reply) => leads && self.missing.contains(&reply.snapshot.index),
            Message::AppendReply(reply)
            | Message::Durable { message: DurableMessage::AppendReply(reply), .. } => {
                leads && self.misses_hint(&reply.result)
            }
            Message::AppendEntries(append) => {
                let last = append.entries.last().map_or(append.prev_log_index, |entry| entry.index);
                !self.missing.is_empty() && last < self.missing.end
            }
            _ => false,
        }
    }

    /// Whether the recorded leader looked among missing entries for one that the follower may have too.
    fn misses_hint(&self, result: &AppendResult) -> bool {
        let AppendResult::Conflict { hint_index, hint_term, .. } = result else { return false };
        let base = self.replica.consensus().log().base();
        let begins_late = !self.missing.is_empty() && base.index == self.missing.end;
        begins_late && (*hint_index < base.index || *hint_term < base.term)
    }

    /// Compares the replica with the checkpoint at the start of a later file.
    fn compare_checkpoint(&mut self, payload: &[u8]) -> Result<(), StopReason> {
        let mut recorded = payload;
        let _: Header = next(&mut recorded)?;
        let state = self.replica.state().with_memory_of(&next(&mut recorded)?);
        let mut again = Vec::with_capacity(payload.len());
        frame::put(&mut again, &self.header);
        frame::put(&mut again, &state);
        if again != payload {
            return Err(self.differs("the state is not that of the file which begins here".into()));
        }
        self.compared += 1;
        Ok(())
    }

    fn differs(&self, what: String) -> StopReason {
        let program = self.header.program.clone();
        StopReason::Error(ReplayError::Differs { turn: self.turns, time: self.time, program, what })
    }

    fn summarize(self, torn_bytes: u64, passed_over: usize) -> Summary {
        let ReplicaPosition { term, role, commit_index, applied } = ReplicaPosition::of(&self.replica);
        Summary {
            header: self.header,
            events: self.events,
            turns: self.turns,
            compared: self.compared,
            from: self.from,
            to: self.time,
            term,
            role,
            commit_index,
            last_applied: applied.index,
            applied_hash: applied.hash,
            torn_bytes,
            passed_over,
        }
    }
}

fn next<T: DeserializeOwned>(bytes: &mut &[u8]) -> Result<T, StopReason> {
    let (thing, rest) = postcard::take_from_bytes(bytes)
        .map_err(|_| StopReason::Damaged("what the frame holds cannot be read, though its checksum fits"))?;
    *bytes = rest;
    Ok(thing)
}

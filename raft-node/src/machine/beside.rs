//! Runs a state machine on a thread of its own. The replica's thread hands it commands and collects the
//! answers later, so it keeps leading while the state machine works.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_core::state_machine::{Committed, PiecesWanted, RestoreError, StateMachine};
use raft_core::types::{Level, LogIndex, Time};
use raft_fork::sync::Mutex;

use super::envelope::Stop;
use super::{Questions, Said};
use crate::system::threads::{JobThread, panic_text};

/// The most bytes of a snapshot that wait for the thread, besides one piece. The whole state may be larger
/// than the memory.
const QUEUED_BYTES: usize = 1 << 20;

/// How often to ask for a piece on which yet another thread works.
const ASK_AGAIN: Duration = Duration::from_millis(5);

/// Work for the state machine's thread.
enum Job {
    Apply(Vec<(LogIndex, Bytes)>),
    /// The query with this number.
    Query(u64),
    Level(Level),
    Version(u32),
    Freeze,
    /// The next piece of the snapshot with this number.
    Piece(u64),
    Thaw,
    RestorePiece(Bytes),
    Restored,
    AbandonRestore,
    /// Starts the timers again, for the leadership with this number.
    RestartTimers(u64),
    /// Asks for the command of a timer that is due in the leadership with this number.
    Due(u64),
}

/// What the replica knows of the state machine's timers.
#[derive(Debug, Default)]
struct Timers {
    /// Counts how often they were started again, so that a late command of an earlier leadership is dropped.
    leadership: u64,
    next_due: Option<Time>,
    /// Whether the thread is about to restart the timers, or to return a command.
    is_asked: bool,
    /// A command that has come.
    command: Option<Bytes>,
}

/// How the thread gets on with the snapshot that is being restored.
#[derive(Debug, Default)]
struct Intake {
    /// The bytes of the pieces that wait for it.
    queued: usize,
    /// Whether the state machine needs no more pieces.
    has_all: bool,
}

/// A result that the replica's thread waits for.
enum Done {
    Applied {
        answers: Vec<Bytes>,
        digest: u64,
    },
    /// A piece of the snapshot with this number, or after the last one, why the state cannot become one.
    Piece(u64, Option<Bytes>, Option<String>),
    /// The level or the version was raised.
    Raised {
        digest: u64,
    },
    Restored {
        result: Result<(), RestoreError>,
        digest: u64,
    },
}

/// The replica's side of the thread.
pub(super) struct Beside {
    /// Each job comes with the time.
    thread: JobThread<(Time, Job)>,
    done: Receiver<Done>,
    now: Time,
    timers: Arc<Mutex<Timers>>,
    intake: Arc<Mutex<Intake>>,
    takes_snapshots: bool,
    is_on_disk: bool,
    /// The digest after the last result.
    digest: u64,
    answers: Option<Vec<Bytes>>,
    /// Counts the snapshots, so that a late piece of an abandoned one is recognized.
    frozen: u64,
    /// Whether a piece was asked for that has not come yet.
    is_asked: bool,
    /// A piece that has come: `Some(None)` after the last one.
    piece: Option<Option<Bytes>>,
    /// Why the frozen state cannot become a snapshot.
    problem: Option<String>,
}

impl Beside {
    /// Starts the thread. `tell` wakes the node's event loop.
    pub(super) fn spawn(
        machine: Box<dyn StateMachine>,
        questions: Arc<Questions>,
        tell: impl Fn(Said) + Send + Sync + 'static,
    ) -> std::io::Result<Beside> {
        let (report, done) = channel();
        let takes_snapshots = machine.takes_snapshots();
        let is_on_disk = machine.is_on_disk();
        let digest = machine.digest();
        let timers = Arc::<Mutex<Timers>>::default();
        let intake = Arc::<Mutex<Intake>>::default();
        let mut worker = Worker {
            machine,
            questions,
            report,
            refused: None,
            timers: Arc::clone(&timers),
            intake: Arc::clone(&intake),
            awaited: None,
        };
        let thread = JobThread::spawn("raft-machine", move |queue| {
            let ended = catch_unwind(AssertUnwindSafe(|| {
                while let Some(job) = worker.next_job(&queue) {
                    if worker.carry_out(job) {
                        tell(Said::Ready);
                    }
                }
            }));
            if let Err(panic) = ended {
                let reason = match panic.downcast_ref::<Stop>() {
                    Some(Stop(reason)) => reason.clone(),
                    None => format!("the state machine panicked: {}", panic_text(&*panic)),
                };
                tell(Said::Failed(reason));
            }
        })?;
        Ok(Beside {
            thread,
            done,
            now: Time::ZERO,
            timers,
            intake,
            takes_snapshots,
            is_on_disk,
            digest,
            answers: None,
            frozen: 0,
            is_asked: false,
            piece: None,
            problem: None,
        })
    }

    /// Hands a job to the thread. If the thread has ended, the node is about to learn of it.
    fn give(&self, job: Job) {
        self.thread.give((self.now, job));
    }

    fn take(&mut self, done: Done) {
        match done {
            Done::Applied { answers, digest } => (self.answers, self.digest) = (Some(answers), digest),
            Done::Piece(frozen, piece, problem) if frozen == self.frozen => {
                (self.piece, self.is_asked, self.problem) = (Some(piece), false, problem);
            }
            Done::Piece(..) => {}
            Done::Raised { digest } | Done::Restored { digest, .. } => self.digest = digest,
        }
    }

    /// Raises the level or the version, and waits for the digest after that.
    fn raise(&mut self, job: Job) {
        self.give(job);
        while let Ok(done) = self.done.recv() {
            let is_raised = matches!(done, Done::Raised { .. });
            self.take(done);
            if is_raised {
                return;
            }
        }
    }

    fn take_all(&mut self) {
        while let Ok(done) = self.done.try_recv() {
            self.take(done);
        }
    }
}

impl StateMachine for Beside {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        self.submit(batch);
        while self.answers.is_none() {
            match self.done.recv() {
                Ok(done) => self.take(done),
                Err(_) => super::envelope::stop("the state machine's thread has ended".to_owned()),
            }
        }
        self.answers.take().unwrap_or_default()
    }

    fn submit(&mut self, batch: &[Committed<'_>]) -> Option<Vec<Bytes>> {
        let commands = batch.iter().map(|committed| (committed.index, committed.command.clone()));
        self.give(Job::Apply(commands.collect()));
        None
    }

    fn answers(&mut self) -> Option<Vec<Bytes>> {
        self.take_all();
        self.answers.take()
    }

    /// Returns nothing: [`Questions`] gets the answer.
    fn query(&self, query: &Bytes) -> Bytes {
        if let Some(number) = Questions::number_in(query) {
            self.give(Job::Query(number));
        }
        Bytes::new()
    }

    fn level_raised(&mut self, level: Level) {
        self.raise(Job::Level(level));
    }

    fn version_raised(&mut self, version: u32) {
        self.raise(Job::Version(version));
    }

    fn time_is(&mut self, now: Time) {
        self.now = now;
    }

    fn restart_timers(&mut self) {
        let leadership = self.timers.lock().leadership + 1;
        *self.timers.lock() = Timers { leadership, is_asked: true, ..Timers::default() };
        self.give(Job::RestartTimers(leadership));
    }

    fn next_due(&self) -> Option<Time> {
        let timers = self.timers.lock();
        match &timers.command {
            Some(_) => Some(Time::ZERO),
            None => timers.next_due.filter(|_| !timers.is_asked),
        }
    }

    /// Returns the command once it has come. Asks for it before.
    fn due(&mut self) -> Option<Bytes> {
        let mut timers = self.timers.lock();
        let command = timers.command.take();
        if command.is_none() && !timers.is_asked {
            timers.is_asked = true;
            self.give(Job::Due(timers.leadership));
        }
        command
    }

    fn digest(&self) -> u64 {
        self.digest
    }

    fn takes_snapshots(&self) -> bool {
        self.takes_snapshots
    }

    fn freeze(&mut self) {
        self.frozen += 1;
        (self.is_asked, self.piece) = (false, None);
        self.give(Job::Freeze);
    }

    fn next_piece(&mut self) -> Option<Bytes> {
        self.take_all();
        let piece = self.piece.take();
        // Ask for the next piece early, so that it is ready in time.
        if !self.is_asked && piece != Some(None) {
            self.is_asked = true;
            self.give(Job::Piece(self.frozen));
        }
        // An empty piece says that the next one is not ready.
        piece.unwrap_or(Some(Bytes::new()))
    }

    fn is_busy(&self) -> bool {
        self.is_asked && self.piece.is_none()
    }

    fn snapshot_problem(&self) -> Option<String> {
        self.problem.clone()
    }

    fn thaw(&mut self) {
        self.frozen += 1;
        (self.is_asked, self.piece) = (false, None);
        self.give(Job::Thaw);
    }

    fn restore_piece(&mut self, piece: &Bytes) -> Result<(), RestoreError> {
        self.intake.lock().queued += piece.len();
        self.give(Job::RestorePiece(piece.clone()));
        Ok(())
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        self.give(Job::Restored);
        while let Ok(done) = self.done.recv() {
            let Done::Restored { result, digest } = done else {
                self.take(done);
                continue;
            };
            self.digest = digest;
            if result.is_ok() {
                // Commands that were submitted earlier are part of the new state.
                self.answers = None;
            }
            return result;
        }
        Err(RestoreError::new("the state machine's thread has ended"))
    }

    fn abandon_restore(&mut self) {
        self.give(Job::AbandonRestore);
    }

    fn pieces_wanted(&self) -> PiecesWanted {
        match *self.intake.lock() {
            Intake { queued, .. } if queued > QUEUED_BYTES => PiecesWanted::Later,
            Intake { has_all: true, .. } => PiecesWanted::None,
            _ => PiecesWanted::Next,
        }
    }

    fn is_on_disk(&self) -> bool {
        self.is_on_disk
    }
}

/// The state machine's thread.
struct Worker {
    machine: Box<dyn StateMachine>,
    questions: Arc<Questions>,
    report: Sender<Done>,
    /// Why the state machine refused a piece of the snapshot that is being restored.
    refused: Option<RestoreError>,
    timers: Arc<Mutex<Timers>>,
    intake: Arc<Mutex<Intake>>,
    /// The snapshot whose next piece was not ready, and when to ask for it again.
    awaited: Option<(u64, Instant)>,
}

impl Worker {
    /// Waits for the next job, and tells the state machine its time. Returns `None` once the node has ended.
    fn next_job(&mut self, queue: &Receiver<(Time, Job)>) -> Option<Job> {
        let (now, job) = match self.awaited {
            None => queue.recv().ok()?,
            Some((frozen, at)) => {
                let left = at.checked_duration_since(Instant::now()).ok_or(RecvTimeoutError::Timeout);
                match left.and_then(|left| queue.recv_timeout(left)) {
                    Ok(job) => job,
                    Err(RecvTimeoutError::Timeout) => return Some(Job::Piece(frozen)),
                    Err(RecvTimeoutError::Disconnected) => return None,
                }
            }
        };
        if matches!(job, Job::Freeze | Job::Thaw) {
            self.awaited = None;
        }
        self.machine.time_is(now);
        Some(job)
    }

    /// Carries out a job. Returns whether the replica has to do something now.
    fn carry_out(&mut self, job: Job) -> bool {
        let done = match job {
            Job::RestartTimers(leadership) => {
                self.machine.restart_timers();
                return self.tell_timers(leadership, None);
            }
            Job::Due(leadership) => {
                let command = self.machine.due();
                return self.tell_timers(leadership, command);
            }
            Job::Apply(commands) => {
                let batch: Vec<Committed<'_>> =
                    commands.iter().map(|(index, command)| Committed { index: *index, command }).collect();
                let answers = self.machine.apply(&batch);
                Done::Applied { answers, digest: self.machine.digest() }
            }
            Job::Query(number) => {
                if let Some(question) = self.questions.text_of(number) {
                    self.questions.answer(number, self.machine.query(&question));
                }
                return false;
            }
            Job::Level(level) => {
                self.machine.level_raised(level);
                Done::Raised { digest: self.machine.digest() }
            }
            Job::Version(version) => {
                self.machine.version_raised(version);
                Done::Raised { digest: self.machine.digest() }
            }
            Job::Piece(frozen) => {
                let piece = self.next_piece();
                let is_late = piece.as_ref().is_some_and(Bytes::is_empty);
                self.awaited = is_late.then(|| (frozen, Instant::now() + ASK_AGAIN));
                if is_late {
                    return false;
                }
                let problem = if piece.is_none() { self.machine.snapshot_problem() } else { None };
                Done::Piece(frozen, piece, problem)
            }
            Job::Restored => Done::Restored { result: self.restored(), digest: self.machine.digest() },
            Job::Freeze => {
                self.machine.freeze();
                return false;
            }
            Job::Thaw => {
                self.machine.thaw();
                return false;
            }
            Job::RestorePiece(piece) => return self.restore_piece(&piece),
            Job::AbandonRestore => {
                self.refused = None;
                self.intake.lock().has_all = false;
                self.machine.abandon_restore();
                return false;
            }
        };
        self.timers.lock().next_due = self.machine.next_due();
        // Ignore the error: the node has ended.
        let _ = self.report.send(done);
        true
    }

    /// Passes on the command of a timer, and when the next is due. Returns whether the same leadership lasts.
    fn tell_timers(&self, leadership: u64, command: Option<Bytes>) -> bool {
        let next_due = self.machine.next_due();
        let mut timers = self.timers.lock();
        let lasts = timers.leadership == leadership;
        if lasts {
            *timers = Timers { leadership, next_due, is_asked: false, command };
        }
        lasts
    }

    /// Passes a piece on. Returns whether the replica may have waited for that.
    fn restore_piece(&mut self, piece: &Bytes) -> bool {
        if self.refused.is_none() {
            self.refused = self.machine.restore_piece(piece).err();
        }
        let has_all = self.machine.pieces_wanted() == PiecesWanted::None;
        let mut intake = self.intake.lock();
        let was_full = intake.queued > QUEUED_BYTES;
        *intake = Intake { queued: intake.queued - piece.len(), has_all };
        was_full
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        self.intake.lock().has_all = false;
        let Some(refused) = self.refused.take() else { return self.machine.restored() };
        self.machine.abandon_restore();
        Err(refused)
    }

    /// Returns the next piece, however long the search takes. It is empty only if another thread works on it.
    fn next_piece(&mut self) -> Option<Bytes> {
        loop {
            match self.machine.next_piece() {
                Some(piece) if piece.is_empty() && !self.machine.is_busy() => {}
                piece => return piece,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// It restores no snapshot.
    struct Stubborn;

    impl StateMachine for Stubborn {
        fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
            vec![Bytes::new(); batch.len()]
        }

        fn query(&self, _: &Bytes) -> Bytes {
            Bytes::new()
        }

        fn restored(&mut self) -> Result<(), RestoreError> {
            Err(RestoreError::new("as planned"))
        }
    }

    #[test]
    fn a_snapshot_that_is_refused_takes_no_answers_away() {
        let mut beside = Beside::spawn(Box::new(Stubborn), Arc::default(), |_| {}).unwrap();
        let command = Bytes::from_static(b"command");
        beside.submit(&[Committed { index: raft_core::types::LogIndex(1), command: &command }]);
        beside.restored().unwrap_err();
        assert_eq!(beside.answers().map(|answers| answers.len()), Some(1));
    }
}

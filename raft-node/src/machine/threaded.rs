//! Runs a state machine on a dedicated thread. The replica's thread submits commands and collects the results
//! later, so it keeps leading while the state machine works.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_core::state_machine::{
    Committed, PiecesWanted, RestoreError, SnapshotDigest, StateMachine, WorkStatus,
};
use raft_core::types::{Level, LogIndex, Time};
use raft_fork::sync::Mutex;

use super::watchdog::CHECK_INTERVAL;
use super::{MachineEvent, PendingQueries, RunningObject};
use crate::system::threads::{JobThread, panic_text};

/// The maximum bytes of a snapshot that are queued for the thread, plus one piece. The whole state may be
/// larger than the memory.
const MAX_QUEUED_BYTES: usize = 1 << 20;

/// How often to poll for a piece that a third thread produces.
const PIECE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Work for the state machine's thread.
enum MachineJob {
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
    Invalidate(String),
    /// Starts the timers again, for the leadership with this number.
    RestartTimers(u64),
    /// Asks for the command of a timer that is due in the leadership with this number.
    Due(u64),
}

/// What the replica knows of the state machine's timers.
#[derive(Debug, Default)]
struct TimerState {
    /// Counts how often they were started again, so that a late command of an earlier leadership is dropped.
    leadership: u64,
    next_due: Option<Time>,
    /// Whether the thread is about to restart the timers, or to return a command.
    is_requested: bool,
    /// A command that has come.
    command: Option<Bytes>,
}

/// The thread's progress with the snapshot that is being restored.
#[derive(Debug, Default)]
struct RestoreQueue {
    /// The bytes of the pieces that wait for it.
    queued: usize,
    /// Whether the state machine needs no more pieces.
    has_all: bool,
}

/// Why the frozen state cannot become a snapshot, and its digest.
type SnapshotEnd = (Option<String>, Option<SnapshotDigest>);

/// A result that the replica's thread waits for.
enum JobResult {
    Applied {
        answers: Vec<Bytes>,
        unhandled: Vec<LogIndex>,
        digest: u64,
    },
    /// A piece of the snapshot with this number, or what is known after the last one.
    Piece(u64, Option<Bytes>, SnapshotEnd),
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
pub(super) struct ThreadedMachine {
    /// Each job comes with the time.
    thread: JobThread<(Time, MachineJob)>,
    done: Receiver<JobResult>,
    running: Arc<RunningObject>,
    now: Time,
    timers: Arc<Mutex<TimerState>>,
    restore_queue: Arc<Mutex<RestoreQueue>>,
    /// Whether the state machine had failed at the end of its last job.
    has_failed: Arc<AtomicBool>,
    /// The size of the state after the last result.
    size: Arc<AtomicU64>,
    takes_snapshots: bool,
    is_on_disk: bool,
    /// The digest after the last result.
    digest: u64,
    answers: Option<Vec<Bytes>>,
    unhandled: Vec<LogIndex>,
    /// Counts the snapshots, so that a late piece of an abandoned one is recognized.
    frozen: u64,
    /// Whether a piece was asked for that has not come yet.
    is_requested: bool,
    /// A piece that has come: `Some(None)` after the last one.
    piece: Option<Option<Bytes>>,
    end: SnapshotEnd,
}

impl ThreadedMachine {
    /// Starts the thread. `notify` wakes the node's event loop.
    pub(super) fn spawn(
        machine: Box<dyn StateMachine>,
        running: Arc<RunningObject>,
        notify: impl Fn(MachineEvent) + Send + Sync + 'static,
    ) -> std::io::Result<ThreadedMachine> {
        let (report, done) = channel();
        let takes_snapshots = machine.takes_snapshots();
        let is_on_disk = machine.is_on_disk();
        let digest = machine.digest();
        let timers = Arc::<Mutex<TimerState>>::default();
        let restore_queue = Arc::<Mutex<RestoreQueue>>::default();
        let has_failed = Arc::<AtomicBool>::default();
        let size = Arc::new(AtomicU64::new(machine.size_in_bytes()));
        let mut worker = MachineWorker {
            size: Arc::clone(&size),
            has_failed: Arc::clone(&has_failed),
            machine,
            queries: running.queries.clone().unwrap_or_default(),
            report,
            refused: None,
            timers: Arc::clone(&timers),
            restore_queue: Arc::clone(&restore_queue),
            awaited: None,
        };
        let thread = JobThread::spawn("raft-machine", move |queue| {
            let ended = catch_unwind(AssertUnwindSafe(|| {
                while let Some(job) = worker.next_job(&queue) {
                    let has_result = worker.execute(job);
                    if worker.publish_failure() || has_result {
                        notify(MachineEvent::Ready);
                    }
                }
            }));
            if let Err(panic) = ended {
                let reason = format!("the state machine panicked: {}", panic_text(&*panic));
                notify(MachineEvent::Failed(reason));
            }
        })?;
        Ok(ThreadedMachine {
            thread,
            done,
            running,
            now: Time::ZERO,
            timers,
            restore_queue,
            has_failed,
            size,
            takes_snapshots,
            is_on_disk,
            digest,
            answers: None,
            unhandled: Vec::new(),
            frozen: 0,
            is_requested: false,
            piece: None,
            end: (None, None),
        })
    }

    /// Hands a job to the thread. If the thread has ended, the node is about to learn of it.
    fn send_job(&self, job: MachineJob) {
        self.thread.give((self.now, job));
    }

    fn take(&mut self, done: JobResult) {
        match done {
            JobResult::Applied { answers, unhandled, digest } => {
                (self.answers, self.unhandled, self.digest) = (Some(answers), unhandled, digest);
            }
            JobResult::Piece(frozen, piece, end) if frozen == self.frozen => {
                (self.piece, self.is_requested, self.end) = (Some(piece), false, end);
            }
            JobResult::Piece(..) => {}
            JobResult::Raised { digest } | JobResult::Restored { digest, .. } => self.digest = digest,
        }
    }

    /// Raises the level or the version, and waits for the digest after that. Without a digest, the wait ends
    /// once the call hangs, so that the rest of the node continues.
    fn raise(&mut self, job: MachineJob) {
        self.take_all();
        self.send_job(job);
        while self.running.has_digest || self.running.calls.hung().is_none() {
            match self.done.recv_timeout(CHECK_INTERVAL) {
                Ok(done @ JobResult::Raised { .. }) => return self.take(done),
                Ok(done) => self.take(done),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn take_all(&mut self) {
        while let Ok(done) = self.done.try_recv() {
            self.take(done);
        }
    }
}

impl Drop for ThreadedMachine {
    /// Waits for the thread, unless it hangs in an object whose state no longer matters, or in a snapshot
    /// that the stop has given up.
    fn drop(&mut self) {
        self.running.abandon_command();
        if self.running.is_removed() {
            self.thread.finish_unless(|| self.running.calls.hung().is_some());
        } else if self.running.replay_guard.is_some() {
            self.thread.finish_unless(|| self.running.is_slow_to_snapshot());
        }
    }
}

#[deny(clippy::missing_trait_methods)]
impl StateMachine for ThreadedMachine {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        self.submit(batch);
        while self.answers.is_none() {
            let done = self.done.recv().expect("a node calls `submit`, which does not wait for the thread");
            self.take(done);
        }
        self.answers.take().unwrap_or_default()
    }

    fn submit(&mut self, batch: &[Committed<'_>]) -> Option<Vec<Bytes>> {
        let commands = batch.iter().map(|committed| (committed.index, committed.command.clone()));
        self.send_job(MachineJob::Apply(commands.collect()));
        None
    }

    fn answers(&mut self) -> Option<Vec<Bytes>> {
        self.take_all();
        self.answers.take()
    }

    /// Returns nothing: [`PendingQueries`] gets the answer.
    fn query(&self, query: &Bytes) -> Bytes {
        if let Some(number) = PendingQueries::number_in(query) {
            self.send_job(MachineJob::Query(number));
        }
        Bytes::new()
    }

    fn level_raised(&mut self, level: Level) {
        self.raise(MachineJob::Level(level));
    }

    fn version_raised(&mut self, version: u32) {
        self.raise(MachineJob::Version(version));
    }

    fn time_is(&mut self, now: Time) {
        self.now = now;
    }

    fn restart_timers(&mut self) {
        let leadership = self.timers.lock().leadership + 1;
        *self.timers.lock() = TimerState { leadership, is_requested: true, ..TimerState::default() };
        self.send_job(MachineJob::RestartTimers(leadership));
    }

    fn next_due(&self) -> Option<Time> {
        let timers = self.timers.lock();
        match &timers.command {
            Some(_) => Some(Time::ZERO),
            None => timers.next_due.filter(|_| !timers.is_requested),
        }
    }

    /// Returns the command once it has come. Asks for it before.
    fn due(&mut self) -> Option<Bytes> {
        let mut timers = self.timers.lock();
        let command = timers.command.take();
        if command.is_none() && !timers.is_requested {
            timers.is_requested = true;
            self.send_job(MachineJob::Due(timers.leadership));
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
        (self.is_requested, self.piece) = (false, None);
        self.send_job(MachineJob::Freeze);
    }

    fn next_piece(&mut self) -> Option<Bytes> {
        self.take_all();
        let piece = self.piece.take();
        // Ask for the next piece early, so that it is ready in time.
        if !self.is_requested && piece != Some(None) {
            self.is_requested = true;
            self.send_job(MachineJob::Piece(self.frozen));
        }
        // An empty piece says that the next one is not ready.
        piece.unwrap_or(Some(Bytes::new()))
    }

    fn is_busy(&self) -> bool {
        self.is_requested && self.piece.is_none()
    }

    fn snapshot_problem(&self) -> Option<String> {
        self.end.0.clone()
    }

    fn snapshot_digest(&self) -> Option<SnapshotDigest> {
        self.end.1
    }

    fn thaw(&mut self) {
        self.frozen += 1;
        (self.is_requested, self.piece) = (false, None);
        self.send_job(MachineJob::Thaw);
    }

    fn restore_piece(&mut self, piece: &Bytes) -> Result<(), RestoreError> {
        self.restore_queue.lock().queued += piece.len();
        self.send_job(MachineJob::RestorePiece(piece.clone()));
        Ok(())
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        self.send_job(MachineJob::Restored);
        while let Ok(done) = self.done.recv() {
            let JobResult::Restored { result, digest } = done else {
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

    fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Acquire)
    }

    fn unhandled_commands(&self) -> Vec<LogIndex> {
        self.unhandled.clone()
    }

    fn invalidate(&mut self, reason: &str) -> bool {
        self.send_job(MachineJob::Invalidate(reason.to_owned()));
        true
    }

    /// Objects do not pause: `submit` applies the whole batch.
    fn allow_work(&mut self, _: u64) {}

    fn work_status(&self) -> WorkStatus {
        WorkStatus::default()
    }

    fn size_in_bytes(&self) -> u64 {
        self.size.load(Ordering::Relaxed)
    }

    // The replica cannot wait for the thread, so these have their defaults, as the trait documents.
    fn as_any(&self) -> Option<&dyn std::any::Any> {
        None
    }

    fn level_of(&self, _: &Bytes) -> Level {
        Level::FIRST
    }

    fn is_repeatable(&self, _: &Bytes) -> bool {
        false
    }

    fn timers(&self) -> Bytes {
        Bytes::new()
    }

    fn resume_timers(&mut self, _: &Bytes) {}

    fn stop_timers(&mut self) -> Option<Bytes> {
        None
    }

    fn pause_timers(&mut self, _: Duration) {}

    fn abandon_restore(&mut self) {
        self.send_job(MachineJob::AbandonRestore);
    }

    fn pieces_wanted(&self) -> PiecesWanted {
        match *self.restore_queue.lock() {
            RestoreQueue { queued, .. } if queued > MAX_QUEUED_BYTES => PiecesWanted::Later,
            RestoreQueue { has_all: true, .. } => PiecesWanted::None,
            _ => PiecesWanted::Next,
        }
    }

    fn is_on_disk(&self) -> bool {
        self.is_on_disk
    }
}

/// The state machine's thread.
struct MachineWorker {
    machine: Box<dyn StateMachine>,
    queries: Arc<PendingQueries>,
    report: Sender<JobResult>,
    size: Arc<AtomicU64>,
    has_failed: Arc<AtomicBool>,
    /// Why the state machine refused a piece of the snapshot that is being restored.
    refused: Option<RestoreError>,
    timers: Arc<Mutex<TimerState>>,
    restore_queue: Arc<Mutex<RestoreQueue>>,
    /// The snapshot whose next piece was not ready, and when to ask for it again.
    awaited: Option<(u64, Instant)>,
}

impl MachineWorker {
    /// Waits for the next job, and tells the state machine its time. Returns `None` once the node has ended.
    fn next_job(&mut self, queue: &Receiver<(Time, MachineJob)>) -> Option<MachineJob> {
        let (now, job) = match self.awaited {
            None => queue.recv().ok()?,
            Some((frozen, at)) => {
                let left = at.checked_duration_since(Instant::now()).ok_or(RecvTimeoutError::Timeout);
                match left.and_then(|left| queue.recv_timeout(left)) {
                    Ok(job) => job,
                    Err(RecvTimeoutError::Timeout) => return Some(MachineJob::Piece(frozen)),
                    Err(RecvTimeoutError::Disconnected) => return None,
                }
            }
        };
        if matches!(job, MachineJob::Freeze | MachineJob::Thaw) {
            self.awaited = None;
        }
        self.machine.time_is(now);
        Some(job)
    }

    /// Executes a job. Returns whether the replica has to do something now.
    fn execute(&mut self, job: MachineJob) -> bool {
        let done = match job {
            MachineJob::RestartTimers(leadership) => {
                self.machine.restart_timers();
                return self.publish_timers(leadership, None);
            }
            MachineJob::Due(leadership) => {
                let command = self.machine.due();
                return self.publish_timers(leadership, command);
            }
            MachineJob::Apply(commands) => {
                let batch: Vec<Committed<'_>> =
                    commands.iter().map(|(index, command)| Committed { index: *index, command }).collect();
                // Without answers, the object was isolated.
                let Some(answers) = self.machine.submit(&batch) else { return true };
                let unhandled = self.machine.unhandled_commands();
                JobResult::Applied { answers, unhandled, digest: self.machine.digest() }
            }
            MachineJob::Query(number) => {
                if let Some(query) = self.queries.text_of(number) {
                    self.queries.answer(number, self.machine.query(&query));
                }
                return false;
            }
            MachineJob::Level(level) => {
                self.machine.level_raised(level);
                JobResult::Raised { digest: self.machine.digest() }
            }
            MachineJob::Version(version) => {
                self.machine.version_raised(version);
                JobResult::Raised { digest: self.machine.digest() }
            }
            MachineJob::Piece(frozen) => {
                let piece = self.next_piece();
                let is_late = piece.as_ref().is_some_and(Bytes::is_empty);
                self.awaited = is_late.then(|| (frozen, Instant::now() + PIECE_POLL_INTERVAL));
                if is_late {
                    return false;
                }
                let end = piece.is_none().then(|| self.snapshot_end());
                JobResult::Piece(frozen, piece, end.unwrap_or_default())
            }
            MachineJob::Restored => {
                JobResult::Restored { result: self.restored(), digest: self.machine.digest() }
            }
            MachineJob::Freeze => {
                self.machine.freeze();
                return false;
            }
            MachineJob::Thaw => {
                self.machine.thaw();
                return false;
            }
            MachineJob::Invalidate(reason) => return self.machine.invalidate(&reason),
            MachineJob::RestorePiece(piece) => return self.restore_piece(&piece),
            MachineJob::AbandonRestore => {
                self.refused = None;
                self.restore_queue.lock().has_all = false;
                self.machine.abandon_restore();
                return false;
            }
        };
        self.timers.lock().next_due = self.machine.next_due();
        self.size.store(self.machine.size_in_bytes(), Ordering::Relaxed);
        self.publish_failure();
        // Ignore the error: the node has ended.
        let _ = self.report.send(done);
        true
    }

    /// Tells the replica whether the state machine has failed. Returns whether that has changed.
    fn publish_failure(&self) -> bool {
        let has_failed = self.machine.has_failed();
        self.has_failed.swap(has_failed, Ordering::Release) != has_failed
    }

    /// Passes on the command of a timer, and when the next is due. Returns whether the same leadership lasts.
    fn publish_timers(&self, leadership: u64, command: Option<Bytes>) -> bool {
        let next_due = self.machine.next_due();
        let mut timers = self.timers.lock();
        let lasts = timers.leadership == leadership;
        if lasts {
            *timers = TimerState { leadership, next_due, is_requested: false, command };
        }
        lasts
    }

    /// Passes a piece on. Returns whether the replica may have waited for that.
    fn restore_piece(&mut self, piece: &Bytes) -> bool {
        if self.refused.is_none() {
            self.refused = self.machine.restore_piece(piece).err();
        }
        let has_all = self.machine.pieces_wanted() == PiecesWanted::None;
        let mut restore_queue = self.restore_queue.lock();
        let was_full = restore_queue.queued > MAX_QUEUED_BYTES;
        *restore_queue = RestoreQueue { queued: restore_queue.queued - piece.len(), has_all };
        was_full
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        self.restore_queue.lock().has_all = false;
        let Some(refused) = self.refused.take() else { return self.machine.restored() };
        self.machine.abandon_restore();
        Err(refused)
    }

    fn snapshot_end(&self) -> SnapshotEnd {
        (self.machine.snapshot_problem(), self.machine.snapshot_digest())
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

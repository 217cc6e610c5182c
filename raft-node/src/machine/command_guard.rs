//! Detects a leader-executed command that kills the process or exceeds its timeout, and fetches the progress
//! of a slow one.
//!
//! The file `crashes` in the object's directory holds keys of commands, each a little-endian `u64`. The first
//! is that of the running command, or 0. Each further one stands for a crash. The file is never synced: it
//! has to survive the process, and a power failure is not the command's fault.

use std::fs::OpenOptions;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use raft_common::system::threads;
use raft_core::types::LogIndex;
use raft_fork::File;
use raft_fork::sync::Mutex;
use raft_platform::fs::FileExt as _;
use raft_platform::permissions::create_with;

use super::HealthWarning;
use super::watchdog::CHECK_INTERVAL;

/// A single crash may have another cause.
const CRASHES_UNTIL_REJECTED: usize = 2;

/// Enough for a batch in which every command crashes.
const MAX_CRASHES_KEPT: usize = 128;

/// Through this, an object reports which command it prepares. For Python's `Database`.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct CommandGuard {
    timeout_response: Bytes,
    deadline: Arc<Mutex<Deadline>>,
    /// It has its own lock, because the event loop must not wait for the disk.
    crash_log: Arc<Mutex<CrashLog>>,
    disk_full: HealthWarning,
}

#[derive(Debug, Default)]
struct CrashLog {
    /// The file's path, until it is opened.
    path: Option<PathBuf>,
    file: Option<File>,
    crashes: Vec<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Deadline {
    #[default]
    None,
    /// A command without a timeout is running.
    Unlimited,
    /// The watchdog counts the time down, so it stands still while the process is suspended.
    Running(LogIndex, Duration),
    Rejected,
}

impl CrashLog {
    fn open(&mut self, path: &Path) -> io::Result<()> {
        let mut file =
            create_with(OpenOptions::new().read(true).write(true).create(true).truncate(false), path)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let keys = bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes);
        self.crashes = keys.filter(|key| *key != 0).take(MAX_CRASHES_KEPT).collect();
        let bytes: Vec<u8> = [0].iter().chain(&self.crashes).flat_map(|key| key.to_le_bytes()).collect();
        file.write_all_at(&bytes, 0)?;
        self.file = Some(file);
        Ok(())
    }

    fn mark(&self, key: u64) {
        if let Some(file) = &self.file {
            // Ignore the error: a command must not fail for it.
            let _ = file.write_all_at(&key.to_le_bytes(), 0);
        }
    }
}

impl CommandGuard {
    /// Creates a guard that rejects a timed-out command with this response.
    #[must_use]
    pub fn new(timeout_response: Bytes) -> CommandGuard {
        CommandGuard {
            timeout_response,
            deadline: Arc::default(),
            crash_log: Arc::default(),
            disk_full: HealthWarning::default(),
        }
    }

    /// Notes that a command begins. Returns false if it must not, because it has crashed this node too often.
    #[must_use]
    pub fn begin(&self, index: u64, key: u64, timeout: Option<Duration>) -> bool {
        let mut log = self.crash_log.lock();
        if let Some(path) = log.path.take()
            && let Err(error) = log.open(&path)
        {
            tracing::warn!(path = %path.display(), %error, "cannot count the crashes of commands");
        }
        if log.crashes.iter().filter(|crashed| **crashed == key).count() >= CRASHES_UNTIL_REJECTED {
            return false;
        }
        log.mark(key);
        // The first check may come at once.
        let timeout = timeout.map(|timeout| timeout.saturating_add(CHECK_INTERVAL));
        *self.deadline.lock() =
            timeout.map_or(Deadline::Unlimited, |left| Deadline::Running(LogIndex(index), left));
        true
    }

    /// Notes that the command has ended. Returns whether it was rejected meanwhile.
    #[must_use]
    pub fn end(&self) -> bool {
        self.crash_log.lock().mark(0);
        std::mem::take(&mut *self.deadline.lock()) == Deadline::Rejected
    }

    /// Reports the storage error for which the object waits, such as a full disk, or the end of that wait.
    pub fn set_disk_full(&self, reason: Option<String>) {
        self.disk_full.set(reason);
    }

    /// Whether the running command has timed out or was abandoned, so that its batch's records are ignored.
    #[must_use]
    pub fn is_rejected(&self) -> bool {
        *self.deadline.lock() == Deadline::Rejected
    }
}

/// A call of the object from a thread of its own, because it blocks while a command holds Python's GIL.
struct BackgroundCall {
    call: Arc<dyn Fn() + Send + Sync>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl BackgroundCall {
    fn new(call: impl Fn() + Send + Sync + 'static) -> BackgroundCall {
        BackgroundCall { call: Arc::new(call), thread: Mutex::default() }
    }

    /// Begins the call, unless the last one is still running.
    fn begin(&self, thread_name: &'static str) {
        let mut thread = self.thread.lock();
        if thread.as_ref().is_none_or(JoinHandle::is_finished) {
            let call = Arc::clone(&self.call);
            *thread = threads::spawn_inside(thread_name, move || call()).ok();
        }
    }
}

/// The node's side of a [`CommandGuard`].
pub(crate) struct CommandSupervisor {
    guard: CommandGuard,
    interrupt: BackgroundCall,
    fetch_progress: BackgroundCall,
    progress: Arc<Mutex<Option<String>>>,
    is_abandoned: AtomicBool,
    is_closed: AtomicBool,
}

impl CommandSupervisor {
    pub(super) fn new(
        guard: CommandGuard,
        interrupt: impl Fn() + Send + Sync + 'static,
        describe_progress: impl Fn() -> Option<String> + Send + Sync + 'static,
    ) -> CommandSupervisor {
        let progress = Arc::<Mutex<Option<String>>>::default();
        let fetched = Arc::clone(&progress);
        CommandSupervisor {
            guard,
            interrupt: BackgroundCall::new(interrupt),
            fetch_progress: BackgroundCall::new(move || {
                let text = describe_progress();
                *fetched.lock() = text;
            }),
            progress,
            is_abandoned: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
        }
    }

    /// Closes the file, and counts further crashes in this directory.
    pub(super) fn use_directory(&self, directory: Option<&Path>) {
        let path = directory.map(|directory| directory.join("crashes"));
        *self.guard.crash_log.lock() = CrashLog { path, ..CrashLog::default() };
    }

    /// Makes the watchdog interrupt the running command and all later ones.
    pub(super) fn abandon(&self) {
        self.is_abandoned.store(true, Ordering::Relaxed);
    }

    /// Leaves the guard to the node's next start. The watchdog outlives this one if a removed object hangs.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.use_directory(None);
    }

    pub(super) fn disk_full(&self) -> Option<String> {
        self.guard.disk_full.get()
    }

    /// Counts the deadline down, and interrupts a rejected command. Returns whether a rejection is due.
    pub(super) fn tick(&self) -> bool {
        let mut deadline = self.guard.deadline.lock();
        if self.is_closed.load(Ordering::Relaxed) {
            return false;
        }
        if *deadline != Deadline::None && self.is_abandoned.load(Ordering::Relaxed) {
            *deadline = Deadline::Rejected;
        }
        if let Deadline::Running(_, left) = &mut *deadline {
            *left = left.saturating_sub(CHECK_INTERVAL);
            return left.is_zero();
        }
        if *deadline == Deadline::Rejected {
            self.interrupt.begin("raft-interrupt");
        }
        false
    }

    /// Asks the object for its progress during a long call, and forgets it afterwards.
    pub(super) fn refresh_progress(&self, is_in_long_call: bool) {
        if is_in_long_call && !self.is_closed.load(Ordering::Relaxed) {
            self.fetch_progress.begin("raft-progress");
        } else {
            *self.progress.lock() = None;
        }
    }

    /// What the object said last about its running command.
    pub(super) fn progress(&self) -> Option<String> {
        self.progress.lock().clone()
    }

    pub(super) fn is_rejected(&self) -> bool {
        self.guard.is_rejected()
    }

    /// Whether the object executes a command as the leader, and has not been told to stop.
    pub(super) fn is_preparing(&self) -> bool {
        matches!(*self.guard.deadline.lock(), Deadline::Unlimited | Deadline::Running(..))
    }

    /// Calls `reject` if the running command has timed out, which cannot end meanwhile. Returns whether a
    /// command still awaits its timeout or its rejection.
    pub(crate) fn enforce_deadline(&self, reject: impl FnOnce(LogIndex, &[u8]) -> bool) -> bool {
        let mut deadline = self.guard.deadline.lock();
        if let Deadline::Running(index, Duration::ZERO) = *deadline
            && reject(index, &self.guard.timeout_response)
        {
            *deadline = Deadline::Rejected;
        }
        matches!(*deadline, Deadline::Running(..))
    }
}

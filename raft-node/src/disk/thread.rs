//! The thread that writes the log.

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use raft_common::system::threads;
use raft_core::disk::{BackgroundOp, BackgroundSeq, DiskBatch, DiskOp};
use raft_fork::sync::{Condvar, Mutex};

use super::data_dir::DataDir;
use super::open_files::OpenFiles;
use super::preallocate::SegmentPreallocator;
use super::snapshot_io::{self, SnapshotIoThread};
use super::{Completion, Disk, DiskFailure, Operation};
use crate::api::metrics::NodeMetrics;

/// How often to check for free space when the disk is full, and whether the log is still at its path.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Starts the thread `raft-disk`, which writes to a data directory.
pub struct DiskThread;

/// A running [`DiskThread`]. Dropping it executes and reports everything submitted, then releases the
/// directory.
pub struct DiskHandle {
    queue: Arc<BatchQueue>,
    thread: Option<JoinHandle<()>>,
    background_io: SnapshotIoThread,
}

#[derive(Default)]
struct BatchQueue {
    state: Mutex<BatchQueueState>,
    changed: Condvar,
}

#[derive(Default)]
struct BatchQueueState {
    batches: VecDeque<DiskBatch>,
    /// Whether no more batches will come.
    closed: bool,
    /// Whether the thread has failed.
    failed: bool,
}

impl DiskThread {
    /// Starts the threads and gives them the directory. They call `completions`, which must not block. The
    /// writing thread calls it once for all batches that share a sync, and a last time if it fails. The
    /// thread for snapshot files calls it for each operation.
    ///
    /// # Errors
    /// When the operating system cannot start a thread.
    pub fn spawn(
        dir: DataDir,
        completions: impl Fn(Completion) + Send + Sync + 'static,
    ) -> io::Result<DiskHandle> {
        DiskThread::spawn_timed(dir, Arc::new(NodeMetrics::new(Duration::ZERO)), completions)
    }

    /// As [`DiskThread::spawn`], and records how long syncs take.
    pub(crate) fn spawn_timed(
        dir: DataDir,
        metrics: Arc<NodeMetrics>,
        completions: impl Fn(Completion) + Send + Sync + 'static,
    ) -> io::Result<DiskHandle> {
        let queue = Arc::new(BatchQueue::default());
        let theirs = queue.clone();
        let dir = Arc::new(dir);
        let preallocator = SegmentPreallocator::spawn(dir.clone())?;
        let completions = Arc::new(completions);
        let background_io = snapshot_io::spawn(dir.clone(), completions.clone())?;
        let work = move || {
            let mut writer = LogWriter {
                has_reserve: dir.has_reserve(),
                dir,
                preallocator,
                files: OpenFiles::default(),
                metrics,
                is_full: false,
                is_gone: false,
                next_check: Instant::now(),
                queue: theirs,
                completions,
            };
            // Report a panic as a failure of the disk. Otherwise the node would wait forever.
            let failure = match catch_unwind(AssertUnwindSafe(|| writer.run())) {
                Ok(Ok(())) => return,
                Ok(Err(failure)) => failure,
                Err(_) => writer.panic_error(),
            };
            writer.queue.fail();
            (writer.completions)(Completion::Failed(failure));
        };
        let thread = threads::spawn_inside("raft-disk", work)?;
        Ok(DiskHandle { queue, thread: Some(thread), background_io })
    }
}

impl Disk for DiskHandle {
    fn submit(&self, batch: DiskBatch) {
        let mut state = self.queue.state.lock();
        if state.failed {
            return;
        }
        state.batches.push_back(batch);
        drop(state);
        self.queue.changed.notify_one();
    }

    fn submit_background(&self, seq: BackgroundSeq, op: BackgroundOp) {
        // Cannot fail: the thread ends only after the queue.
        self.background_io.give((seq, op));
    }
}

impl Drop for DiskHandle {
    fn drop(&mut self) {
        self.queue.state.lock().closed = true;
        self.queue.changed.notify_one();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl BatchQueue {
    /// Waits for batches, but not longer than `until`, and returns all of them. Returns `None` once the queue
    /// is closed and empty.
    fn take(&self, until: Instant) -> Option<VecDeque<DiskBatch>> {
        let mut state = self.state.lock();
        while state.batches.is_empty() && !state.closed && !self.changed.wait_until(&mut state, until) {}
        let is_over = state.batches.is_empty() && state.closed;
        (!is_over).then(|| std::mem::take(&mut state.batches))
    }

    /// Waits for some time. Returns false if the queue was closed.
    fn pause(&self, time: Duration) -> bool {
        let mut state = self.state.lock();
        let until = Instant::now() + time;
        while !state.closed && !self.changed.wait_until(&mut state, until) {}
        !state.closed
    }

    fn fail(&self) {
        let mut state = self.state.lock();
        state.failed = true;
        state.batches.clear();
    }
}

struct LogWriter {
    dir: Arc<DataDir>,
    preallocator: SegmentPreallocator,
    files: OpenFiles,
    metrics: Arc<NodeMetrics>,
    has_reserve: bool,
    /// Whether the full disk was reported.
    is_full: bool,
    /// Whether it was reported that the log is no longer at its path.
    is_gone: bool,
    /// When to check the log's path and the free space again.
    next_check: Instant,
    queue: Arc<BatchQueue>,
    completions: Arc<dyn Fn(Completion) + Send + Sync>,
}

impl LogWriter {
    fn run(&mut self) -> Result<(), DiskFailure> {
        loop {
            let now = Instant::now();
            let is_due = self.next_check <= now;
            if is_due {
                self.next_check = now + CHECK_INTERVAL;
                self.check_log_path();
            }
            if !self.is_gone {
                self.check_free_space(is_due);
            }
            let Some(batches) = self.queue.take(self.next_check) else { return Ok(()) };
            let Some(last) = batches.back() else { continue };
            let last = last.seq;
            for op in batches.iter().flat_map(|batch| &batch.ops) {
                self.execute(op)?;
            }
            if batches.iter().any(|batch| batch.sync) {
                let started = Instant::now();
                while let Err(failure) = self.files.flush(&self.dir) {
                    self.wait_for_space(failure)?;
                }
                self.metrics.synced(started.elapsed());
                // A sync of a deleted file succeeds. The replica must know before it acknowledges the batch.
                self.check_log_path();
            }
            (self.completions)(Completion::Persisted(last));
        }
    }

    fn execute(&mut self, op: &DiskOp) -> Result<(), DiskFailure> {
        match op {
            DiskOp::Prepare { file, size, head } => {
                self.files.forget(file);
                self.preallocator.request(file, *size, head);
                Ok(())
            }
            DiskOp::Write { file, .. } | DiskOp::Replace { file, .. } | DiskOp::Remove { file } => {
                if let DiskOp::Write { data, .. } = op {
                    self.preallocator.note_write(data.len());
                }
                self.wait_for(file)?;
                // Some file systems copy data on each write, so even a prepared segment may need space.
                while let Err(failure) = self.files.apply(&self.dir, op) {
                    self.wait_for_retry(failure)?;
                }
                Ok(())
            }
        }
    }

    /// Waits until a requested file exists. If it could not be created, the thread retries: the file was
    /// requested long ago, and has no data yet. If that fails too because the disk is full, the thread
    /// deletes the reserve, and finally waits until the operator has freed disk space.
    fn wait_for(&mut self, file: &str) -> Result<(), DiskFailure> {
        let mut attempts = 0;
        while let Err(failure) = self.preallocator.wait(file) {
            attempts += 1;
            if attempts > 1 {
                self.wait_for_retry(failure)?;
            }
            self.preallocator.retry_failed();
        }
        Ok(())
    }

    /// Waits until a failed operation can be retried. If the log has left its path, that is when it is back:
    /// the node must keep running, because its memory may have the last copy of the data.
    fn wait_for_retry(&mut self, failure: DiskFailure) -> Result<(), DiskFailure> {
        self.check_log_path();
        if !self.is_gone {
            return self.wait_for_space(failure);
        }
        while self.is_gone && self.queue.pause(CHECK_INTERVAL) {
            self.check_log_path();
        }
        if self.is_gone { Err(failure) } else { Ok(()) }
    }

    /// Waits until an operation that failed on a full disk can be retried. If the reserve would help, deletes
    /// it and returns at once. Otherwise returns after a pause. Returns the failure if it has another cause,
    /// or if the queue was closed.
    fn wait_for_space(&mut self, failure: DiskFailure) -> Result<(), DiskFailure> {
        if !failure.disk_full {
            return Err(failure);
        }
        self.report_full(failure.clone());
        let has_more_space = !failure.is_process_limit() && self.release_reserve();
        if has_more_space || self.queue.pause(CHECK_INTERVAL) { Ok(()) } else { Err(failure) }
    }

    /// Reports that the log has left its path, or is back.
    fn check_log_path(&mut self) {
        let missing = self.files.find_missing(&self.dir);
        if self.is_gone != missing.is_some() {
            self.is_gone = missing.is_some();
            // This report replaces that of a full disk.
            self.is_full = false;
            (self.completions)(missing.map_or(Completion::HasSpace, Completion::Full));
        }
    }

    /// Reports a full disk, and periodically checks for free space. Reports recovery once all files and the
    /// reserve exist. Does not report a disk on which only the reserve is missing.
    fn check_free_space(&mut self, is_due: bool) {
        let space_error = self.preallocator.space_error();
        if let Some(failure) = space_error.clone() {
            self.report_full(failure);
        }
        if self.preallocator.is_busy() {
            // Wait for the result.
        } else if space_error.is_none() && (self.has_reserve || self.dir.has_reserve()) {
            self.has_reserve = true;
            if std::mem::take(&mut self.is_full) {
                (self.completions)(Completion::HasSpace);
            }
        } else if is_due {
            match space_error {
                Some(_) => self.preallocator.retry_failed(),
                None => self.preallocator.request_reserve(),
            }
        }
    }

    fn report_full(&mut self, failure: DiskFailure) {
        if self.is_gone {
            return;
        }
        if !failure.is_process_limit() {
            // Deleted segments occupy disk space until they are closed.
            self.files.close_unused();
        }
        if !self.is_full {
            self.is_full = true;
            self.next_check = Instant::now() + CHECK_INTERVAL;
            (self.completions)(Completion::Full(failure));
        }
    }

    /// Deletes the reserve. Returns whether it existed.
    fn release_reserve(&mut self) -> bool {
        self.has_reserve = false;
        self.dir.release_reserve()
    }

    fn panic_error(&self) -> DiskFailure {
        DiskFailure {
            file: self.dir.path().display().to_string(),
            operation: Operation::Work,
            error: "the disk thread panicked (this is a bug)".to_owned(),
            disk_full: false,
        }
    }
}

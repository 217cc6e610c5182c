//! Creates segments before they are needed, on a separate thread.
//!
//! A segment is normally filled with zeros, so that a sync of the log changes no file system metadata. That
//! writes each byte twice, which costs large writes more than it saves. Their segments are only allocated.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_common::system::threads::JobThread;
use raft_core::disk::FileName;
use raft_fork::sync::{Condvar, Mutex};
use raft_platform::fs::{FileExt as _, allocate, remove_file, rename, sync_all, sync_data};
use raft_platform::permissions::create;

use super::data_dir::DataDir;
use super::file_names::RESERVE_FILE;
use super::open_files::failure;
use super::{DiskFailure, Operation};

/// How many zeros are written and synced at once. A sync of the log may have to wait for that many.
const CHUNK_BYTES: usize = 256 << 10;

/// A segment that is not filled after this time is only allocated. On a slow disk, the log or a stop would
/// have to wait for the remaining syncs.
const MAX_FILL_TIME: Duration = Duration::from_secs(3);

/// If the log's writes have at least this average size, the next segment is not filled with zeros.
const LARGE_WRITE_BYTES: u64 = 16 << 10;

/// How a segment gets its disk space. It reads as zeros either way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PreallocationMode {
    /// Zeros, synced in chunks while the log is in use.
    Zeros,
    /// Zeros with one sync, before the log is in use.
    ZerosAtOnce,
    AllocateOnly,
}

/// The writes to the log since the last segment was requested.
#[derive(Debug, Default)]
struct RecentWrites {
    count: u64,
    bytes: u64,
}

impl RecentWrites {
    fn add(&mut self, bytes: usize) {
        self.count += 1;
        self.bytes += bytes as u64;
    }

    /// Chooses how to fill the next segment, and starts counting again.
    fn take_fill(&mut self) -> PreallocationMode {
        let RecentWrites { count, bytes } = std::mem::take(self);
        if bytes >= count.max(1) * LARGE_WRITE_BYTES {
            PreallocationMode::AllocateOnly
        } else {
            PreallocationMode::Zeros
        }
    }
}

/// The thread that creates segments. Dropping it finishes all requests.
pub(super) struct SegmentPreallocator {
    thread: JobThread<Arc<PreallocationJob>>,
    /// The last request for each file that no operation has waited for.
    requested: BTreeMap<FileName, Arc<PreallocationJob>>,
    /// The last request for the reserve.
    reserve: Option<Arc<PreallocationJob>>,
    writes: RecentWrites,
}

struct PreallocationJob {
    file: FileName,
    size: u64,
    head: Bytes,
    fill: PreallocationMode,
    outcome: Mutex<Option<Result<(), DiskFailure>>>,
    done: Condvar,
}

impl SegmentPreallocator {
    pub(super) fn spawn(dir: Arc<DataDir>) -> io::Result<SegmentPreallocator> {
        let work = move |queue: Receiver<Arc<PreallocationJob>>| {
            for job in queue {
                let outcome = if job.file == RESERVE_FILE {
                    let made = dir.create_reserve();
                    made.map_err(|error| failure(&dir, RESERVE_FILE, Operation::Prepare, &error))
                } else {
                    prepare(&dir, &job.file, job.size, &job.head, job.fill)
                };
                *job.outcome.lock() = Some(outcome);
                job.done.notify_all();
            }
        };
        let thread = JobThread::spawn("raft-disk-prepare", work)?;
        Ok(SegmentPreallocator {
            thread,
            requested: BTreeMap::new(),
            reserve: None,
            writes: RecentWrites::default(),
        })
    }

    /// Notes the size of a write to the log.
    pub(super) fn note_write(&mut self, bytes: usize) {
        self.writes.add(bytes);
    }

    /// Requests a segment without waiting.
    pub(super) fn request(&mut self, file: &FileName, size: u64, head: &Bytes) {
        let fill = self.writes.take_fill();
        self.requested.insert(file.clone(), self.submit(file, size, head.clone(), fill));
    }

    /// Waits until a requested file exists. After a failure, the request stays: see
    /// [`SegmentPreallocator::retry_failed`].
    pub(super) fn wait(&mut self, file: &str) -> Result<(), DiskFailure> {
        let Some(job) = self.requested.get(file) else { return Ok(()) };
        let outcome = job.wait();
        if outcome.is_ok() {
            self.requested.remove(file);
        }
        outcome
    }

    /// Returns the error of a file that could not be created for lack of space.
    pub(super) fn space_error(&self) -> Option<DiskFailure> {
        self.requested.values().find_map(|job| job.disk_full_error())
    }

    /// Whether the thread is creating a file.
    pub(super) fn is_busy(&self) -> bool {
        self.requested.values().chain(&self.reserve).any(|job| job.outcome.lock().is_none())
    }

    /// Retries the failed requests.
    pub(super) fn retry_failed(&self) {
        for job in self.requested.values().filter(|job| job.has_failed()) {
            *job.outcome.lock() = None;
            self.start(job);
        }
    }

    /// Requests the reserve without waiting.
    pub(super) fn request_reserve(&mut self) {
        self.reserve = Some(self.submit(RESERVE_FILE, 0, Bytes::new(), PreallocationMode::AllocateOnly));
    }

    fn submit(&self, file: &str, size: u64, head: Bytes, fill: PreallocationMode) -> Arc<PreallocationJob> {
        let outcome = Mutex::new(None);
        let done = Condvar::new();
        let job = Arc::new(PreallocationJob { file: file.to_owned(), size, head, fill, outcome, done });
        self.start(&job);
        job
    }

    fn start(&self, job: &Arc<PreallocationJob>) {
        if !self.thread.give(job.clone()) {
            let error = "the thread that prepares segments has ended".to_owned();
            let file = job.file.clone();
            let operation = Operation::Prepare;
            *job.outcome.lock() = Some(Err(DiskFailure { file, operation, error, disk_full: false }));
        }
    }
}

impl PreallocationJob {
    fn wait(&self) -> Result<(), DiskFailure> {
        let mut outcome = self.outcome.lock();
        loop {
            if let Some(outcome) = &*outcome {
                return outcome.clone();
            }
            self.done.wait(&mut outcome);
        }
    }

    fn has_failed(&self) -> bool {
        matches!(*self.outcome.lock(), Some(Err(_)))
    }

    fn disk_full_error(&self) -> Option<DiskFailure> {
        let outcome = self.outcome.lock();
        outcome.as_ref()?.as_ref().err().filter(|failure| failure.disk_full).cloned()
    }
}

/// Creates a segment with `head`, followed by zeros. Its blocks are allocated, so later writes need no more
/// disk space. The file gets its name when it is durable.
pub(super) fn prepare(
    dir: &DataDir,
    file: &str,
    size: u64,
    head: &[u8],
    fill: PreallocationMode,
) -> Result<(), DiskFailure> {
    let made = create_filled(dir, file, size, head, fill);
    made.map_err(|error| {
        // Do not let the incomplete file use disk space.
        let _ = remove_file(dir.unfinished(file));
        failure(dir, file, Operation::Prepare, &error)
    })
}

fn create_filled(
    dir: &DataDir,
    name: &str,
    size: u64,
    head: &[u8],
    fill: PreallocationMode,
) -> io::Result<()> {
    let unfinished = dir.unfinished(name);
    let mut file = create(&unfinished)?;
    match fill {
        PreallocationMode::Zeros | PreallocationMode::ZerosAtOnce => {
            let began = Instant::now();
            file.write_all(head)?;
            let zeros = vec![0; CHUNK_BYTES];
            let mut length = head.len() as u64;
            while length < size {
                if began.elapsed() >= MAX_FILL_TIME {
                    return create_filled(dir, name, size, head, PreallocationMode::AllocateOnly);
                }
                let piece = usize::try_from(size - length).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
                file.write_all(&zeros[..piece])?;
                if fill == PreallocationMode::Zeros {
                    sync_data(&file)?;
                }
                length += piece as u64;
            }
        }
        PreallocationMode::AllocateOnly => {
            allocate(&file, size)?;
            file.write_all_at(head, 0)?;
        }
    }
    sync_all(&file)?;
    rename(&unfinished, dir.file(name))?;
    dir.sync_directory()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_segments_for_small_writes_are_filled_with_zeros() {
        let mut writes = RecentWrites::default();
        assert_eq!(writes.take_fill(), PreallocationMode::Zeros);
        [1 << 20, 40, 1 << 20, 40].into_iter().for_each(|bytes| writes.add(bytes));
        assert_eq!(writes.take_fill(), PreallocationMode::AllocateOnly);
        (0..1000).for_each(|_| writes.add(8000));
        assert_eq!(writes.take_fill(), PreallocationMode::Zeros);
    }

    #[test]
    fn a_segment_has_the_same_content_with_every_fill() {
        let root = tempfile::tempdir().unwrap();
        let dir = DataDir::open(root.path()).unwrap();
        for fill in
            [PreallocationMode::Zeros, PreallocationMode::ZerosAtOnce, PreallocationMode::AllocateOnly]
        {
            prepare(&dir, "segment", 5000, b"head", fill).unwrap();
            assert_eq!(fs::read(dir.file("segment")).unwrap(), [&b"head"[..], &[0; 4996]].concat());
        }
    }
}

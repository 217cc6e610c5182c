//! The disk of a real node: executes the replica's disk operations on files.
//!
//! [`DataDir`] is the locked directory, from which recovery reads. [`DiskThread`] then executes the batches.
//! While it syncs, more batches queue up, and one sync covers all of these (group commit). A separate thread
//! handles snapshot files, so that batches do not wait for them.
//!
//! If an operation fails because the disk is full, the thread retries until there is space. But it never
//! syncs the same file again: after a failed sync, the kernel may drop the unwritten data and report success
//! for the next sync. So the thread writes the data to a new file instead. Any other failure stops the disk
//! permanently.
//!
//! Writes to an open file succeed even after somebody has deleted or moved it. So the thread checks twice a
//! second that the next start would find the log. If not, the node's memory may have the last copy of the
//! data. The node therefore continues as with a full disk: it accepts no commands as a leader, but serves
//! backups. An operation that needs the path, such as opening the next segment, waits until the log is back.

use std::{fmt, io};

use raft_core::disk::{BackgroundOp, BackgroundOutcome, BackgroundSeq, DiskBatch, DiskFault, WriteSeq};

pub(crate) mod atomic_replace;
mod data_dir;
pub(crate) mod file_names;
mod memory;
pub mod offline;
mod open_files;
mod preallocate;
pub(crate) mod recorder;
mod reserved_space;
mod snapshot_io;
mod thread;

#[cfg(test)]
#[cfg(unix)]
mod permission_tests;
#[cfg(test)]
mod tests;

pub use data_dir::{DataDir, DataDirError, ReadOnlyDir};
pub use memory::MemoryDisk;
pub(crate) use memory::MemoryFiles;
pub use thread::{DiskHandle, DiskThread};

/// Executes batches in the order in which they are submitted.
pub trait Disk: Send {
    /// Submits a batch without waiting. Does nothing after a failure.
    fn submit(&self, batch: DiskBatch);

    /// Submits an operation on a snapshot file without waiting. It runs independently of the batches.
    fn submit_background(&self, seq: BackgroundSeq, op: BackgroundOp);

    /// Whether the disk stores batches. If not, each batch is done at once, and need not be submitted.
    fn keeps_log(&self) -> bool {
        true
    }
}

/// A report of the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Completion {
    /// All batches up to this one are done. Those with `sync`, and everything submitted before them, are
    /// durable.
    Persisted(WriteSeq),
    /// An operation on a snapshot file is done or has failed. This does not concern the batches.
    Background {
        /// The operation's number.
        seq: BackgroundSeq,
        /// The operation's result.
        outcome: BackgroundOutcome,
    },
    /// The disk is full. Usually a new segment cannot be prepared. No data is lost: writes to prepared
    /// segments continue as long as the file system allows them, and the rest follows when there is space.
    /// Also reported, without `disk_full`, if the log is no longer at its path.
    Full(DiskFailure),
    /// There is enough disk space again, or the log is back at its path.
    HasSpace,
    /// An operation of a batch failed. The disk does and reports nothing more.
    Failed(DiskFailure),
}

/// An operation that failed, as a message for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot {operation} {file}: {error}{}", self.advice())]
pub struct DiskFailure {
    /// The file, with its directory.
    pub file: String,
    /// The operation.
    pub operation: Operation,
    /// The operating system's message.
    pub error: String,
    /// Whether the cause is a full disk, a quota, or a limit on the size or number of files.
    pub disk_full: bool,
}

/// Replaces the operating system's message "File too large".
const FILE_SIZE_LIMIT: &str = "the file would be larger than this process may make files (ulimit -f)";
/// Replaces "Too many open files".
const NO_DESCRIPTORS: &str = "this process may not open more files (ulimit -n)";
/// The error of a directory or segment that is open, but no longer at its path.
const GONE: &str = "it was deleted, moved or replaced while the node ran";

impl DiskFailure {
    /// Whether a limit of this process is the cause. More disk space would not help.
    fn is_process_limit(&self) -> bool {
        [FILE_SIZE_LIMIT, NO_DESCRIPTORS].contains(&&*self.error)
    }

    /// The cause of a [`Completion::Full`].
    pub(crate) fn fault(&self) -> DiskFault {
        match (self.disk_full, self.is_process_limit()) {
            (false, _) => DiskFault::DirectoryGone,
            (true, false) => DiskFault::NoSpace,
            (true, true) => DiskFault::ProcessLimit,
        }
    }

    fn advice(&self) -> &'static str {
        match self.fault() {
            DiskFault::NoSpace => ". Free up space on this disk: nothing acknowledged is lost",
            DiskFault::ProcessLimit => {
                ". Raise the limit, with prlimit while the process runs: nothing acknowledged is lost"
            }
            _ => "",
        }
    }
}

/// An operation on a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Open the file.
    Open,
    /// Create a segment that is filled with zeros.
    Prepare,
    /// Write to the file.
    Write,
    /// Sync the file.
    Flush,
    /// Replace the file's content.
    Replace,
    /// Remove the file.
    Remove,
    /// Anything else: the disk thread itself has failed.
    Work,
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Operation::Open => "open",
            Operation::Prepare => "prepare",
            Operation::Write => "write to",
            Operation::Flush => "flush",
            Operation::Replace => "replace",
            Operation::Remove => "remove",
            Operation::Work => "continue writing to",
        })
    }
}

/// Treats the removal of something that does not exist as a success.
fn ignore_not_found(removed: io::Result<()>) -> io::Result<()> {
    removed.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

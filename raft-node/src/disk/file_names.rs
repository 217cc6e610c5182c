//! The names of files in a data directory.

use raft_core::disk::SnapshotFile;
use raft_core::log::{IDENTITY_FILE, SegmentNumber};

/// The file that the server's process locks.
pub(crate) const LOCK_FILE: &str = "lock";

/// The file that reserves disk space for times when the disk is full.
pub(super) const RESERVE_FILE: &str = "reserve";

/// The prefix of the files in which Python's workers agree on the code that hosts the node.
pub(super) const WORKERS: &str = "workers-code.";

/// The suffix of a file that is not complete.
pub(super) const TEMP_SUFFIX: &str = ".tmp";

/// The directory with the present and the previous recording.
pub(crate) const RECORDING: &str = "recording";

/// The prefix of the directory in which a state machine keeps its state. Its name follows.
pub(crate) const DATABASE: &str = "database-";

/// The prefix of a recording that a user has saved.
pub(crate) const REQUESTED_RECORDING: &str = "recording-";

/// The prefix of a recording that was saved when a node failed.
pub(crate) const FAILURE_RECORDING: &str = "failed-";

/// The suffix of all saved recordings.
pub(crate) const SAVED_RECORDING: &str = ".raftrec";

/// Whether this is a file of the replica: its identity, a segment or a snapshot.
pub(crate) fn is_log_file(name: &str) -> bool {
    name == IDENTITY_FILE
        || SegmentNumber::from_file_name(name).is_some()
        || SnapshotFile::from_file_name(name).is_some()
}

pub(super) fn is_temp_file(name: &str) -> bool {
    name.strip_suffix(TEMP_SUFFIX).is_some_and(|name| is_log_file(name) || name == RESERVE_FILE)
}

/// Whether this is a saved recording.
pub(super) fn is_saved_recording(name: &str) -> bool {
    name.ends_with(SAVED_RECORDING)
        && (name.starts_with(REQUESTED_RECORDING) || name.starts_with(FAILURE_RECORDING))
}

//! The health of a server's disk. `replica/disk_health.rs` measures it, and consensus acts on it.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::types::Time;

/// Why a server cannot extend its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum DiskFault {
    /// There is no space for the next segment.
    NoSpace,
    /// The log is no longer at its path. Writes to it still succeed, but a restart would lose them.
    DirectoryGone,
    /// The process has reached its limit on the number or the size of files.
    ProcessLimit,
}

/// The health of a server's disk, as far as its replica can tell.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskHealth {
    /// When the disk received the batch that it has not answered. Set once the maximum election timeout has
    /// passed since.
    pub hung_since: Option<Time>,
    /// Why the disk has no space, as a message for the operator.
    pub full: Option<String>,
    /// The cause that `full` describes.
    pub(crate) fault: Option<DiskFault>,
    /// When a leader with a full disk next tries to free space and to transfer leadership.
    pub(crate) retry_at: Time,
    /// How many more snapshots the leader may take to free space.
    pub(crate) snapshots_left: u8,
}

impl DiskHealth {
    /// Why the log cannot be extended, if it cannot.
    #[must_use]
    pub fn fault(&self) -> Option<DiskFault> {
        self.fault
    }

    /// Whether the fault is [`DiskFault::DirectoryGone`].
    #[must_use]
    pub fn is_gone(&self) -> bool {
        self.fault == Some(DiskFault::DirectoryGone)
    }

    /// Whether the disk is not answering, so that a new write may wait for an unknown time.
    #[must_use]
    pub fn is_hung(&self) -> bool {
        self.hung_since.is_some()
    }

    /// Whether the disk has no space for the log's next segment.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.full.is_some()
    }
}

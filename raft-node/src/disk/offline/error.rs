//! The errors of working with data directories of stopped nodes.

use std::io;
use std::path::PathBuf;

use raft_core::log::{LogConflict, RebuildError, RecoveryError};
use raft_core::types::{ClusterId, NodeId};

use super::snapshot_copy::CopyError;
use crate::disk::{DataDirError, DiskFailure};

/// Why an operation on data directories failed. Each message is one line and says what to do. Nothing was
/// changed unless the message says so.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    /// The directory is not a data directory.
    #[error(
        "{path} is not a data directory: there is no identity file in it. Correct the path, or leave it out"
    )]
    NoDataDirectory {
        /// The directory.
        path: PathBuf,
    },
    /// The directory cannot be opened, for example because a running node uses it.
    #[error(transparent)]
    Directory(#[from] DataDirError),
    /// The directory's log is corrupt.
    #[error(
        "{path}: {error}. To recover without this member, leave its directory out", path = path.display()
    )]
    Damaged {
        /// The directory.
        path: PathBuf,
        /// The corruption.
        error: Box<RecoveryError>,
    },
    /// The member never had contact with its cluster.
    #[error(
        "{path} holds no entry of any cluster: {node_id} had not met the other members. Leave this directory out",
        path = path.display()
    )]
    Blank {
        /// The directory.
        path: PathBuf,
        /// The member.
        node_id: NodeId,
    },
    /// Two directories belong to the same member.
    #[error(
        "{} and {} are both directories of {node_id}: give the one it used last",
        paths.0.display(), paths.1.display()
    )]
    Twice {
        /// The member.
        node_id: NodeId,
        /// Both directories.
        paths: Box<(PathBuf, PathBuf)>,
    },
    /// The directories belong to different clusters.
    #[error(
        "{} belong to different clusters, {} and {}: give those of one cluster", list(&.0), .0[0].1, .0[1].1
    )]
    OtherCluster(Box<[(PathBuf, ClusterId); 2]>),
    /// A recovery was interrupted after it had moved only some of the directories to the new cluster.
    #[error(
        "a recovery of these directories was interrupted before it reached {}: to complete it, repeat the \
         same command with --yes", .path.display()
    )]
    Interrupted {
        /// A directory that still belongs to the old cluster.
        path: PathBuf,
    },
    /// The logs cannot belong to the same cluster.
    #[error(
        "{0}. Their histories cannot be merged: choose the one to keep, and give only that member's directory"
    )]
    Contradiction(#[from] LogConflict),
    /// The log lacks the information that a new cluster needs.
    #[error("{path}: {error}", path = path.display())]
    Useless {
        /// The directory.
        path: PathBuf,
        /// What is missing.
        error: RebuildError,
    },
    /// A snapshot is incomplete or unreadable.
    #[error("{}: {error}", path.display())]
    Backup {
        /// The file, or its directory.
        path: PathBuf,
        /// The reason.
        error: CopyError,
    },
    /// The file is not a complete backup.
    #[error("{cause}. {advice}")]
    NoBackup {
        /// The reason, with the file.
        cause: String,
        /// What to do.
        advice: String,
    },
    /// The directory already contains a node's data.
    #[error("{} already holds a node's data: restore the backup into a new directory", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// A member of the new cluster has no data directory here.
    #[error(
        "--peers names {node_id}, but no --data-dir is its directory, and every first member of the new \
         cluster needs one: leave {node_id} out, and add it once the cluster runs"
    )]
    NoDirectoryOf {
        /// The member.
        node_id: NodeId,
    },
    /// The old cluster still has a quorum, so there is no need to recover.
    #[error(
        "{} of the cluster's {members} members are here, which is a majority: start them, and the cluster \
         continues without loss. If it cannot continue and you know why, give --force",
        here
    )]
    Majority {
        /// How many members were given.
        here: usize,
        /// How many members the cluster has.
        members: usize,
    },
    /// The new data could not be written.
    #[error("{0}. The directories were not changed")]
    Write(#[from] DiskFailure),
    /// The operating system reported an error.
    #[error("cannot {what} {path}: {source}. {then}", path = path.display())]
    System {
        /// The failed operation.
        what: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
        /// The state of the directories after the error.
        then: &'static str,
    },
}

fn list(two: &[(PathBuf, ClusterId); 2]) -> String {
    format!("{} and {}", two[0].0.display(), two[1].0.display())
}

//! Why a snapshot's file cannot be used.

use alloc::format;
use alloc::string::{String, ToString as _};

use super::format::FORMAT_VERSION;
use crate::disk::{ADVICE, FileName};
use crate::types::Level;

/// Why a snapshot must not be used. Each message names the file, the offset if there is one, and what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// A part of the file is corrupt.
    #[error("{}. {ADVICE}", self.cause())]
    Damaged {
        /// The snapshot.
        file: FileName,
        /// Offset of the corrupt part, in bytes.
        offset: u64,
        /// The reason.
        what: &'static str,
    },
    /// The file has no end mark.
    #[error("{}. {ADVICE}", self.cause())]
    CutShort {
        /// The snapshot.
        file: FileName,
        /// The file's length in bytes.
        length: u64,
    },
    /// Another version of the program wrote the file.
    #[error(
        "{file} is written in snapshot format {found}; this build reads format {FORMAT_VERSION}. \
         Start the version of the program that wrote it, or one that reads both"
    )]
    Version {
        /// The snapshot.
        file: FileName,
        /// The file's format version.
        found: u32,
    },
    /// The snapshot belongs to a cluster at a level that this build does not understand.
    #[error(
        "{file} has cluster version {found}, and this build supports versions up to {}. \
         Use the release that wrote it, or a later one",
        Level::LATEST
    )]
    Level {
        /// The snapshot.
        file: FileName,
        /// The cluster's level.
        found: Level,
    },
}

impl SnapshotError {
    /// The message without its last sentence, which is advice about a server's own snapshot and does not fit
    /// a backup.
    #[must_use]
    pub fn cause(&self) -> String {
        match self {
            SnapshotError::Damaged { file, offset, what } => {
                format!("{file} is corrupt at offset {offset}: {what}")
            }
            SnapshotError::CutShort { file, length } => {
                format!("{file} ends at offset {length}, before its end mark")
            }
            SnapshotError::Version { .. } | SnapshotError::Level { .. } => self.to_string(),
        }
    }
}

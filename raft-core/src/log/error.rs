//! Why a data directory cannot be used.

use alloc::boxed::Box;

use super::format::{FORMAT_VERSION, FrameSeq, SEGMENT_HEADER};
use super::identity::IdentityError;
use crate::disk::{ADVICE, FileName, ReadError};
use crate::types::{Incarnation, Level, LogIndex, NodeId, Term};

/// Why a server must not use a data directory as it is. Each message names the file, the offset if there is
/// one, and what to do. Recovery has changed nothing on the disk.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryError {
    /// The operating system could not read a file.
    #[error(
        "{0}. Nothing was changed. If the files belong to another user than the one that runs the server, \
         correct that (chown -R), and start again. If the disk fails: {ADVICE}"
    )]
    Read(#[from] ReadError),

    /// The identity file is corrupt or has another format version.
    #[error("identity: {problem}. {}", advice_for_identity(problem))]
    Identity {
        /// What is wrong with it.
        problem: IdentityError,
    },

    /// The directory belongs to another server.
    #[error(
        "this directory belongs to {found}, and the server is configured as {expected}: \
         give {expected} a data directory of its own, or start the server as {found}"
    )]
    WrongNode {
        /// The owner of the directory.
        found: NodeId,
        /// The server that was started on it.
        expected: NodeId,
    },

    /// The directory has log segments that hold data, but no identity file.
    #[error("the file identity is missing, although {file} holds data. {ADVICE}")]
    IdentityMissing {
        /// A segment.
        file: FileName,
    },

    /// A segment has another format version.
    #[error(
        "{file} is written in format {found}; this build reads format {FORMAT_VERSION}. \
         Start the version of the program that wrote it, or one that reads both"
    )]
    Version {
        /// The segment.
        file: FileName,
        /// Its format.
        found: u32,
    },

    /// A segment is missing.
    #[error("{file} is missing. {ADVICE}")]
    SegmentMissing {
        /// The segment.
        file: FileName,
    },

    /// The beginning of the log was removed, and no snapshot covers it.
    #[error(
        "{file} is missing: the log begins with entry {first}, and the last snapshot ends with entry \
         {snapshot}. {ADVICE}"
    )]
    BeginningMissing {
        /// The segment before the first existing one.
        file: FileName,
        /// The first existing entry.
        first: LogIndex,
        /// The last entry that the snapshot covers.
        snapshot: LogIndex,
    },

    /// A snapshot's file is missing, but the log needs it.
    #[error("{file} is missing, although the log says that it was complete. {ADVICE}")]
    SnapshotMissing {
        /// The snapshot's file.
        file: FileName,
    },

    /// The first segment has no readable frame, and the segments before it were removed.
    #[error(
        "{file} is corrupt at offset {SEGMENT_HEADER}: its first frame is unreadable, and the segments \
         before it are gone. {ADVICE}"
    )]
    FirstFrame {
        /// The segment.
        file: FileName,
    },

    /// The header of a segment in use is unreadable.
    #[error("{file} is corrupt at offset 0: its header is unreadable. {ADVICE}")]
    SegmentHeader {
        /// The segment.
        file: FileName,
    },

    /// A segment in use has the wrong length: something truncated or extended it.
    #[error("{file} is {length} bytes long, but was created with {expected}. {ADVICE}")]
    SegmentLength {
        /// The segment.
        file: FileName,
        /// Its length in bytes.
        length: u64,
        /// The length in its header.
        expected: u64,
    },

    /// The file name and the header of a segment name different numbers.
    #[error("{file} holds segment {found}: it was renamed or copied. {ADVICE}")]
    SegmentNumber {
        /// The segment.
        file: FileName,
        /// The number in the header.
        found: u64,
    },

    /// The segment belongs to another data directory.
    #[error(
        "{file} comes from another data directory (incarnation {found}, this one is {expected}). {ADVICE}"
    )]
    WrongIncarnation {
        /// The segment.
        file: FileName,
        /// The incarnation in the segment.
        found: Incarnation,
        /// The incarnation of this directory.
        expected: Incarnation,
    },

    /// A frame that was durable is unreadable.
    #[error(
        "{file} is corrupt at offset {offset}: frame {frame} is unreadable, and {} at offset {} \
         shows that it had been stored safely. {ADVICE}", .witness.0, .witness.1
    )]
    Damaged {
        /// The segment.
        file: FileName,
        /// Offset of the frame in bytes.
        offset: u64,
        /// The frame.
        frame: FrameSeq,
        /// File and offset of a later frame that proves it.
        witness: Box<(FileName, u64)>,
    },

    /// A valid frame has the wrong number for its place.
    #[error("{file} holds frame {found} at offset {offset}, where frame {expected} belongs. {ADVICE}")]
    FrameGap {
        /// The segment.
        file: FileName,
        /// Offset of the frame in bytes.
        offset: u64,
        /// Its number.
        found: FrameSeq,
        /// The number expected there.
        expected: FrameSeq,
    },

    /// A valid frame holds records that this build does not know.
    #[error(
        "{file}: the frame at offset {offset} is whole, but holds records this build cannot read. \
         Start the version of the program that wrote it"
    )]
    UnknownRecord {
        /// The segment.
        file: FileName,
        /// Offset of the frame in bytes.
        offset: u64,
    },

    /// The cluster runs at a level that this build does not understand.
    #[error(
        "{file} belongs to a cluster at cluster version {found}, and this build supports versions up to \
         {}. Start the release that ran here last, or a later one",
        Level::LATEST
    )]
    Level {
        /// The segment.
        file: FileName,
        /// The cluster's level.
        found: Level,
    },

    /// An entry's index does not continue the log.
    #[error(
        "{file}: the frame at offset {offset} holds entry {found}, and the log before it ends with \
         entry {last}. {ADVICE}"
    )]
    EntryGap {
        /// The segment.
        file: FileName,
        /// Offset of the frame in bytes.
        offset: u64,
        /// The index of the entry.
        found: LogIndex,
        /// The last index before it.
        last: LogIndex,
    },

    /// No server can have stored this term here: terms never fall along the log, and no server reaches a term
    /// that high.
    #[error(
        "{file}: the frame at offset {offset} holds term {found} where the log before it allows {min} to \
         {max}. {ADVICE}"
    )]
    Term {
        /// The segment.
        file: FileName,
        /// Offset of the frame in bytes.
        offset: u64,
        /// The term.
        found: Term,
        /// The lowest possible term.
        min: Term,
        /// The highest possible term.
        max: Term,
    },

    /// The last entry's term is higher than the stored term, so the server has lost its vote in that term.
    #[error(
        "entry {entry} is of term {found}, but this server's stored term is {term}: it has lost a vote. \
         {ADVICE}"
    )]
    EntryAhead {
        /// The last entry.
        entry: LogIndex,
        /// The term of the entry.
        found: Term,
        /// The term in the hard state.
        term: Term,
    },
}

fn advice_for_identity(error: &IdentityError) -> &'static str {
    match error {
        IdentityError::Damaged(_) => ADVICE,
        IdentityError::Version { .. } => "Start the version of the program that wrote it",
    }
}

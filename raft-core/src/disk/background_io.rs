//! Background operations on snapshot files and on old parts of the log, one at a time.
//!
//! They never delay writes to the log, and no client waits for them. So if one fails, only its purpose fails,
//! for example the snapshot being written, and the replica continues.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::FileName;
use crate::types::EntryId;

/// The number of a background operation. A replica counts them from 1, without gaps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BackgroundSeq(pub u64);

/// One operation. The replica requests the next one only after the last was answered.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum BackgroundOp {
    /// Creates `file`, or empties an existing one. Its name is durable once any of its content was flushed.
    Create {
        /// The file.
        file: FileName,
    },
    /// Writes a part of an existing file. A power failure may lose any part of what was not flushed.
    Write {
        /// The file.
        file: FileName,
        /// Offset in bytes, at most the file's length.
        offset: u64,
        /// The bytes to write.
        data: Bytes,
        /// Whether to flush (fdatasync) this write and all earlier ones. The replica leaves only a few
        /// megabytes unflushed, because flushes of the log may have to wait for them.
        sync: bool,
    },
    /// Truncates a file to this length, makes it durable and renames it atomically. After a crash, the
    /// complete file has either name.
    Finish {
        /// The file.
        file: FileName,
        /// The bytes to keep: at most the file's length.
        length: u64,
        /// The new name. An existing file of that name is replaced.
        name: FileName,
    },
    /// Reads a part of a file. Returns fewer bytes at the end of the file, and none after it.
    Read {
        /// The file.
        file: FileName,
        /// Offset in bytes.
        offset: u64,
        /// How many bytes to read.
        length: u32,
    },
    /// Removes a file. The removal is durable.
    Remove {
        /// The file. It need not exist.
        file: FileName,
    },
    /// Reads entries of the log: [`crate::log::execute_log_read`].
    Entries {
        /// The segments to search, at least one.
        files: Vec<FileName>,
        /// The first entry.
        first: EntryId,
        /// About how many bytes to read.
        max_bytes: u32,
    },
}

impl BackgroundOp {
    /// The file to read or change, or the first of several.
    #[must_use]
    pub fn file(&self) -> &FileName {
        static NONE: FileName = FileName::new();
        match self {
            BackgroundOp::Entries { files, .. } => files.first().unwrap_or(&NONE),
            BackgroundOp::Create { file }
            | BackgroundOp::Write { file, .. }
            | BackgroundOp::Finish { file, .. }
            | BackgroundOp::Read { file, .. }
            | BackgroundOp::Remove { file } => file,
        }
    }

    /// Executes the operation on a directory in memory, where everything is durable at once.
    ///
    /// # Errors
    /// When the file does not exist or is too short, as on a real disk.
    pub fn carry_out(&self, files: &mut BTreeMap<FileName, Vec<u8>>) -> BackgroundOutcome {
        let missing =
            || BackgroundError { kind: BackgroundErrorKind::NotFound, reason: "no such file".to_string() };
        match self {
            BackgroundOp::Create { file } => drop(files.insert(file.clone(), Vec::new())),
            BackgroundOp::Write { file, offset, data, .. } => {
                let content = files.get_mut(file).ok_or_else(missing)?;
                let offset = within(*offset, content)?;
                let end = offset + data.len();
                content.resize(content.len().max(end), 0);
                content[offset..end].copy_from_slice(data);
            }
            BackgroundOp::Finish { file, length, name } => {
                let content = files.get(file).ok_or_else(missing)?;
                let length = within(*length, content)?;
                let mut content = files.remove(file).unwrap_or_default();
                content.truncate(length);
                content.shrink_to_fit();
                files.insert(name.clone(), content);
            }
            BackgroundOp::Read { file, offset, length } => {
                let content = files.get(file).ok_or_else(missing)?;
                let start = usize::try_from(*offset).unwrap_or(usize::MAX).min(content.len());
                let length = usize::try_from(*length).unwrap_or(usize::MAX);
                let end = start.saturating_add(length).min(content.len());
                return Ok(Bytes::copy_from_slice(&content[start..end]));
            }
            BackgroundOp::Remove { file } => drop(files.remove(file)),
            BackgroundOp::Entries { .. } => {
                let reason = "a directory in memory has no log".to_string();
                return Err(BackgroundError { kind: BackgroundErrorKind::NotFound, reason });
            }
        }
        Ok(Bytes::new())
    }
}

/// Checks that an offset lies within a file.
fn within(offset: u64, content: &[u8]) -> Result<usize, BackgroundError> {
    usize::try_from(offset).ok().filter(|&offset| offset <= content.len()).ok_or_else(|| BackgroundError {
        kind: BackgroundErrorKind::Other,
        reason: format!("byte {offset} is beyond the end of the file, which has {}", content.len()),
    })
}

/// The result of an operation: the bytes that a read returned, empty for other operations.
pub type BackgroundOutcome = Result<Bytes, BackgroundError>;

/// Why an operation failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{reason}")]
pub struct BackgroundError {
    /// The kind of failure.
    pub kind: BackgroundErrorKind,
    /// A message for the operator, naming the file.
    pub reason: String,
}

/// Kinds of failure that the replica handles differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackgroundErrorKind {
    /// The file does not exist.
    NotFound,
    /// The disk is full or a quota is used up. There may be space later.
    NoRoom,
    /// Any other failure.
    Other,
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "snapshot-1.part";

    fn write(offset: u64, data: &'static [u8]) -> BackgroundOp {
        BackgroundOp::Write { file: FILE.into(), offset, data: Bytes::from_static(data), sync: false }
    }

    fn read(file: &str, offset: u64, length: u32) -> BackgroundOp {
        BackgroundOp::Read { file: file.into(), offset, length }
    }

    #[test]
    fn a_file_is_written_finished_and_read() {
        let mut files = BTreeMap::new();
        let mut done = |op: BackgroundOp| op.carry_out(&mut files);
        for op in [BackgroundOp::Create { file: FILE.into() }, write(0, b"abcd"), write(2, b"xyz")] {
            assert_eq!(done(op), Ok(Bytes::new()));
        }
        assert_eq!(done(read(FILE, 1, 3)), Ok(Bytes::from_static(b"bxy")));
        assert_eq!(done(read(FILE, 4, 9)), Ok(Bytes::from_static(b"z")), "no more than there is");
        assert_eq!(done(read(FILE, 9, u32::MAX)), Ok(Bytes::new()));
        let finish = |length| BackgroundOp::Finish { file: FILE.into(), length, name: "snapshot-1".into() };
        assert_eq!(done(finish(6)).unwrap_err().kind, BackgroundErrorKind::Other, "longer than it is");
        assert_eq!(done(finish(4)), Ok(Bytes::new()));
        assert_eq!(done(read("snapshot-1", 0, 9)), Ok(Bytes::from_static(b"abxy")));
        assert_eq!(done(read(FILE, 0, 1)).unwrap_err().kind, BackgroundErrorKind::NotFound);
    }

    #[test]
    fn a_failed_operation_changes_nothing() {
        let mut files = BTreeMap::new();
        let mut kind = |op: BackgroundOp| op.carry_out(&mut files).err().map(|error| error.kind);
        assert_eq!(kind(write(0, b"a")), Some(BackgroundErrorKind::NotFound));
        assert_eq!(kind(BackgroundOp::Create { file: FILE.into() }), None);
        assert_eq!(kind(write(1, b"a")), Some(BackgroundErrorKind::Other), "it would leave a hole");
        assert_eq!(kind(BackgroundOp::Remove { file: FILE.into() }), None);
        assert_eq!(kind(BackgroundOp::Remove { file: FILE.into() }), None, "its absence is not an error");
        assert!(files.is_empty());
    }
}

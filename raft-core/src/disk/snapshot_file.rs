//! The names of snapshot files.

use alloc::format;

use serde::{Deserialize, Serialize};

use super::{FileName, file_number};
use crate::types::{EntryId, LogIndex};

/// The suffix of an incomplete snapshot file.
const PART: &str = ".part";

/// A snapshot file, named after the last log index that the snapshot covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SnapshotFile {
    /// A complete file: `snapshot-` and twenty digits.
    Whole(LogIndex),
    /// The first part of a file, of any length. It has the same name with `.part` added.
    Part(LogIndex),
}

impl SnapshotFile {
    /// The last log index that the snapshot covers.
    #[must_use]
    pub(crate) fn index(self) -> LogIndex {
        let (SnapshotFile::Whole(index) | SnapshotFile::Part(index)) = self;
        index
    }

    /// The name in the data directory.
    #[must_use]
    pub fn file_name(self) -> FileName {
        let part = if matches!(self, SnapshotFile::Part(_)) { PART } else { "" };
        format!("snapshot-{:020}{part}", self.index().0)
    }

    /// Parses a file name; `None` if it is not a snapshot's.
    #[must_use]
    pub fn from_file_name(name: &str) -> Option<SnapshotFile> {
        let rest = name.strip_prefix("snapshot-")?;
        Some(match rest.strip_suffix(PART) {
            Some(digits) => SnapshotFile::Part(LogIndex(file_number(digits)?)),
            None => SnapshotFile::Whole(LogIndex(file_number(rest)?)),
        })
    }
}

/// A snapshot file without a record in the log: a complete one, or a part that a server was writing or
/// receiving when its process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct UnrecordedSnapshot {
    /// The file.
    pub file: SnapshotFile,
    /// The last entry that the snapshot covers, according to the file's header.
    pub snapshot: EntryId,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_they_are_written() {
        for file in [1, 7, u64::MAX]
            .map(LogIndex)
            .into_iter()
            .flat_map(|index| [SnapshotFile::Whole(index), SnapshotFile::Part(index)])
        {
            assert_eq!(SnapshotFile::from_file_name(&file.file_name()), Some(file));
        }
        let whole = SnapshotFile::Whole(LogIndex(12)).file_name();
        assert_eq!(whole, "snapshot-00000000000000000012");
        assert_eq!(SnapshotFile::Part(LogIndex(12)).file_name(), format!("{whole}.part"));
    }

    #[test]
    fn other_names_are_not_snapshots() {
        for name in [
            "snapshot-12",
            "snapshot-00000000000000000000",
            "snapshot-99999999999999999999",
            "snapshot-00000000000000000012.tmp",
            "snapshot-0000000000000000001x",
            "log-00000000000000000012",
            "snapshot-00000000000000000012.part.part",
        ] {
            assert_eq!(SnapshotFile::from_file_name(name), None, "{name}");
        }
    }
}

//! Reads single entries of a log that is in use.

use alloc::string::ToString;
use alloc::vec::Vec;

use super::Record;
use super::format::{SEGMENT_HEADER, SegmentHeader, SegmentNumber};
use super::records::{self, PayloadError};
use super::segment::Segment;
use crate::disk::{
    BackgroundError, BackgroundErrorKind, BackgroundOp, BackgroundOutcome, FileName, ReadDisk, ReadError,
};
use crate::encoding;
use crate::entry::Entry;
use crate::types::{EntryId, LogIndex};

/// Where entries are that are not in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredEntries {
    /// The first of them.
    pub first: EntryId,
    /// The segments that may have it. There are several if it took the place of another entry.
    pub files: Vec<FileName>,
}

/// Reads an entry and those that follow it in the same segment, until they cost `max` bytes together. Empty
/// if no segment has the entry. Entries after the first may have been replaced in a later segment, so compare
/// their terms.
///
/// # Errors
/// When a segment cannot be read.
pub fn read_entries(
    disk: &dyn ReadDisk,
    stored: &StoredEntries,
    max: usize,
) -> Result<Vec<Entry>, ReadError> {
    for file in &stored.files {
        let found = find(disk, file, stored.first, max)?;
        if !found.is_empty() {
            return Ok(found);
        }
    }
    Ok(Vec::new())
}

/// Executes [`BackgroundOp::Entries`]. Returns the entries as one sequence in postcard's encoding. Returns
/// `None` for any other operation.
pub fn execute_log_read(disk: &dyn ReadDisk, op: &BackgroundOp) -> Option<BackgroundOutcome> {
    let BackgroundOp::Entries { files, first, max_bytes } = op else { return None };
    let stored = StoredEntries { first: *first, files: files.clone() };
    Some(match read_entries(disk, &stored, *max_bytes as usize) {
        Ok(entries) => Ok(encoding::append(&entries, Vec::new()).into()),
        Err(error) => Err(BackgroundError { kind: BackgroundErrorKind::Other, reason: error.to_string() }),
    })
}

/// Why a segment is not read any further.
struct StopReason;

impl From<PayloadError> for StopReason {
    fn from(_: PayloadError) -> StopReason {
        StopReason
    }
}

fn find(disk: &dyn ReadDisk, file: &str, first: EntryId, max: usize) -> Result<Vec<Entry>, ReadError> {
    let bytes = disk.read(file)?;
    let mut found = Vec::new();
    let mut cost = 0;
    let header = SegmentNumber::from_file_name(file).zip(SegmentHeader::decode(&bytes).ok());
    let Some((number, SegmentHeader { incarnation, .. })) = header else { return Ok(found) };
    let segment = Segment { number, incarnation, bytes };
    let mut offset = SEGMENT_HEADER;
    while let Some(frame) = segment.frame(offset) {
        let end = records::decode(&frame.payload, |record| {
            let Record::Entry(entry) = record else { return Ok(()) };
            let next = LogIndex(first.index.0 + found.len() as u64);
            let follows = entry.index == next && (!found.is_empty() || entry.term == first.term);
            if found.is_empty() && !follows {
                return Ok(());
            }
            if !follows || cost >= max {
                return Err(StopReason);
            }
            cost += entry.cost();
            found.push(entry);
            Ok(())
        });
        if end.is_err() {
            break;
        }
        offset = frame.end;
    }
    Ok(found)
}

//! Classifies what follows the last valid frame, as a torn tail or as corruption, and clears a torn tail.
//!
//! Let n be the number of the missing frame. Each frame header names the last frame that was durable when it
//! was written. If a later header names n or higher, frame n was durable and has been lost since. No crash
//! does that, so the log is corrupt. Such a header is proof even if its payload is corrupt, because the
//! header has its own checksum and is bound to its place. If complete frames were required as proof, recovery
//! would overlook a corrupt frame n whose only successor was torn by the next crash. Without such a header,
//! frame n may have been in flight, and so may everything after it, even complete frames.
//!
//! Recovery clears the tail from its end: it removes the later segments, the last one first, and then zeroes
//! the rest of the segment in which the log ends. If a crash interrupts this at any point, frame n is still
//! missing and the segments still have no gap, so the next recovery cuts at the same place. New frames are
//! written only after all of this is durable, so no old frame can appear to continue a new one.

use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;

use super::error::RecoveryError;
use super::format::{FrameSeq, SEGMENT_HEADER, SegmentNumber};
use super::recovery::TornTail;
use super::segment::Segment;
use crate::disk::{DiskOp, FileName};

/// The segments after the last valid frame.
pub(super) struct Tail {
    /// The segment in which the log ends, and all later ones. Never empty.
    pub(super) segments: Vec<Segment>,
    /// Offset of the log's end in the first of them.
    pub(super) offset: usize,
    /// A further segment whose creation was interrupted.
    pub(super) incomplete: Option<SegmentNumber>,
}

/// What to do about a tail.
pub(super) struct TailRepair {
    pub(super) torn: Option<TornTail>,
    pub(super) removals: Vec<DiskOp>,
    pub(super) clearing: Option<DiskOp>,
    /// Length of the next segment, if it exists and is unused.
    pub(super) prepared: Option<u64>,
}

/// Decides whether the tail after frame `last` is torn or corrupt, and how to clear it.
pub(super) fn settle(tail: &Tail, last: FrameSeq) -> Result<TailRepair, RecoveryError> {
    let missing = last.next();
    let Tail { segments, offset, incomplete } = tail;
    let frames = search(segments, *offset, missing)?;
    let ending = &segments[0];
    let later = &segments[1..];
    let used = ending.used_until(*offset) - offset;
    let used_later: usize = later.iter().map(|s| s.used_until(SEGMENT_HEADER) - SEGMENT_HEADER).sum();
    let dropped_bytes = (used + used_later) as u64;
    let torn = (dropped_bytes > 0).then(|| {
        let file = ending.file();
        TornTail { file, offset: *offset as u64, dropped_bytes, frames }
    });

    let keep = later.first().filter(|segment| segment.is_unused());
    let remove = later.iter().skip(usize::from(keep.is_some())).map(|segment| segment.number);
    let removals = incomplete.iter().copied().chain(remove.rev());
    let clearing = (used > 0).then(|| DiskOp::Write {
        file: ending.file(),
        offset: *offset as u64,
        data: Bytes::from(vec![0; used]),
    });
    Ok(TailRepair {
        torn,
        removals: removals.map(|number| DiskOp::Remove { file: number.file_name() }).collect(),
        clearing,
        prepared: keep.map(|segment| segment.bytes.len() as u64),
    })
}

/// Searches the last segments, from the end of the log, for a header that proves that frame `missing` was
/// durable. Returns the number of frame headers found.
pub(super) fn search(segments: &[Segment], end: usize, missing: FrameSeq) -> Result<u64, RecoveryError> {
    let mut frames = 0;
    for (nth, segment) in segments.iter().enumerate() {
        let from = if nth == 0 { end } else { SEGMENT_HEADER };
        for (offset, header) in segment.headers_from(from) {
            let offset = offset as u64;
            if header.seq < missing {
                let file = segment.file();
                let found = header.seq;
                return Err(RecoveryError::FrameGap { file, offset, found, expected: missing });
            }
            if header.synced >= missing {
                let (file, place) = place_of_missing(segments, end);
                let witness = Box::new((segment.file(), offset));
                return Err(RecoveryError::Damaged { file, offset: place, frame: missing, witness });
            }
            frames += 1;
        }
    }
    Ok(frames)
}

/// Where the missing frame must have been: after the last valid one. If everything there is zero and the next
/// segment is in use, it must have started that segment.
fn place_of_missing(segments: &[Segment], end: usize) -> (FileName, u64) {
    let blank = segments[0].used_until(end) == end;
    match segments.get(1) {
        Some(next) if blank && !next.is_unused() => (next.file(), SEGMENT_HEADER as u64),
        _ => (segments[0].file(), end as u64),
    }
}

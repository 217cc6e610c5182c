//! One segment's bytes, and the checks that need no other segment.

use bytes::Bytes;

use super::error::RecoveryError;
use super::format::{
    ALIGNMENT, BadHeader, FRAME_HEADER, FRAME_MAGIC, FrameHeader, FramePosition, SEGMENT_HEADER,
    SegmentHeader, SegmentNumber, align,
};
use crate::disk::{FileName, ReadDisk};
use crate::types::Incarnation;

#[derive(Clone)]
pub(super) struct Segment {
    pub(super) number: SegmentNumber,
    pub(super) incarnation: Incarnation,
    pub(super) bytes: Bytes,
}

/// A frame whose header and payload match their checksums.
pub(super) struct Frame {
    pub(super) header: FrameHeader,
    pub(super) crc: u32,
    pub(super) payload: Bytes,
    /// Offset of the next frame.
    pub(super) end: usize,
}

impl Segment {
    pub(super) fn load(
        disk: &dyn ReadDisk,
        number: SegmentNumber,
        incarnation: Incarnation,
    ) -> Result<Segment, RecoveryError> {
        let bytes = disk.read(&number.file_name())?;
        Ok(Segment { number, incarnation, bytes })
    }

    pub(super) fn file(&self) -> FileName {
        self.number.file_name()
    }

    /// Checks the segment's header against its file name, its length and the directory's incarnation.
    pub(super) fn check_header(&self) -> Result<(), RecoveryError> {
        let file = self.file();
        let header = match SegmentHeader::decode(&self.bytes) {
            Ok(header) => header,
            Err(BadHeader::Version(found)) => return Err(RecoveryError::Version { file, found }),
            Err(BadHeader::Damaged) => return Err(RecoveryError::SegmentHeader { file }),
        };
        if header.incarnation != self.incarnation {
            let found = header.incarnation;
            let expected = self.incarnation;
            return Err(RecoveryError::WrongIncarnation { file, found, expected });
        }
        if header.number != self.number {
            return Err(RecoveryError::SegmentNumber { file, found: header.number.0 });
        }
        if header.size != self.bytes.len() as u64 {
            let length = self.bytes.len() as u64;
            return Err(RecoveryError::SegmentLength { file, length, expected: header.size });
        }
        Ok(())
    }

    /// Reads the frame header at this offset. Returns `None` unless it was written for exactly this place.
    pub(super) fn frame_header(&self, offset: usize) -> Option<(FrameHeader, u32)> {
        let place = FramePosition {
            incarnation: self.incarnation,
            segment: self.number,
            offset: u64::try_from(offset).ok()?,
        };
        FrameHeader::decode(place, self.bytes.get(offset..)?)
    }

    /// Reads the frame at this offset, if it is complete and valid.
    pub(super) fn frame(&self, offset: usize) -> Option<Frame> {
        let (header, crc) = self.frame_header(offset)?;
        let start = offset + FRAME_HEADER;
        let length = usize::try_from(header.length).ok().filter(|&length| length <= self.bytes.len())?;
        let end = start + align(length);
        let padding = self.bytes.get(start + length..end)?;
        let payload = self.bytes.slice(start..start + length);
        let whole =
            crate::checksum::checksum(&payload) == header.payload_crc && padding.iter().all(|&b| b == 0);
        whole.then_some(Frame { header, crc, payload, end })
    }

    /// Finds all valid frame headers from this offset on.
    pub(super) fn headers_from(&self, offset: usize) -> impl Iterator<Item = (usize, FrameHeader)> + '_ {
        let rest = self.bytes.get(offset..).unwrap_or_default();
        let candidates = rest.chunks(ALIGNMENT).enumerate();
        candidates.filter(|(_, chunk)| chunk.starts_with(&FRAME_MAGIC)).filter_map(move |(nth, _)| {
            let at = offset + nth * ALIGNMENT;
            self.frame_header(at).map(|(header, _)| (at, header))
        })
    }

    /// Returns the end of the last non-zero byte after `offset`, or `offset` if all bytes are zero.
    pub(super) fn used_until(&self, offset: usize) -> usize {
        let rest = self.bytes.get(offset..).unwrap_or_default();
        rest.iter().rposition(|&b| b != 0).map_or(offset, |last| offset + last + 1)
    }

    /// Whether no frame was ever written to the segment.
    pub(super) fn is_unused(&self) -> bool {
        self.used_until(SEGMENT_HEADER) == SEGMENT_HEADER
    }
}

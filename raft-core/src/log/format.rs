//! The binary format of a segment: its header and the headers of frames.
//!
//! ```text
//! segment  magic "RAFTLOG\n" · version u32 · crc u32 · number u64 · incarnation u64 · size u64 · zeros to 64
//! frame    magic "RFrm" · crc u32 · length u64 · payload crc u32 · previous crc u32 · seq u64 · synced u64
//!          · payload · zeros to a multiple of 8
//! ```
//!
//! Numbers are little-endian. Checksums are CRC-32C.
//!
//! - A segment's crc covers its 64-byte header, except the crc itself.
//! - A frame's crc covers its header from `length` on, and the frame's place: incarnation, segment and
//!   offset. So a copy of a frame elsewhere, for example inside a client's value, is not a valid frame.
//! - `previous crc` is the header crc of the preceding frame. So frames left over from a discarded tail do
//!   not continue the log.

use core::fmt::NumBuffer;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::checksum::checksum_of;
use crate::disk::{FileName, file_number};
pub use crate::types::FrameSeq;
use crate::types::Incarnation;

/// The version of the data directory that this build writes. It reads no other.
pub const FORMAT_VERSION: u32 = 1;

/// Length of a segment in bytes. A batch that does not fit gets a longer one.
pub(crate) const DEFAULT_SEGMENT_SIZE: u64 = 16 << 20;

/// Offset of a segment's first frame.
pub(super) const SEGMENT_HEADER: usize = 64;

/// Length of a frame's header.
pub(super) const FRAME_HEADER: usize = 40;

/// Frames start at multiples of this.
pub(super) const ALIGNMENT: usize = 8;

const SEGMENT_MAGIC: [u8; 8] = *b"RAFTLOG\n";
pub(super) const FRAME_MAGIC: [u8; 4] = *b"RFrm";

/// The number of a segment. Numbers start at 1 and have no gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SegmentNumber(pub u64);

impl SegmentNumber {
    /// The first segment of every new log.
    pub(crate) const FIRST: SegmentNumber = SegmentNumber(1);

    pub(super) fn next(self) -> SegmentNumber {
        SegmentNumber(self.0 + 1)
    }

    pub(super) fn prev(self) -> SegmentNumber {
        SegmentNumber(self.0.saturating_sub(1).max(1))
    }

    /// The segment's file name: `log-` and twenty digits.
    #[must_use]
    pub fn file_name(self) -> FileName {
        // Every write names its file, and `format!` would take longer than the checksum of a short entry.
        let mut buffer = NumBuffer::new();
        let digits = self.0.format_into(&mut buffer);
        let mut name = FileName::from("log-00000000000000000000");
        name.truncate(name.len() - digits.len());
        name.push_str(digits);
        name
    }

    /// The number in a segment's file name; `None` for other names.
    #[must_use]
    pub fn from_file_name(name: &str) -> Option<SegmentNumber> {
        file_number(name.strip_prefix("log-")?).map(SegmentNumber)
    }
}

/// The header of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    pub(super) number: SegmentNumber,
    pub(super) incarnation: Incarnation,
    /// Length of the whole file in bytes. If the file is shorter, something truncated it.
    pub(super) size: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BadHeader {
    Damaged,
    Version(u32),
}

impl SegmentHeader {
    pub(super) fn encode(&self) -> Bytes {
        let mut raw = [0; SEGMENT_HEADER];
        raw[..8].copy_from_slice(&SEGMENT_MAGIC);
        raw[8..12].copy_from_slice(&FORMAT_VERSION.to_le_bytes());
        raw[16..24].copy_from_slice(&self.number.0.to_le_bytes());
        raw[24..32].copy_from_slice(&self.incarnation.0.to_le_bytes());
        raw[32..40].copy_from_slice(&self.size.to_le_bytes());
        let crc = segment_crc(&raw);
        raw[12..16].copy_from_slice(&crc.to_le_bytes());
        Bytes::copy_from_slice(&raw)
    }

    pub(super) fn decode(file: &[u8]) -> Result<SegmentHeader, BadHeader> {
        let raw = file.first_chunk::<SEGMENT_HEADER>().ok_or(BadHeader::Damaged)?;
        // All versions keep magic, version and crc at these offsets, so that this build recognises newer
        // files.
        if raw[..8] != SEGMENT_MAGIC || u32_at(raw, 12) != segment_crc(raw) {
            return Err(BadHeader::Damaged);
        }
        match u32_at(raw, 8) {
            FORMAT_VERSION => Ok(SegmentHeader {
                number: SegmentNumber(u64_at(raw, 16)),
                incarnation: Incarnation(u64_at(raw, 24)),
                size: u64_at(raw, 32),
            }),
            version => Err(BadHeader::Version(version)),
        }
    }
}

fn segment_crc(raw: &[u8; SEGMENT_HEADER]) -> u32 {
    checksum_of([&raw[..12], &raw[16..]])
}

/// The position of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FramePosition {
    pub(super) incarnation: Incarnation,
    pub(super) segment: SegmentNumber,
    pub(super) offset: u64,
}

/// The header of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FrameHeader {
    /// Length of the payload in bytes, without padding.
    pub(super) length: u64,
    pub(super) payload_crc: u32,
    /// The header crc of the preceding frame; 0 in the first frame.
    pub(super) previous: u32,
    pub(super) seq: FrameSeq,
    /// The last frame known to be durable when this one was written. Less than `seq`.
    pub(super) synced: FrameSeq,
}

impl FrameHeader {
    /// Returns the header's bytes for this place, and their crc.
    pub(super) fn encode(&self, place: FramePosition) -> ([u8; FRAME_HEADER], u32) {
        let mut raw = [0; FRAME_HEADER];
        raw[..4].copy_from_slice(&FRAME_MAGIC);
        raw[8..16].copy_from_slice(&self.length.to_le_bytes());
        raw[16..20].copy_from_slice(&self.payload_crc.to_le_bytes());
        raw[20..24].copy_from_slice(&self.previous.to_le_bytes());
        raw[24..32].copy_from_slice(&self.seq.0.to_le_bytes());
        raw[32..40].copy_from_slice(&self.synced.0.to_le_bytes());
        let crc = frame_crc(place, &raw);
        raw[4..8].copy_from_slice(&crc.to_le_bytes());
        (raw, crc)
    }

    /// Reads the header at the start of `bytes`, and its crc. Returns `None` unless it was written for this
    /// place.
    pub(super) fn decode(place: FramePosition, bytes: &[u8]) -> Option<(FrameHeader, u32)> {
        let raw = bytes.first_chunk::<FRAME_HEADER>()?;
        let crc = u32_at(raw, 4);
        if raw[..4] != FRAME_MAGIC || crc != frame_crc(place, raw) {
            return None;
        }
        let header = FrameHeader {
            length: u64_at(raw, 8),
            payload_crc: u32_at(raw, 16),
            previous: u32_at(raw, 20),
            seq: FrameSeq(u64_at(raw, 24)),
            synced: FrameSeq(u64_at(raw, 32)),
        };
        (header.synced < header.seq).then_some((header, crc))
    }
}

fn frame_crc(place: FramePosition, raw: &[u8; FRAME_HEADER]) -> u32 {
    let FramePosition { incarnation, segment, offset } = place;
    // In one piece, because each has a fixed cost.
    let mut covered = [0; 16 + FRAME_HEADER];
    covered[..24].copy_from_slice([incarnation.0, segment.0, offset].map(u64::to_le_bytes).as_flattened());
    covered[24..].copy_from_slice(&raw[8..]);
    checksum_of([&covered])
}

/// Rounds a length up to the alignment of frames.
pub(super) fn align(length: usize) -> usize {
    length.next_multiple_of(ALIGNMENT)
}

fn u32_at<const N: usize>(raw: &[u8; N], at: usize) -> u32 {
    u32::from_le_bytes([raw[at], raw[at + 1], raw[at + 2], raw[at + 3]])
}

fn u64_at<const N: usize>(raw: &[u8; N], at: usize) -> u64 {
    u64::from(u32_at(raw, at)) | u64::from(u32_at(raw, at + 4)) << 32
}

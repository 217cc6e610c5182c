//! The frames of a recording. A reader accepts a frame only if it is complete and unchanged.
//!
//! ```text
//! magic "Rrec" · version u8 · kind u8 · length u32 · checksum of these u16 · payload checksum u32 · payload
//! ```
//!
//! Numbers are little-endian. The checksums are the lower bits of XXH3, which is fast and only has to detect
//! accidents. The header has its own checksum, so a frame that was cut short is recognised whatever its
//! payload holds. A client may well have stored a recording as a value.

use alloc::vec::Vec;

use serde::Serialize;

use super::FORMAT_VERSION;
use crate::{encoding, hash};

const MAGIC: [u8; 4] = *b"Rrec";
const HEADER: usize = 16;

/// The kinds of frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum FrameKind {
    /// Log entries from before the first checkpoint.
    Entries = 1,
    /// A part of the snapshot from which these entries continue: the entry before the first of them, then
    /// bytes of the file. These frames come before the entries.
    Snapshot = 4,
    /// A header and a checkpoint, which begin a file.
    Begin = 2,
    Turn = 3,
}

/// The result of reading a frame.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ParsedFrame<'a> {
    Frame {
        kind: FrameKind,
        payload: &'a [u8],
        /// Offset of the next frame.
        next: usize,
    },
    /// The bytes end here, or within a frame.
    End,
    /// The frame has another format version.
    OtherVersion(u8),
    /// There is no valid frame here.
    Bad {
        /// Where to look for another frame.
        next: usize,
    },
}

/// Begins a frame at the end of `out`. Returns its offset.
pub(super) fn begin(out: &mut Vec<u8>) -> usize {
    let at = out.len();
    out.extend_from_slice(&[0; HEADER]);
    at
}

/// Completes the frame that begins at `at`.
pub(super) fn end(out: &mut [u8], at: usize, kind: FrameKind) {
    let (header, payload) = out[at..].split_at_mut(HEADER);
    let length = u32::try_from(payload.len()).expect("a frame of less than 4 GiB");
    header[..4].copy_from_slice(&MAGIC);
    header[4] = FORMAT_VERSION;
    header[5] = kind as u8;
    header[6..10].copy_from_slice(&length.to_le_bytes());
    let check = (hash::of_bytes(&header[..10]) as u16).to_le_bytes();
    header[10..12].copy_from_slice(&check);
    header[12..].copy_from_slice(&checksum(payload).to_le_bytes());
}

/// Appends a value to the current frame.
pub(super) fn put(out: &mut Vec<u8>, thing: &impl Serialize) {
    // Encoding into memory cannot fail: every length is known, and all types are ours.
    *out = encoding::append(thing, core::mem::take(out));
}

/// Reads the frame at an offset.
pub(super) fn read(bytes: &[u8], at: usize) -> ParsedFrame<'_> {
    let Some((header, rest)) = bytes[at..].split_at_checked(HEADER) else { return ParsedFrame::End };
    let check = (hash::of_bytes(&header[..10]) as u16).to_le_bytes();
    if header[..4] != MAGIC || header[10..12] != check {
        return ParsedFrame::Bad { next: at + 1 };
    }
    if header[4] != FORMAT_VERSION {
        return ParsedFrame::OtherVersion(header[4]);
    }
    let number = |from: usize| {
        u32::from_le_bytes([header[from], header[from + 1], header[from + 2], header[from + 3]])
    };
    let length = usize::try_from(number(6)).unwrap_or(usize::MAX);
    let Some(payload) = rest.get(..length) else { return ParsedFrame::End };
    let next = at + HEADER + length;
    let kind = match header[5] {
        1 => FrameKind::Entries,
        2 => FrameKind::Begin,
        3 => FrameKind::Turn,
        4 => FrameKind::Snapshot,
        _ => return ParsedFrame::Bad { next },
    };
    if number(12) != checksum(payload) {
        return ParsedFrame::Bad { next };
    }
    ParsedFrame::Frame { kind, payload, next }
}

/// Whether a complete frame follows anywhere after this offset. If so, invalid bytes before it are not a torn
/// end.
pub(super) fn any_from(bytes: &[u8], at: usize) -> bool {
    let is_frame = |place: usize| matches!(read(bytes, place), ParsedFrame::Frame { .. });
    (at..bytes.len()).filter(|&place| bytes[place..].starts_with(&MAGIC)).any(is_frame)
}

fn checksum(payload: &[u8]) -> u32 {
    hash::of_bytes(payload) as u32
}

//! Creates data directories in memory: from raw bytes, or from valid frames with any payloads.

use std::collections::BTreeMap;

use raft_core::disk::FileName;
use raft_core::log::{IDENTITY_FILE, Identity, SegmentNumber};
use raft_core::types::Incarnation;

use super::format::{self, FramePosition, HeaderFields, SEGMENT_HEADER};
use super::node;
use crate::chunks::{self, Chunks};

/// The files of a directory, by name.
pub type Directory = BTreeMap<FileName, Vec<u8>>;

/// The incarnation of every directory that this module creates.
pub(super) const INCARNATION: u64 = 0x00C0_FFEE;

/// The identity in every directory that this module creates.
pub(super) fn identity() -> Identity {
    Identity::new(node(), Incarnation(INCARNATION))
}

/// The file name for a kind of chunk. Raw directories use only these eight.
fn name(kind: u8) -> FileName {
    match kind % 8 {
        0 => IDENTITY_FILE.to_owned(),
        7 => "log-1".to_owned(),
        6 => SegmentNumber(u64::MAX).file_name(),
        number => SegmentNumber(u64::from(number)).file_name(),
    }
}

/// Creates a directory with a file for each chunk. The chunk's kind selects the name.
pub(super) fn raw(input: &[u8]) -> Directory {
    Chunks::of(input).map(|chunk| (name(chunk.kind), chunk.data.to_vec())).collect()
}

/// The input from which [`raw`] creates this directory. Files with other names are left out.
pub(super) fn raw_input(directory: &Directory) -> Vec<u8> {
    let mut input = Vec::new();
    for kind in 0..8 {
        if let Some(content) = directory.get(&name(kind)) {
            chunks::push(&mut input, kind, content);
        }
    }
    input
}

/// Creates a log with a frame for each chunk, whose content is the payload. The chunk's kind can make the
/// numbers in the frame's header slightly wrong.
pub(super) fn forged(input: &[u8]) -> Directory {
    let mut directory = Directory::new();
    directory.insert(IDENTITY_FILE.to_owned(), identity().encode().into_bytes());
    let mut number = 1_u64;
    let mut seq = 0_u64;
    let mut synced = 0_u64;
    let mut previous = 0;
    let mut segment = vec![0; SEGMENT_HEADER];
    for chunk in Chunks::of(input) {
        if chunk.kind & 1 != 0 && segment.len() > SEGMENT_HEADER {
            put(&mut directory, number, std::mem::replace(&mut segment, vec![0; SEGMENT_HEADER]));
            number += 1;
        }
        seq += 1;
        // Usually the number is one that a writer would use: each frame is durable before the next, or a few
        // frames later.
        synced = match chunk.kind >> 1 & 3 {
            0 => seq - 1,
            1 => synced,
            2 => seq.saturating_sub(2).max(synced),
            _ => u64::from(chunk.kind >> 5),
        };
        let shown = if chunk.kind & 8 != 0 { seq + u64::from(chunk.kind >> 4 & 1) } else { seq };
        let place = FramePosition { incarnation: INCARNATION, segment: number, offset: segment.len() as u64 };
        let (frame, crc) = format::frame(place, HeaderFields { previous, seq: shown, synced }, chunk.data);
        previous = crc;
        segment.extend_from_slice(&frame);
    }
    put(&mut directory, number, segment);
    directory
}

fn put(directory: &mut Directory, number: u64, mut segment: Vec<u8>) {
    // Leave some space, so that the log can continue in this segment.
    segment.resize(segment.len() + 64, 0);
    let size = segment.len() as u64;
    segment[..SEGMENT_HEADER].copy_from_slice(&format::segment_header(number, INCARNATION, size));
    directory.insert(SegmentNumber(number).file_name(), segment);
}

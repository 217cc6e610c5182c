//! Encodes segments and frames independently of `raft-core/src/log/format.rs`, from the description there. So
//! a test notices a mistake in either one.

/// Length of a segment's header.
pub(super) const SEGMENT_HEADER: usize = 64;
/// Length of a frame's header.
pub(super) const FRAME_HEADER: usize = 40;
/// Frames start at multiples of this.
const ALIGNMENT: usize = 8;

/// The position of a frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct FramePosition {
    pub(super) incarnation: u64,
    pub(super) segment: u64,
    pub(super) offset: u64,
}

/// The numbers in a frame's header, except checksums and length.
#[derive(Clone, Copy, Debug)]
pub(super) struct HeaderFields {
    pub(super) previous: u32,
    pub(super) seq: u64,
    pub(super) synced: u64,
}

/// Encodes a segment's header.
pub(super) fn segment_header(number: u64, incarnation: u64, size: u64) -> [u8; SEGMENT_HEADER] {
    let mut raw = [0; SEGMENT_HEADER];
    raw[..8].copy_from_slice(b"RAFTLOG\n");
    raw[8..12].copy_from_slice(&1u32.to_le_bytes());
    raw[16..24].copy_from_slice(&number.to_le_bytes());
    raw[24..32].copy_from_slice(&incarnation.to_le_bytes());
    raw[32..40].copy_from_slice(&size.to_le_bytes());
    seal_segment(&mut raw);
    raw
}

/// Corrects the checksum of a segment's header.
pub(super) fn seal_segment(raw: &mut [u8; SEGMENT_HEADER]) {
    let crc = crc32c::crc32c_append(crc32c::crc32c(&raw[..12]), &raw[16..]);
    raw[12..16].copy_from_slice(&crc.to_le_bytes());
}

/// Encodes a whole frame with its padding. Also returns the checksum of its header.
pub(super) fn frame(place: FramePosition, numbers: HeaderFields, payload: &[u8]) -> (Vec<u8>, u32) {
    let mut raw = vec![0; (FRAME_HEADER + payload.len()).next_multiple_of(ALIGNMENT)];
    raw[..4].copy_from_slice(b"RFrm");
    raw[8..16].copy_from_slice(&(payload.len() as u64).to_le_bytes());
    raw[20..24].copy_from_slice(&numbers.previous.to_le_bytes());
    raw[24..32].copy_from_slice(&numbers.seq.to_le_bytes());
    raw[32..40].copy_from_slice(&numbers.synced.to_le_bytes());
    raw[FRAME_HEADER..FRAME_HEADER + payload.len()].copy_from_slice(payload);
    let crc = seal_frame(place, &mut raw);
    (raw, crc)
}

/// Corrects both checksums of the frame at the start of `raw`, even if the frame is cut short.
fn seal_frame(place: FramePosition, raw: &mut [u8]) -> u32 {
    let length = u64_at(raw, 8);
    let payload = usize::try_from(length)
        .ok()
        .and_then(|length| raw.get(FRAME_HEADER..FRAME_HEADER.checked_add(length)?));
    if let Some(payload) = payload {
        let crc = crc32c::crc32c(payload);
        raw[16..20].copy_from_slice(&crc.to_le_bytes());
    }
    let place = [place.incarnation, place.segment, place.offset].map(u64::to_le_bytes).concat();
    let crc = crc32c::crc32c_append(crc32c::crc32c(&place), &raw[8..FRAME_HEADER]);
    raw[4..8].copy_from_slice(&crc.to_le_bytes());
    crc
}

/// Corrects all checksums of a segment, and makes each frame refer to the one before it.
pub(super) fn seal(segment: &mut [u8], number: u64, incarnation: u64, previous: &mut u32) {
    if let Some(header) = segment.first_chunk_mut::<SEGMENT_HEADER>() {
        seal_segment(header);
    }
    let mut offset = SEGMENT_HEADER;
    while let Some(raw) = segment.get_mut(offset..).filter(|rest| rest.len() >= FRAME_HEADER) {
        if raw.starts_with(b"RFrm") {
            raw[20..24].copy_from_slice(&previous.to_le_bytes());
            let place = FramePosition { incarnation, segment: number, offset: offset as u64 };
            *previous = seal_frame(place, raw);
        }
        offset += ALIGNMENT;
    }
}

fn u64_at(raw: &[u8], at: usize) -> u64 {
    raw[at..at + 8].iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

//! Parses log frames independently of the code under test.

/// The length of a frame's header.
const HEADER: usize = 40;
const MAGIC: &[u8] = b"RFrm";

/// Splits off the first of a sequence of frames. Returns its header, its payload, and the rest. `None` at the
/// end of the log or at a torn frame.
pub(crate) fn next(frames: &[u8]) -> Option<(&[u8; HEADER], &[u8], &[u8])> {
    let header = frames.first_chunk::<HEADER>().filter(|header| header.starts_with(MAGIC))?;
    let end = HEADER.saturating_add(usize::try_from(number(header, 8)).ok()?);
    let payload = frames.get(HEADER..end)?;
    Some((header, payload, frames.get(end.next_multiple_of(8)..).unwrap_or_default()))
}

/// Returns the number of the last frame, and of the last one that it records as durable.
pub(super) fn last_numbers(mut frames: &[u8]) -> Option<(u64, u64)> {
    let mut last = None;
    while let Some((header, _, rest)) = next(frames) {
        last = Some((number(header, 24), number(header, 32)));
        frames = rest;
    }
    last
}

fn number(header: &[u8; HEADER], at: usize) -> u64 {
    u64::from_le_bytes(header[at..at + 8].try_into().expect("eight bytes"))
}

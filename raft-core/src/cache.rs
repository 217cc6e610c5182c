//! CPU cache prefetching. Unused, and kept because it is part of the released API.

use bytes::Bytes;

/// The length of a line of the cache.
const LINE: usize = 64;

/// How much of a command to load. The processor finds the rest of a longer one by itself.
pub const USUAL: usize = 8 * LINE;

/// How many old buffers to load together.
pub const TOGETHER: usize = 32;

/// Loads the first `max` bytes of each buffer, and its count of references.
#[inline]
pub fn load<'a>(buffers: impl Iterator<Item = &'a Bytes>, max: usize) {
    let load_one = |seen: u8, buffer: &Bytes| {
        let lines = buffer.iter().take(max).step_by(LINE);
        lines.fold(seen, |seen, byte| seen ^ byte) ^ u8::from(buffer.is_unique())
    };
    core::hint::black_box(buffers.fold(0, load_one));
}

//! Reads the Huffman code of headers (RFC 7541 §5.2).
//!
//! The code is canonical: codes of the same length follow each other in the order of their bytes. So their
//! lengths determine it.

use std::sync::LazyLock;

/// The longest code, in bits.
const LONGEST: usize = 30;

/// The length of each byte's code, from appendix B.
const LENGTHS: [u8; 256] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28, 28, 28,
    28, 28, 28, 28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5, 5, 6, 6, 6, 6, 6,
    6, 6, 7, 8, 15, 6, 12, 10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 8, 7,
    8, 13, 19, 13, 14, 6, 15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7,
    15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24,
    23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23,
    23, 21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23, 26, 26, 20, 19, 22, 23, 22, 25, 26,
    26, 26, 27, 27, 26, 24, 25, 19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27, 20, 24, 20,
    21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27,
    27, 27, 26,
];

struct Code {
    /// How many codes have each length.
    counts: [u32; LONGEST + 1],
    /// All bytes, in the order of their codes.
    bytes: Vec<u8>,
}

static CODE: LazyLock<Code> = LazyLock::new(|| {
    let mut counts = [0; LONGEST + 1];
    for length in LENGTHS {
        counts[usize::from(length)] += 1;
    }
    let mut bytes: Vec<u8> = (0..=u8::MAX).collect();
    bytes.sort_by_key(|byte| LENGTHS[usize::from(*byte)]);
    Code { counts, bytes }
});

/// Appends the decoded text to `out`. Returns `None` if the input is not valid.
pub(super) fn decode(input: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let Code { counts, bytes } = &*CODE;
    let mut code = 0_u32;
    let mut length = 0;
    // The first code of this length, and the number of shorter codes.
    let mut first = 0;
    let mut shorter = 0;
    for bit in input.iter().flat_map(|byte| (0..8).rev().map(move |shift| byte >> shift & 1)) {
        code = code << 1 | u32::from(bit);
        length += 1;
        let count = *counts.get(length)?;
        if code - first < count {
            out.push(bytes[(shorter + code - first) as usize]);
            (code, length, first, shorter) = (0, 0, 0, 0);
        } else {
            first = (first + count) << 1;
            shorter += count;
        }
    }
    // Up to seven ones fill the last byte.
    (length < 8 && code + 1 == 1 << length).then_some(())
}

//! Accepts gRPC clients that send a URL or their list of endpoints as `:authority`.
//!
//! The Go client of etcd 3.5.0 sends `#initially=[A;B]`, and gRPC's C core sends `A,B` for the target
//! `ipv4:A,B`. etcdctl 3.4 sends `http://A` for maintenance calls. etcd accepts them all, and `h2` resets the
//! stream because none is a valid authority. So the value is overwritten in the HPACK block (RFC 7541) before
//! `h2` decodes it.

use std::ops::Range;

use hyper::http::uri::Authority;

/// The index of `:authority` in the static table.
const AUTHORITY_INDEX: usize = 1;
/// A request has four pseudo-headers, which come first. Two table size updates may precede them.
const MAX_FIELDS: usize = 6;
/// The flag of a Huffman-coded string.
const HUFFMAN: u8 = 0x80;

/// Replaces a URL or a list of addresses in `:authority` with a host name of the same encoded length.
///
/// The entry in the dynamic table does not grow, so every entry that the client can refer to stays there.
pub(super) fn replace_endpoints(block: &mut [u8]) {
    let Some((start, value)) = find_authority(block) else { return };
    let is_invalid = match (block[start] & HUFFMAN != 0, &block[value.clone()]) {
        // The Huffman codes of `#`, `http://` and `https://`.
        (true, text) => matches!(
            text,
            [0xff, 0xa0..=0xaf, ..] | [0x9d, 0x29, 0xae, 0xe3, 0x0c, ..] | [0x9d, 0x29, 0xad, 0x17, 0x18, ..]
        ),
        (false, text) => {
            let has_separator = text.contains(&b',') || text.windows(3).any(|part| part == b"%2C");
            let is_url = text.starts_with(b"http://") || text.starts_with(b"https://");
            is_url || text.starts_with(b"#") || (has_separator && Authority::try_from(text).is_err())
        }
    };
    if is_invalid {
        block[start] &= !HUFFMAN;
        block[value].fill(b'x');
    }
}

/// Returns where the literal value of `:authority` begins, and the range of its text.
fn find_authority(block: &[u8]) -> Option<(usize, Range<usize>)> {
    let mut at = 0;
    for _ in 0..MAX_FIELDS {
        let (prefix_bits, is_literal) = match block.get(at)? {
            0x80.. => (7, false),
            0x40.. => (6, true),
            0x20.. => (5, false),
            _ => (4, true),
        };
        let index = integer(block, &mut at, prefix_bits)?;
        if is_literal {
            let is_authority = match index {
                0 => block[string(block, &mut at)?] == *b":authority",
                _ => index == AUTHORITY_INDEX,
            };
            let literal = (at, string(block, &mut at)?);
            if is_authority {
                return Some(literal);
            }
        }
    }
    None
}

/// Reads an integer (§5.1). Returns `None` if it is incomplete, or larger than any frame.
fn integer(block: &[u8], at: &mut usize, prefix_bits: u32) -> Option<usize> {
    let mut next = || {
        let byte = *block.get(*at)?;
        *at += 1;
        Some(usize::from(byte))
    };
    let max_prefix = (1 << prefix_bits) - 1;
    let mut value = next()? & max_prefix;
    if value < max_prefix {
        return Some(value);
    }
    for shift in [0, 7, 14] {
        let byte = next()?;
        value += (byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Skips a string (§5.2), and returns the range of its text.
fn string(block: &[u8], at: &mut usize) -> Option<Range<usize>> {
    let length = integer(block, at, 7)?;
    let text = *at..*at + length;
    *at = text.end;
    (text.end <= block.len()).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replaced(block: &[u8]) -> Vec<u8> {
        let mut block = block.to_vec();
        replace_endpoints(&mut block);
        block
    }

    #[test]
    fn only_endpoints_are_replaced() {
        assert_eq!(replaced(b"\x41\x08http://a"), b"\x41\x08xxxxxxxx");
        assert_eq!(replaced(b"\x83\x44\x02/a\x41\x83\xff\xa3\x53\x86"), b"\x83\x44\x02/a\x41\x03xxx\x86");
        assert_eq!(replaced(b"\x40\x0a:authority\x07a:1,b:2"), b"\x40\x0a:authority\x07xxxxxxx");
        let long = |text: &[u8]| [b"\x01\x7f\x01", text].concat();
        assert_eq!(replaced(&long(&b"a:1,".repeat(32))), long(&[b'x'; 128]));
        for kept in [&b"\x41\x0da,evil.example"[..], b"\x41\x0ea,evil.example", b"\x44\x07a:1,b:2", b"\xff"] {
            (0..=kept.len()).for_each(|end| assert_eq!(replaced(&kept[..end]), kept[..end]));
        }
    }
}

//! Finds an oversized record while the file is read, so that it is never loaded completely.

use raft_node::config::MAX_VALUE_BYTES;
use raft_node::text;

/// Enough for the largest value in Base64, with its key.
const MAX_RECORD_LENGTH: usize = MAX_VALUE_BYTES / 2 * 3;

/// Follows only braces and strings. The parser reports invalid JSON.
#[derive(Debug, Default)]
pub(super) struct SizeCheck {
    /// The name of the encoding, once the first chunk has shown it.
    encoding: Option<&'static str>,
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
    /// The code units of the current record so far.
    length: usize,
    /// The number of records that have begun, the line breaks so far, and those before the current record.
    records: usize,
    line_breaks: usize,
    line_breaks_before: usize,
}

impl SizeCheck {
    /// Checks the next chunk of the file. All but the last must have an even length.
    pub(super) fn check(&mut self, chunk: &[u8]) -> Result<(), String> {
        let mut pairs = chunk.as_chunks().0.iter();
        match *self.encoding.get_or_insert_with(|| text::encoding(chunk).0.name()) {
            "UTF-16LE" => pairs.try_for_each(|pair| self.step(u16::from_le_bytes(*pair))),
            "UTF-16BE" => pairs.try_for_each(|pair| self.step(u16::from_be_bytes(*pair))),
            _ => chunk.iter().try_for_each(|byte| self.step(u16::from(*byte))),
        }
    }

    fn step(&mut self, unit: u16) -> Result<(), String> {
        let byte = u8::try_from(unit).unwrap_or(u8::MAX);
        if self.depth == 0 && !self.is_in_string {
            self.length = 0;
            self.records += usize::from(matches!(byte, b'{' | b'"'));
            self.line_breaks_before = self.line_breaks;
        }
        self.length += 1;
        self.line_breaks += usize::from(byte == b'\n');
        match byte {
            _ if self.is_escaped => self.is_escaped = false,
            b'"' => self.is_in_string = !self.is_in_string,
            _ if self.is_in_string => self.is_escaped = byte == b'\\',
            b'{' => self.depth += 1,
            b'}' => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
        if self.length <= MAX_RECORD_LENGTH {
            return Ok(());
        }
        Err(format!(
            "record {} in line {} is too large, or lacks a closing quote or brace: no node accepts a value \
             of more than {MAX_VALUE_BYTES} bytes",
            self.records,
            self.line_breaks_before + 1
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_ends_at_its_own_brace_in_every_encoding() {
        let text = "[{\"key\":\"a\\\"{\",\"value\":{\"\u{7b22}\":\"\\\\\"}},\n{\"key\":\"}";
        let wide = |encode: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(encode).collect::<Vec<_>>();
        for data in [text.as_bytes().to_vec(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
            let mut sizes = SizeCheck::default();
            data.chunks(4).for_each(|chunk| sizes.check(chunk).unwrap());
            assert_eq!((sizes.records, sizes.line_breaks_before, sizes.length), (2, 1, 9));
        }
    }
}

//! Reads and writes headers (RFC 7541).

use std::collections::VecDeque;

use super::frame::{Reason, Violation};
use super::huffman;

/// The size of the dynamic table, unless a setting changes it. This server sends none that does.
const TABLE: usize = 4096;
/// What a field counts besides its name and value.
const OVERHEAD: usize = 32;

/// Tells the client that this server uses no dynamic table. So the client's setting for it does not matter.
pub(super) const NO_TABLE: u8 = 0x20;

const INVALID: Violation = Violation(Reason::Compression, "the headers cannot be decoded");
pub(super) const TOO_LARGE: Violation =
    Violation(Reason::EnhanceYourCalm, "the headers are too large: see max-head-bytes");

/// The static table of appendix A. Its first index is 1.
#[rustfmt::skip]
const STATIC: [(&str, &str); 61] = [
    (":authority", ""), (":method", "GET"), (":method", "POST"), (":path", "/"), (":path", "/index.html"),
    (":scheme", "http"), (":scheme", "https"), (":status", "200"), (":status", "204"), (":status", "206"),
    (":status", "304"), (":status", "400"), (":status", "404"), (":status", "500"), ("accept-charset", ""),
    ("accept-encoding", "gzip, deflate"), ("accept-language", ""), ("accept-ranges", ""), ("accept", ""),
    ("access-control-allow-origin", ""), ("age", ""), ("allow", ""), ("authorization", ""),
    ("cache-control", ""), ("content-disposition", ""), ("content-encoding", ""), ("content-language", ""),
    ("content-length", ""), ("content-location", ""), ("content-range", ""), ("content-type", ""),
    ("cookie", ""), ("date", ""), ("etag", ""), ("expect", ""), ("expires", ""), ("from", ""), ("host", ""),
    ("if-match", ""), ("if-modified-since", ""), ("if-none-match", ""), ("if-range", ""),
    ("if-unmodified-since", ""), ("last-modified", ""), ("link", ""), ("location", ""), ("max-forwards", ""),
    ("proxy-authenticate", ""), ("proxy-authorization", ""), ("range", ""), ("referer", ""), ("refresh", ""),
    ("retry-after", ""), ("server", ""), ("set-cookie", ""), ("strict-transport-security", ""),
    ("transfer-encoding", ""), ("user-agent", ""), ("vary", ""), ("via", ""), ("www-authenticate", ""),
];

/// The headers of a request.
#[derive(Debug, Default)]
pub(crate) struct Fields {
    /// All names and values.
    text: Vec<u8>,
    /// Where each name begins, where its value begins, and where that ends.
    bounds: Vec<[usize; 3]>,
}

impl Fields {
    /// Returns the names and values.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.bounds.iter().map(|&[name, value, end]| (&self.text[name..value], &self.text[value..end]))
    }
}

/// Reads the headers of one connection.
#[derive(Debug)]
pub(super) struct Decoder {
    /// The dynamic table, newest first: name and value together, and the length of the name.
    table: VecDeque<(Box<[u8]>, usize)>,
    size: usize,
    capacity: usize,
    /// The most bytes of a request's headers.
    most: usize,
    /// The headers that were decoded last.
    pub(super) fields: Fields,
}

impl Decoder {
    pub(super) fn new(most: usize) -> Decoder {
        Decoder { table: VecDeque::new(), size: 0, capacity: TABLE, most, fields: Fields::default() }
    }

    /// Decodes a whole block of headers into [`Decoder::fields`].
    pub(super) fn decode(&mut self, mut block: &[u8]) -> Result<(), Violation> {
        self.fields.text.clear();
        self.fields.bounds.clear();
        while let Some(&first) = block.first() {
            let done = match first {
                0x80.. => integer(&mut block, 7).and_then(|index| self.indexed(index)),
                0x40.. => self.literal(&mut block, 6).map(|bounds| self.remember(bounds)),
                0x20.. => integer(&mut block, 5).filter(|size| *size <= TABLE).map(|size| self.resize(size)),
                _ => self.literal(&mut block, 4).map(drop),
            };
            done.ok_or(INVALID)?;
            if self.fields.text.len() + self.fields.bounds.len() * OVERHEAD > self.most {
                return Err(TOO_LARGE);
            }
        }
        Ok(())
    }

    fn indexed(&mut self, index: usize) -> Option<()> {
        let (name, value) = look_up(&self.table, index)?;
        let Fields { text, bounds } = &mut self.fields;
        let start = text.len();
        text.extend_from_slice(name);
        text.extend_from_slice(value);
        bounds.push([start, start + name.len(), text.len()]);
        Some(())
    }

    fn literal(&mut self, block: &mut &[u8], bits: u32) -> Option<[usize; 3]> {
        let Fields { text, bounds } = &mut self.fields;
        let name = text.len();
        match integer(block, bits)? {
            0 => string(block, text)?,
            index => text.extend_from_slice(look_up(&self.table, index)?.0),
        }
        let value = text.len();
        string(block, text)?;
        bounds.push([name, value, text.len()]);
        bounds.last().copied()
    }

    fn remember(&mut self, [name, value, end]: [usize; 3]) {
        self.table.push_front((self.fields.text[name..end].into(), value - name));
        self.size += end - name + OVERHEAD;
        self.resize(self.capacity);
    }

    fn resize(&mut self, capacity: usize) {
        self.capacity = capacity;
        while self.size > capacity
            && let Some((oldest, _)) = self.table.pop_back()
        {
            self.size -= oldest.len() + OVERHEAD;
        }
    }
}

fn look_up(table: &VecDeque<(Box<[u8]>, usize)>, index: usize) -> Option<(&[u8], &[u8])> {
    let index = index.checked_sub(1)?;
    match STATIC.get(index) {
        Some((name, value)) => Some((name.as_bytes(), value.as_bytes())),
        None => table.get(index - STATIC.len()).map(|(text, name)| text.split_at(*name)),
    }
}

/// Takes a number that begins in the lowest `bits` of the first byte (§5.1).
fn integer(block: &mut &[u8], bits: u32) -> Option<usize> {
    let mask = (1 << bits) - 1;
    let mut number = usize::from(*block.split_off_first()?) & mask;
    if number < mask {
        return Some(number);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *block.split_off_first()?;
        number += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Takes a string, and appends it to `out` (§5.2).
fn string(block: &mut &[u8], out: &mut Vec<u8>) -> Option<()> {
    let is_coded = *block.first()? >= 0x80;
    let length = integer(block, 7)?;
    let text = block.split_off(..length)?;
    if is_coded {
        return huffman::decode(text, out);
    }
    out.extend_from_slice(text);
    Some(())
}

/// Appends a field that uses no table.
pub(crate) fn push_field(block: &mut Vec<u8>, name: &str, value: &[u8]) {
    block.push(0);
    push_string(block, name.as_bytes());
    push_string(block, value);
}

fn push_string(block: &mut Vec<u8>, text: &[u8]) {
    block.push(text.len().min(0x7f) as u8);
    if let Some(mut rest) = text.len().checked_sub(0x7f) {
        while rest >= 0x80 {
            block.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        block.push(rest as u8);
    }
    block.extend_from_slice(text);
}

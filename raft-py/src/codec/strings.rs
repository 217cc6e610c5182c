//! JSON strings. A Python string can contain lone surrogates, as in file names that are not UTF-8. Here they
//! have the three bytes that UTF-8 would give them, like in Python's `surrogatepass`.

use std::io::Write as _;

/// The escapes of one letter, each after the byte that it stands for.
const SHORT_ESCAPES: [(u8, u8); 7] =
    [(b'"', b'"'), (b'\\', b'\\'), (8, b'b'), (12, b'f'), (b'\n', b'n'), (b'\r', b'r'), (b'\t', b't')];

/// The length of the longest prefix that needs no escape.
pub(super) fn plain_length(text: &[u8]) -> usize {
    text.iter().position(|&byte| byte < b' ' || byte == b'"' || byte == b'\\').unwrap_or(text.len())
}

/// Appends a string, with its quotes.
pub(super) fn write(out: &mut Vec<u8>, mut text: &[u8]) {
    out.push(b'"');
    loop {
        let (plain, rest) = text.split_at(plain_length(text));
        out.extend_from_slice(plain);
        let Some((&special, rest)) = rest.split_first() else { break };
        match SHORT_ESCAPES.iter().find(|(byte, _)| *byte == special) {
            Some(&(_, letter)) => out.extend_from_slice(&[b'\\', letter]),
            None => write_code_unit(out, special.into()),
        }
        text = rest;
    }
    out.push(b'"');
}

fn write_code_unit(out: &mut Vec<u8>, unit: u16) {
    write!(out, "\\u{unit:04x}").expect("a vector takes all bytes");
}

/// Escapes everything but printable ASCII, in a whole JSON text. That makes one with surrogates valid.
pub(super) fn to_ascii(json: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(json.len());
    for character in json.chunk_by(|_, next| next & 0xc0 == 0x80) {
        if let [printable @ 0..0x7f] = character {
            out.push(*printable);
            continue;
        }
        let first = character[0] & (0x7f >> character[0].leading_ones());
        let code =
            character[1..].iter().fold(u32::from(first), |code, byte| code << 6 | u32::from(byte & 0x3f));
        match char::from_u32(code) {
            Some(valid) => {
                valid.encode_utf16(&mut [0; 2]).iter().for_each(|it| write_code_unit(&mut out, *it))
            }
            None => write_code_unit(&mut out, code as u16),
        }
    }
    out
}

/// Reads the rest of a string after its opening quote. Returns its content, and the length up to and with the
/// closing quote.
pub(super) fn read(text: &[u8]) -> Option<(Vec<u8>, usize)> {
    let mut content = Vec::new();
    let mut at = 0;
    loop {
        let plain = plain_length(&text[at..]);
        content.extend_from_slice(&text[at..at + plain]);
        at += plain;
        at += match text[at..] {
            [b'"', ..] => return Some((content, at + 1)),
            [b'\\', b'u', ..] => read_code_point(&mut content, &text[at..])?,
            [b'\\', letter, ..] => {
                let known = SHORT_ESCAPES.iter().chain(&[(b'/', b'/')]).find(|(_, it)| *it == letter);
                content.push(known?.0);
                2
            }
            _ => return None,
        };
    }
}

/// Reads one `\u` escape, or the two of a surrogate pair. Returns their length.
fn read_code_point(content: &mut Vec<u8>, text: &[u8]) -> Option<usize> {
    let first = code_unit(text)?;
    match char::decode_utf16([Some(first), code_unit(&text[6..])].into_iter().flatten()).next()? {
        Ok(character) => {
            content.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            Some(6 * character.len_utf16())
        }
        Err(_) => {
            content.extend_from_slice(&[0xed, 0x80 | (first >> 6 & 0x3f) as u8, 0x80 | (first & 0x3f) as u8]);
            Some(6)
        }
    }
}

fn code_unit(text: &[u8]) -> Option<u16> {
    let digits = text.strip_prefix(b"\\u")?.get(..4)?;
    digits.iter().try_fold(0, |unit, &digit| Some(unit << 4 | char::from(digit).to_digit(16)? as u16))
}

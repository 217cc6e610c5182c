//! The limits of a command, a query and a result, which are checked on the text.

/// How deeply the JSON can be nested.
pub(crate) const MAX_DEPTH: i64 = 200;
/// Python refuses to print or read integers that are a little longer, and programs can change that limit.
pub(crate) const MAX_DIGITS: usize = 600;

/// A limit that a text exceeds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Excess {
    Depth,
    Digits,
}

/// Checks what is outside of strings. The text need not be JSON. The depth is reported first.
pub(super) fn find_excess(text: &[u8]) -> Option<Excess> {
    if text.len() as i64 <= MAX_DEPTH {
        return None;
    }
    let mut at = 0;
    let mut depth = 0;
    let mut digits = 0;
    let mut found = None;
    let mut unterminated_until = 0;
    while let Some(&byte) = text.get(at) {
        if byte == b'"' && at >= unterminated_until {
            match end_of_string(text, at + 1) {
                Ok(end) => {
                    at = end;
                    continue;
                }
                Err(end) => unterminated_until = end,
            }
        }
        depth += i64::from(matches!(byte, b'[' | b'{')) - i64::from(matches!(byte, b']' | b'}'));
        digits = if byte.is_ascii_digit() { digits + 1 } else { 0 };
        if depth > MAX_DEPTH {
            return Some(Excess::Depth);
        }
        if digits > MAX_DIGITS {
            found = Some(Excess::Digits);
        }
        at += 1;
    }
    found
}

/// Returns the position after the closing quote. Without one, no string begins before the error's position.
fn end_of_string(text: &[u8], mut at: usize) -> Result<usize, usize> {
    while let Some(skipped) = memchr::memchr2(b'"', b'\\', &text[at..]) {
        at += skipped + 1;
        match (text[at - 1], text.get(at)) {
            (b'"', _) => return Ok(at),
            (_, None | Some(b'\n')) => return Err(at),
            _ => at += 1,
        }
    }
    Err(text.len())
}

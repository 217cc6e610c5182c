//! Percent-encoding (RFC 3986 §2.1), for keys in paths and values in queries.

use std::borrow::Cow;
use std::fmt::Write as _;

/// The meaning of `+`. It is a space in queries, but not in paths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plus {
    /// A plus sign.
    Literal,
    /// A space.
    Space,
}

/// Why a text cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadEncoding {
    #[error("has a % that two hexadecimal digits do not follow (write a percent sign as %25)")]
    Escape,
    #[error("is not UTF-8 once decoded")]
    Utf8,
}

/// Decodes a text. Does not copy it if there is nothing to decode.
pub fn decode(text: &str, plus: Plus) -> Result<Cow<'_, str>, BadEncoding> {
    let special = |b: &u8| *b == b'%' || (*b == b'+' && plus == Plus::Space);
    let Some(first) = text.as_bytes().iter().position(special) else {
        return Ok(Cow::Borrowed(text));
    };
    let mut out = Vec::with_capacity(text.len());
    out.extend_from_slice(&text.as_bytes()[..first]);
    let mut rest = text.as_bytes()[first..].iter();
    while let Some(&byte) = rest.next() {
        out.push(match byte {
            b'%' => {
                let high = hex(rest.next())?;
                let low = hex(rest.next())?;
                high << 4 | low
            }
            b'+' if plus == Plus::Space => b' ',
            other => other,
        });
    }
    String::from_utf8(out).map(Cow::Owned).map_err(|_| BadEncoding::Utf8)
}

fn hex(digit: Option<&u8>) -> Result<u8, BadEncoding> {
    let value = digit.and_then(|b| char::from(*b).to_digit(16)).ok_or(BadEncoding::Escape)?;
    u8::try_from(value).map_err(|_| BadEncoding::Escape)
}

/// Encodes a text for a path or a query.
#[must_use]
pub fn encoded(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    encode_into(&mut out, text);
    out
}

/// Appends `text`, encoded for a segment of a path or a part of a query.
pub(crate) fn encode_into(out: &mut String, text: &str) {
    for &byte in text.as_bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~') {
            out.push(char::from(byte));
        } else {
            // Writing to a `String` cannot fail.
            let _ = write!(out, "%{byte:02X}");
        }
    }
}

/// Encodes what cannot stand in a URL, and keeps all else: `%`, `&` and `+` have their meaning already.
pub(crate) fn encode_rest(target: &str) -> String {
    let mut out = String::with_capacity(target.len());
    for c in target.chars() {
        if c.is_ascii_graphic() && !"\"#<>\\^`{|}".contains(c) {
            out.push(c);
        } else {
            encode_into(&mut out, c.encode_utf8(&mut [0; 4]));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_what_it_encodes() {
        for text in ["", "plain", "a/b?c#d%e+f g", "ключ\u{1F980}", "\u{0}\r\n\"\\"] {
            let mut encoded = String::new();
            encode_into(&mut encoded, text);
            assert!(encoded.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._~%".contains(&b)), "{encoded}");
            for plus in [Plus::Literal, Plus::Space] {
                assert_eq!(decode(&encoded, plus).as_deref(), Ok(text));
            }
        }
    }

    #[test]
    fn what_is_encoded_already_stays() {
        assert_eq!(
            encode_rest("/keys?prefix=a%2F+b&to=c d\u{e9}#\n"),
            "/keys?prefix=a%2F+b&to=c%20d%C3%A9%23%0A"
        );
    }

    #[test]
    fn plus_and_mistakes() {
        assert_eq!(decode("a+b", Plus::Literal).as_deref(), Ok("a+b"));
        assert_eq!(decode("a+b%2B", Plus::Space).as_deref(), Ok("a b+"));
        for bad in ["%", "%1", "x%zz", "%+1", "a%2"] {
            assert_eq!(decode(bad, Plus::Literal), Err(BadEncoding::Escape), "{bad}");
        }
        assert_eq!(decode("%ff%fe", Plus::Literal), Err(BadEncoding::Utf8));
    }
}

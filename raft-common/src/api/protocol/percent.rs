//! Percent-encoding (RFC 3986 §2.1), for keys in paths and values in queries.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Everything but the unreserved characters (RFC 3986 §2.3).
const COMPONENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The characters that are invalid in a request target.
const INVALID_IN_TARGET: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'<')
    .add(b'>')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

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
    /// A `%` is not part of an escape.
    #[error("has a % that two hexadecimal digits do not follow (write a percent sign as %25)")]
    Escape,
    /// The decoded bytes are not UTF-8.
    #[error("is not UTF-8 once decoded")]
    Utf8,
}

/// Decodes a text. Does not copy it if there is nothing to decode.
pub fn decode(text: &str, plus: Plus) -> Result<Cow<'_, str>, BadEncoding> {
    // The library would pass an invalid escape through unchanged.
    let is_escape =
        |rest: &str| rest.as_bytes().get(..2).is_some_and(|hex| hex.iter().all(u8::is_ascii_hexdigit));
    if !text.split('%').skip(1).all(is_escape) {
        return Err(BadEncoding::Escape);
    }
    if plus == Plus::Space && text.contains('+') {
        return decode(&text.replace('+', " "), Plus::Literal).map(|text| Cow::Owned(text.into_owned()));
    }
    percent_decode_str(text).decode_utf8().map_err(|_| BadEncoding::Utf8)
}

/// Encodes a text for a path or a query.
#[must_use]
pub fn encoded(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    encode_into(&mut out, text);
    out
}

/// Appends `text`, encoded for a segment of a path or a part of a query.
pub fn encode_into(out: &mut String, text: &str) {
    out.extend(utf8_percent_encode(text, COMPONENT));
}

/// Encodes only the characters that are invalid in a URL: `%`, `&` and `+` have their meaning already.
pub fn encode_rest(target: &str) -> String {
    utf8_percent_encode(target, INVALID_IN_TARGET).to_string()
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
    fn percent_escapes_are_not_encoded_twice() {
        assert_eq!(
            encode_rest("/keys?prefix=a%2F+b&to=c d\u{e9}#\n"),
            "/keys?prefix=a%2F+b&to=c%20d%C3%A9%23%0A"
        );
    }

    #[test]
    fn plus_signs_are_decoded_and_invalid_escapes_refused() {
        assert_eq!(decode("a+b", Plus::Literal).as_deref(), Ok("a+b"));
        assert_eq!(decode("a+b%2B", Plus::Space).as_deref(), Ok("a b+"));
        for bad in ["%", "%1", "x%zz", "%+1", "a%2"] {
            assert_eq!(decode(bad, Plus::Literal), Err(BadEncoding::Escape), "{bad}");
        }
        assert_eq!(decode("%ff%fe", Plus::Literal), Err(BadEncoding::Utf8));
    }
}

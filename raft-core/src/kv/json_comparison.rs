//! Compares JSON texts. Every server must get the same result, whatever its release, so no library is
//! involved.

use core::cmp::Ordering;

/// White space between the parts of a JSON text.
pub(super) fn is_space(character: char) -> bool {
    matches!(character, ' ' | '\t' | '\n' | '\r')
}

/// Compares numbers by their value, strings by their characters, and other values by their text without white
/// space. Strings are ordered lexicographically: a prefix comes first. It makes no difference which
/// characters are escaped.
pub(super) fn compare(a: &[u8], b: &[u8]) -> Ordering {
    match (number(a), number(b)) {
        (Some(a), Some(b)) => a.compare(b),
        _ => match (string(a), string(b)) {
            (Some(a), Some(b)) if !a.contains(&b'\\') && !b.contains(&b'\\') => a.cmp(b),
            (Some(a), Some(b)) => plain(a, "").cmp(plain(b, "")),
            _ => compact(a).cmp(compact(b)),
        },
    }
}

/// The type of a JSON value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JsonType {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

impl JsonType {
    /// Returns the type of a valid JSON text.
    pub(super) fn of(text: &[u8]) -> JsonType {
        match text.trim_ascii_start().first() {
            Some(b'n') => JsonType::Null,
            Some(b't' | b'f') => JsonType::Boolean,
            Some(b'"') => JsonType::String,
            Some(b'[') => JsonType::Array,
            Some(b'{') => JsonType::Object,
            _ => JsonType::Number,
        }
    }
}

/// A JSON number. Integers of up to 128 bits are compared exactly.
#[derive(Clone, Copy)]
enum Number {
    Whole(i128),
    Other(f64),
}

impl Number {
    fn compare(self, other: Number) -> Ordering {
        match (self, other) {
            (Number::Whole(a), Number::Whole(b)) => a.cmp(&b),
            (a, b) => a.approximate().partial_cmp(&b.approximate()).unwrap_or(Ordering::Equal),
        }
    }

    fn approximate(self) -> f64 {
        match self {
            // The nearest of the numbers that are possible is the same on every machine.
            #[expect(clippy::cast_precision_loss, reason = "a fraction is compared with it")]
            Number::Whole(number) => number as f64,
            Number::Other(number) => number,
        }
    }
}

fn number(text: &[u8]) -> Option<Number> {
    let text = core::str::from_utf8(text).ok()?.trim_matches(is_space);
    // Rust also reads "inf" and "nan", which JSON does not have.
    text.starts_with(|first: char| first == '-' || first.is_ascii_digit()).then_some(())?;
    let whole = text.parse().map(Number::Whole);
    whole.ok().or_else(|| text.parse().ok().map(Number::Other))
}

/// The text between the quotes, if the JSON text is a single string.
pub(super) fn string(text: &[u8]) -> Option<&[u8]> {
    text.trim_ascii().strip_prefix(b"\"")?.strip_suffix(b"\"")
}

/// The text without the white space outside of its strings, and without needless escapes.
fn compact(text: &[u8]) -> impl Iterator<Item = u8> {
    let mut in_string = false;
    let mut escaped = false;
    let mut bytes = plain(text, "\"\\");
    core::iter::from_fn(move || {
        loop {
            let byte = bytes.next()?;
            if escaped {
                escaped = false;
            } else if in_string && byte == b'\\' {
                escaped = true;
            } else if byte == b'"' {
                in_string = !in_string;
            }
            if in_string || !is_space(char::from(byte)) {
                return Some(byte);
            }
        }
    })
}

/// The text with characters in UTF-8 in place of their escapes. Those in `kept` stay escaped by a backslash.
fn plain<'a>(mut text: &'a [u8], kept: &'a str) -> impl Iterator<Item = u8> + 'a {
    let mut encoded = [0; 4];
    let mut left = 0..0;
    core::iter::from_fn(move || {
        if let Some(position) = left.next() {
            return Some(encoded[position]);
        }
        let (first, rest) = text.split_first()?;
        text = rest;
        if *first != b'\\' {
            return Some(*first);
        }
        let character = unescape(&mut text);
        left = 0..character.encode_utf8(&mut encoded).len();
        if kept.contains(character) { Some(b'\\') } else { left.next().map(|position| encoded[position]) }
    })
}

/// Takes an escape without its backslash from the beginning of a text.
fn unescape(text: &mut &[u8]) -> char {
    let Some((kind, rest)) = text.split_first() else { return char::REPLACEMENT_CHARACTER };
    *text = rest;
    match kind {
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        b'u' => {
            // A character beyond 16 bits is escaped as a pair of units.
            let first = unit(text);
            let second = text.strip_prefix(b"\\u").map(|mut after| unit(&mut after));
            let decoded = char::decode_utf16([first].into_iter().chain(second)).next();
            let character = decoded.and_then(Result::ok).unwrap_or(char::REPLACEMENT_CHARACTER);
            if character.len_utf16() == 2 {
                *text = &text[6..];
            }
            character
        }
        other => char::from(*other),
    }
}

/// Takes four hexadecimal digits from the beginning of a text.
fn unit(text: &mut &[u8]) -> u16 {
    let Some((digits, rest)) = text.split_at_checked(4) else { return 0 };
    *text = rest;
    core::str::from_utf8(digits).ok().and_then(|digits| u16::from_str_radix(digits, 16).ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_values_compare_semantically() {
        use Ordering::{Equal, Greater, Less};
        let cases = [
            ("1", "1", Equal),
            ("1", "1.0", Equal),
            ("1e2", "100", Equal),
            ("9", "10", Less),
            ("-2", "-10", Greater),
            ("9007199254740993", "9007199254740992", Greater),
            ("0.5", "1", Less),
            (" 7\n", "7", Equal),
            (r#""ab""#, r#""ab!""#, Less),
            (r#""b""#, r#""ab""#, Greater),
            (r#"{"a": [1, 2]}"#, "{\"a\":[1,\n2]}", Equal),
            (r#"{"a": "x y"}"#, r#"{"a": "xy"}"#, Less),
            (r#"["\" "]"#, r#"["\""]"#, Less),
            (r#""Jos\u00e9""#, r#""José""#, Equal),
            (r#""http:\/\/x""#, r#""http://x""#, Equal),
            (r#""a\u0026b\u003C""#, r#""a&b<""#, Equal),
            (r#""\ud83e\uDD80\t""#, r#""🦀\u0009""#, Equal),
            (r#""\u00e9a""#, r#""zz""#, Greater),
            (r#""a\n""#, r#""a b""#, Less),
            (r#""\"""#, r##""#""##, Less),
            (r#""\\u0041""#, r#""A""#, Greater),
            (r#"{"n": ["Jos\u00e9", "\u005c\u0022"]}"#, r#"{"n":["José","\\\""]}"#, Equal),
            (r#"["a\u0022,\u0022b"]"#, r#"["a","b"]"#, Greater),
            (r#"["\u0020"]"#, r#"[""]"#, Less),
            ("true", "false", Greater),
            ("null", "null ", Equal),
        ];
        for (a, b, expected) in cases {
            assert_eq!(compare(a.as_bytes(), b.as_bytes()), expected, "{a} {b}");
            assert_eq!(compare(b.as_bytes(), a.as_bytes()), expected.reverse(), "{b} {a}");
        }
    }
}

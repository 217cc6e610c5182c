//! Finds JSON that common parsers cannot read, so that it can be refused.

/// How deep a value can be nested. Common parsers support between 128 and 1,000 levels. They could not read a
/// listing with a deeper value. RFC 8259 §9 allows such a limit.
pub const MAX_DEPTH: usize = 100;

/// Whether a JSON value is nested deeper than [`MAX_DEPTH`].
pub(super) fn too_deep(text: &[u8]) -> bool {
    if memchr::memchr2_iter(b'[', b'{', text).take(MAX_DEPTH + 1).count() <= MAX_DEPTH {
        return false;
    }
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut escaped = false;
    for &byte in text {
        match (in_string, byte) {
            (true, _) if escaped => escaped = false,
            (true, b'\\') => escaped = true,
            (_, b'"') => in_string = !in_string,
            (false, b'[' | b'{') => depth += 1,
            (false, b']' | b'}') => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > MAX_DEPTH {
            return true;
        }
    }
    false
}

/// Whether a text contains half of a surrogate pair as an escape sequence. It is not a character. RFC 8259
/// §8.2 does not define what parsers do with it, and strict ones refuse the whole document.
pub(super) fn has_lone_surrogate(text: &[u8]) -> bool {
    let mut rest = text;
    let mut first_half = false;
    while let Some(at) = memchr::memchr(b'\\', rest) {
        // The second half must follow the first at once.
        let escaped = unit(&rest[at..]);
        let second_half = matches!(escaped, Some(0xdc00..=0xdfff));
        if (first_half && at > 0) || first_half != second_half {
            return true;
        }
        first_half = matches!(escaped, Some(0xd800..=0xdbff));
        rest = rest.get(at + if escaped.is_some() { 6 } else { 2 }..).unwrap_or_default();
    }
    first_half
}

/// Returns the value of a `\uXXXX` at the start.
fn unit(text: &[u8]) -> Option<u32> {
    let digits = text.strip_prefix(b"\\u")?.get(..4)?;
    u32::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lone_surrogates_are_found() {
        for half in [
            r#""\ud800""#,
            r#""\udc00""#,
            r#""\uDC00\uD800""#,
            r#""\ud83dx\ude00""#,
            r#""\ud83d\n\ude00""#,
            r#""\ud83d\ud83d\ude00""#,
            r#"{"\ud83d":"\ude00"}"#,
            r#"["\ud83d\ude00\udc00"]"#,
        ] {
            assert!(has_lone_surrogate(half.as_bytes()), "{half}");
        }
        for whole in [
            r#""\ud83d\ude00\uD83D\uDE00""#,
            r#""\\ud800""#,
            r#""\\\\ud800""#,
            r#""\u00e9\"\n""#,
            "1",
            "\"\\\\\"",
        ] {
            assert!(!has_lone_surrogate(whole.as_bytes()), "{whole}");
        }
    }

    #[test]
    fn depth_counts_brackets_outside_strings() {
        let nested = |depth: usize| ["[".repeat(depth), "]".repeat(depth)].concat();
        assert!(!too_deep(nested(MAX_DEPTH).as_bytes()));
        assert!(too_deep(nested(MAX_DEPTH + 1).as_bytes()));
        let text = format!("\"{}\\\"{}\"", "[".repeat(300), "{".repeat(300));
        assert!(!too_deep(text.as_bytes()));
        assert!(!too_deep(format!("[{}]", vec!["{}"; 500].join(",")).as_bytes()));
    }
}

//! Decodes text in UTF-8 or UTF-16, with or without a byte-order mark, and reads settings.
//!
//! Windows and spreadsheet programs write the mark, and editors do not show it. It is removed.

use std::borrow::Cow;
use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
pub use encoding_rs::UTF_8;
use encoding_rs::{Encoding, UTF_16BE, UTF_16LE};
use raft_core::describe::is_command;
use raft_core::types::is_name;

/// Pairs of quotes, as typed and as word processors write them.
const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];

/// Why bytes are not text. The messages continue a sentence that begins with the name of the input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// The text is neither UTF-8 nor recognizably UTF-16.
    #[error("is not UTF-8 in line {line}: save it as UTF-8")]
    Utf8 {
        /// The first invalid line, counted from 1.
        line: usize,
    },
    /// The UTF-16 ends within a character, or contains half of a surrogate pair.
    #[error("is invalid UTF-16: save it as UTF-8")]
    Utf16,
}

/// How many bytes [`encoding`] needs, if there are as many.
pub const HEAD: usize = 3;

/// Returns the encoding of a text from its first bytes, and the length of the byte-order mark.
///
/// UTF-16 is recognized even without a mark. Texts for a node never begin with a zero character, so a zero
/// byte next to the first character means UTF-16.
#[must_use]
pub fn encoding(head: &[u8]) -> (&'static Encoding, usize) {
    match (Encoding::for_bom(head), head) {
        (Some(marked), _) => marked,
        (None, [first, 0, ..]) if *first != 0 => (UTF_16LE, 0),
        (None, [0, second, ..]) if *second != 0 => (UTF_16BE, 0),
        _ => (UTF_8, 0),
    }
}

/// Decodes a text.
///
/// # Errors
/// When the text is not valid in the encoding that its first bytes indicate.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let (encoding, mark) = encoding(bytes);
    let rest = &bytes[mark..];
    if encoding == UTF_8 {
        let text = std::str::from_utf8(rest).map_err(|error| {
            let before = &rest[..error.valid_up_to()];
            NotText::Utf8 { line: before.iter().filter(|byte| **byte == b'\n').count() + 1 }
        })?;
        return Ok(Cow::Borrowed(text));
    }
    encoding.decode_without_bom_handling_and_without_replacement(rest).ok_or(NotText::Utf16)
}

/// Converts a text to UTF-8 without a mark. Returns invalid text unchanged.
#[must_use]
pub fn to_utf8(bytes: Bytes) -> Bytes {
    match encoding(&bytes) {
        (encoding, 0) if encoding == UTF_8 => bytes,
        (encoding, mark) if encoding == UTF_8 => bytes.slice(mark..),
        _ => {
            let decoded = decode(&bytes).ok().map(|text| Bytes::from(text.into_owned()));
            decoded.unwrap_or(bytes)
        }
    }
}

/// Decodes bytes that begin with a byte-order mark. Returns `None` if there is no mark, or if the bytes are
/// not text and only happen to begin like one.
#[must_use]
pub fn marked(bytes: &[u8]) -> Option<Cow<'_, str>> {
    Encoding::for_bom(bytes)?;
    decode(bytes).ok().filter(|text| !text.contains('\0'))
}

/// Whether a text has a character that begins a new line, controls a terminal, or reverses its direction.
#[must_use]
pub fn has_command(text: &str) -> bool {
    // Without an early exit, this checks many bytes at once.
    let is_printable_ascii = text.bytes().fold(true, |all, byte| all & matches!(byte, b' '..=b'~'));
    !is_printable_ascii && text.contains(is_command)
}

/// Whether a text has white space.
#[must_use]
pub fn has_whitespace(text: &str) -> bool {
    text.contains(char::is_whitespace)
}

/// Returns the text of a setting without surrounding spaces, invisible characters and one pair of quotes.
///
/// Files from Windows have a carriage return after each value. Copied text can contain spaces and invisible
/// characters. `docker run --env-file` keeps the quotes. No valid setting begins or ends with any of these.
#[must_use]
pub fn trim_setting(text: &str) -> &str {
    let text = text.trim_matches(is_invisible);
    let unquoted = QUOTES.iter().find_map(|(open, close)| {
        let inner = text.strip_prefix(*open)?.strip_suffix(*close)?;
        // Several quoted parts are not one quoted text.
        (!inner.contains([*open, *close])).then_some(inner)
    });
    unquoted.map_or(text, |inner| inner.trim_matches(is_invisible))
}

/// As [`trim_setting`], for a path. One that is not UTF-8 stays as it is.
pub fn trim_path(path: &OsStr) -> &Path {
    path.to_str().map_or(Path::new(path), |text| Path::new(trim_setting(text)))
}

/// Returns a path for a message. People also give a key or token where the path of its file belongs, and no
/// message shows that.
#[must_use]
pub fn shown_path(path: &Path) -> Cow<'_, str> {
    let text = path.to_string_lossy();
    if path.exists() { text } else { Cow::Owned(shown(&text).to_owned()) }
}

/// Returns the text of a setting for a message, unless it may be secret.
#[must_use]
pub fn shown(text: &str) -> &str {
    if may_be_secret(text) { "(not shown, because it may be secret)" } else { text }
}

/// Whether this text, which stands where a setting belongs, may be a key or a token. Those that no node has
/// created are long and have digits. Long addresses have a dot or a colon. Long paths have one, too, or begin
/// with a slash, or have slashes and no capital letters.
#[must_use]
pub fn may_be_secret(text: &str) -> bool {
    let is_like_one = text.len() >= 16 && text.contains(|c: char| c.is_ascii_digit());
    let is_path =
        text.starts_with('/') || text.contains('/') && !text.contains(|c: char| c.is_ascii_uppercase());
    text.contains("BEGIN ")
        || created_tokens(text).next().is_some()
        || is_like_one && !is_path && !text.contains(['.', ':'])
}

/// Leaves keys, and tokens that a node has created, out of a message that quotes what somebody typed.
#[must_use]
pub fn without_secrets(message: &str) -> String {
    let mut shown = match message.split_once("-----BEGIN ") {
        Some((before, key)) => {
            let after = key.split_once("-----END ").and_then(|(_, end)| end.split_once("-----"));
            format!("{before}…{}", after.map_or("", |(_, after)| after))
        }
        None => message.to_owned(),
    };
    for token in created_tokens(message) {
        shown = shown.replace(token, "…");
    }
    shown
}

/// Finds the tokens that a node has created.
fn created_tokens(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !['_', '.', '-'].contains(&c));
    words.map(|word| word.trim_end_matches('.')).filter(|word| is_created_token(word))
}

/// The random bytes of a token that a node creates.
pub const TOKEN_BYTES: usize = 32;

/// Whether a node has created this token. It is `NAME.SECRET`.
pub fn is_created_token(text: &str) -> bool {
    text.rsplit_once('.').is_some_and(|(name, secret)| {
        is_name(name) && URL_SAFE_NO_PAD.decode(secret).is_ok_and(|secret| secret.len() == TOKEN_BYTES)
    })
}

/// Returns an environment variable. Its name may have a byte-order mark or spaces around it, as in the first
/// line of a file from Windows.
#[must_use]
pub fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).or_else(|| {
        std::env::vars_os()
            .find_map(|(given, value)| (trim_setting(given.to_str()?) == name).then_some(value))
    })
}

fn is_invisible(c: char) -> bool {
    c.is_whitespace()
        || c.is_control()
        || matches!(c, '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}' | '\u{feff}')
}

/// Parses a duration with a unit, such as `5s`. A number without a unit is in milliseconds.
///
/// # Errors
/// When the text is neither, or has a fraction of a millisecond.
pub fn duration(text: &str) -> Result<Duration, String> {
    let parsed = text.parse().map(Duration::from_millis).or_else(|_| humantime::parse_duration(text));
    let is_whole = |time: &Duration| {
        u64::try_from(time.as_millis()).is_ok_and(|millis| Duration::from_millis(millis) == *time)
    };
    let error = || format!("{text:?} is not a whole number of milliseconds: write 500, 500ms, 5s or 2m");
    parsed.ok().filter(is_whole).ok_or_else(error)
}

/// Parses the id of a lease: in decimal, or in hexadecimal as `etcdctl` prints it. Text of only digits is
/// hexadecimal after `0x`, or if it is padded with zeros to 16 digits.
///
/// # Errors
/// When it is neither.
pub fn lease_id(text: &str) -> Result<u64, String> {
    let is_padded = text.len() == 16 && text.starts_with('0');
    let parsed = match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16),
        None if is_padded => u64::from_str_radix(text, 16),
        // etcd's lock keys have no padding. A short word is more likely a mistake.
        None if text.len() >= 9 && text.contains(char::is_alphabetic) => u64::from_str_radix(text, 16),
        None => text.parse(),
    };
    parsed.map_err(|_| "a lease is a positive number, in decimal or in etcdctl's hexadecimal".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes a text as Windows does.
    fn utf16(text: &str, mark: bool, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        let mark = mark.then_some(0xfeff);
        mark.into_iter().chain(text.encode_utf16()).flat_map(bytes).collect()
    }

    #[test]
    fn the_byte_order_mark_is_removed() {
        let text = "set k 'é 🦀'\r\nget k";
        let marked_utf8 = [b"\xef\xbb\xbf", text.as_bytes()].concat();
        for bytes in [
            text.as_bytes().to_vec(),
            marked_utf8,
            utf16(text, true, u16::to_le_bytes),
            utf16(text, true, u16::to_be_bytes),
            utf16(text, false, u16::to_le_bytes),
            utf16(text, false, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).unwrap(), text, "{bytes:?}");
            assert_eq!(to_utf8(bytes.into()), text);
        }
        for bytes in [&b""[..], b"\xef\xbb\xbf", b"\xff\xfe"] {
            assert_eq!(decode(bytes).unwrap(), "", "{bytes:?}");
        }
    }

    #[test]
    fn invalid_text_is_reported() {
        assert_eq!(decode(b"a\nb\n\xe9\n"), Err(NotText::Utf8 { line: 3 }));
        assert_eq!(decode(b"\xff\xfea\0b"), Err(NotText::Utf16));
        assert_eq!(decode(b"\xff\xfe\0\xd8a\0"), Err(NotText::Utf16), "half a pair");
        assert_eq!(to_utf8(Bytes::from_static(b"\xff\xfea")), &b"\xff\xfea"[..]);
    }

    #[test]
    fn bytes_are_text_only_with_a_byte_order_mark() {
        assert_eq!(marked(b"\xef\xbb\xbfa").as_deref(), Some("a"));
        assert_eq!(marked(b"\xff\xfea\0").as_deref(), Some("a"));
        for bytes in [&b"a"[..], b"a\0b\0", b"\xff\xfea\0\0\0", b"\xff\xfe\0", b"\xff\xfb\x90"] {
            assert_eq!(marked(bytes), None, "{bytes:?}");
        }
    }

    #[test]
    fn settings_are_trimmed_and_unquoted() {
        for text in ["info", "info ", "info\r", "\tinfo\n", "\"info\"", "'info'\r", "“info”", "\" info \""]
        {
            assert_eq!(trim_setting(text), "info", "{text:?}");
        }
        for text in ["\u{feff}info", "\u{a0}info\u{200b}", "\u{202a}info"] {
            assert_eq!(trim_setting(text), "info", "{text:?}");
        }
        for (text, same) in [("", ""), (" \r\n", ""), ("\"", "\""), ("''", ""), ("it's", "it's")] {
            assert_eq!(trim_setting(text), same, "{text:?}");
        }
        assert_eq!(trim_setting("\"a=h:1\",\"b=h:2\""), "\"a=h:1\",\"b=h:2\"");
    }

    #[test]
    fn a_secret_instead_of_a_path_is_not_shown() {
        let key = "-----BEGIN PRIVATE KEY-----\nMC4CAQAwBQYDK2VwBCIEIA/pRu9yM3P4K9NZF39o7uYwds2r\n";
        let created = format!("web.{}", URL_SAFE_NO_PAD.encode([0xa7; TOKEN_BYTES]));
        let with_more = format!("Bearer {created}.");
        for secret in [
            key,
            &key[28..],
            "0123456789abcdef",
            "MC4CAQAwBQYDK2VwBCIEIA/pRu9yM3P4K9NZF39o",
            &created,
            &with_more,
        ] {
            assert!(!shown_path(Path::new(secret)).contains(&secret[..9]), "{secret}");
        }
        for path in
            ["", "ca.crt", "token", "/run/secrets/token0123", "raft-certs/node_0.crt", "../t/token0123456"]
        {
            assert_eq!(shown_path(Path::new(path)), path);
        }
        assert_eq!(shown_path(Path::new("secrets/cluster1/token")), "secrets/cluster1/token");
    }

    #[test]
    fn a_message_quotes_no_secret() {
        let typed =
            "unexpected argument '-----BEGIN PRIVATE KEY-----\nMC4C\n-----END PRIVATE KEY-----' found";
        assert_eq!(without_secrets(typed), "unexpected argument '…' found");
        assert_eq!(without_secrets("'-----BEGIN PRIVATE KEY-----\nMC4C'"), "'…", "one that was cut off");
        let token = format!("app.1.{}", URL_SAFE_NO_PAD.encode([0; TOKEN_BYTES]));
        let typed = format!("{token}: no https://{token}@10.0.0.1:12000, and no '{token}'. Not {token}.");
        assert_eq!(without_secrets(&typed), "…: no https://…@10.0.0.1:12000, and no '…'. Not ….");
    }
}

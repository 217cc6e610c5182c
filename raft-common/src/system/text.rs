//! Decodes text in UTF-8, or in UTF-16 with a byte-order mark, and reads settings.
//!
//! Windows and spreadsheet programs write the mark, and editors do not show it. It is removed.

use std::borrow::Cow;
use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
pub use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use raft_core::describe::is_control_character;
use raft_core::types::is_name;

/// Pairs of quotes, as typed and as word processors write them.
const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];

/// Why bytes are not text. The messages continue a sentence that begins with the name of the input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// They are in another encoding, or corrupt.
    #[error("is not UTF-8 or valid UTF-16 with a byte-order mark: encode it as UTF-8")]
    Invalid,
    /// They contain a zero character, which no file or request that we read may have.
    #[error("has a zero byte, as UTF-16 without a byte-order mark does: encode it as UTF-8")]
    Zero,
}

/// Decodes a text. UTF-8 is not copied.
///
/// # Errors
/// When it is neither UTF-8 nor UTF-16 with a byte-order mark, or has a zero character.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    match UTF_8.decode(bytes) {
        (_, _, true) => Err(NotText::Invalid),
        (text, ..) if text.contains('\0') => Err(NotText::Zero),
        (text, ..) => Ok(text),
    }
}

/// Whether a text has a character that begins a new line, controls a terminal, or reverses its direction.
#[must_use]
pub fn has_control_character(text: &str) -> bool {
    // Without an early exit, this checks many bytes at once.
    let is_printable_ascii = text.bytes().fold(true, |all, byte| all & matches!(byte, b' '..=b'~'));
    !is_printable_ascii && text.contains(is_control_character)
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
        ] {
            assert_eq!(decode(&bytes).unwrap(), text, "{bytes:?}");
        }
        for bytes in [&b""[..], b"\xef\xbb\xbf", b"\xff\xfe"] {
            assert_eq!(decode(bytes).unwrap(), "", "{bytes:?}");
        }
    }

    #[test]
    fn other_encodings_are_refused() {
        for bytes in [&b"caf\xe9\n"[..], b"\xef\xbb\xbf\xe9", b"\xff\xfea\0b", b"\xff\xfe\0\xd8a\0"] {
            assert_eq!(decode(bytes), Err(NotText::Invalid), "{bytes:?}");
        }
        let utf32 = b"\xff\xfe\0\0a\0\0\0".to_vec();
        for bytes in [utf16("ab", false, u16::to_le_bytes), utf16("ab", false, u16::to_be_bytes), utf32] {
            assert_eq!(decode(&bytes), Err(NotText::Zero), "{bytes:?}");
        }
    }

    #[test]
    fn utf8_is_neither_copied_nor_changed() {
        let text = "é \u{fffd} \u{feff}";
        assert!(matches!(decode(text.as_bytes()), Ok(Cow::Borrowed(same)) if same == text));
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

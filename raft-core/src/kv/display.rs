//! Formats keys and values for descriptions of the log: short, and on one line.

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::String;

use super::keys::Keys;
use super::value::Value;

/// The maximum number of characters of a key or value that are shown.
const MAX_CHARACTERS: usize = 60;

/// Describes a selection of keys.
pub(crate) fn keys(keys: &Keys) -> String {
    match keys {
        Keys::One(key) => text(key),
        all if *all == Keys::all() => "all keys".to_owned(),
        Keys::Range { from, .. } if *keys == Keys::starting_with(from) => {
            format!("keys with {}…", text(from))
        }
        Keys::Range { from, to: None } => format!("keys from {}", text(from)),
        Keys::Range { from, to: Some(to) } => format!("keys from {} to {}", text(from), text(to)),
    }
}

/// Shows the start of a JSON value, and the number of other bytes.
pub(crate) fn value(value: &Value) -> String {
    match value {
        Value::Json(json) => text(json),
        Value::Bytes(bytes) => format!("{} bytes", bytes.len()),
    }
}

/// Returns the start of a user's text, on one line. Escapes characters that would change how a terminal shows
/// the rest of the line.
pub(crate) fn text(bytes: &[u8]) -> String {
    // A character has at most four bytes. A value may have megabytes.
    let start = &bytes[..bytes.len().min(4 * (MAX_CHARACTERS + 1))];
    let whole = String::from_utf8_lossy(start);
    let mut shown = String::new();
    for character in whole.chars().take(MAX_CHARACTERS) {
        match is_control_character(character) {
            true => shown.extend(character.escape_default()),
            false => shown.push(character),
        }
    }
    if whole.chars().nth(MAX_CHARACTERS).is_some() {
        shown.push('…');
    }
    shown
}

/// Whether a character begins a new line, controls a terminal, or reverses the direction of the text.
#[must_use]
pub fn is_control_character(character: char) -> bool {
    let reverses =
        matches!(character, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    character.is_control() || reverses || matches!(character, '\u{2028}' | '\u{2029}')
}

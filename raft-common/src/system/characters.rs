//! Finds characters that output must escape. The CLI is not optimised, so these loops are here.

use raft_core::describe::is_control_character;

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

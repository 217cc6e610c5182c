//! Escapes keys and values for output, so that they cannot span lines or inject terminal control sequences.

use std::borrow::Cow;

use raft_common::system::characters::{has_control_character, has_whitespace};
use raft_node::core::describe::is_control_character;
use raft_node::value::string_to_json;

/// Returns a key for a line of its own. It is a JSON string if the line could be misread otherwise.
pub(super) fn line(key: &str) -> Cow<'_, str> {
    quoted_if(key, key.trim() != key)
}

/// Returns a key or a prefix that other words follow. It is a JSON string if it could be misread otherwise.
pub(super) fn word(key: &str) -> Cow<'_, str> {
    quoted_if(key, has_whitespace(key))
}

/// Whether a value can end a line without quotes.
pub(super) fn is_plain_value(text: &str) -> bool {
    !text.is_empty() && text.trim() == text && !text.starts_with('"') && !has_control_character(text)
}

fn quoted_if(key: &str, is_unclear: bool) -> Cow<'_, str> {
    if is_unclear || key.is_empty() || key.starts_with(['"', '{']) || has_control_character(key) {
        return Cow::Owned(json(&string_to_json(key)));
    }
    Cow::Borrowed(key)
}

/// Returns JSON on one line. It has the same meaning.
pub(super) fn json(text: &str) -> String {
    if !has_control_character(text) {
        return text.to_owned();
    }
    // Within strings, JSON has no plain line breaks and tabs.
    cell(&text.replace(['\n', '\r', '\t'], " "))
}

/// Replaces the line breaks in JSON, or in a part of it, with spaces. Its strings have none, so it keeps its
/// meaning. Unlike [`json`], this is fast enough for any amount of data.
pub(super) fn json_without_line_breaks(json: &str) -> String {
    let mut joined = String::with_capacity(json.len());
    let mut start = 0;
    for line_break in memchr::memchr2_iter(b'\n', b'\r', json.as_bytes()) {
        joined.push_str(&json[start..line_break]);
        joined.push(' ');
        start = line_break + 1;
    }
    joined + &json[start..]
}

/// Returns text on one line, as for a cell of a table.
pub(super) fn cell(text: &str) -> String {
    escaped(text, |_| false).into_owned()
}

/// Returns output for a terminal, with nothing that controls it except line breaks and tabs.
pub(super) fn for_terminal(output: &[u8]) -> Vec<u8> {
    escaped(&String::from_utf8_lossy(output), |c| matches!(c, '\n' | '\t')).as_bytes().to_vec()
}

/// Escapes control characters as JSON does, so that JSON stays JSON.
fn escaped(text: &str, is_kept: impl Fn(char) -> bool) -> Cow<'_, str> {
    let is_escaped = |c: char| is_control_character(c) && !is_kept(c);
    if !text.contains(is_escaped) {
        return Cow::Borrowed(text);
    }
    let write = |c: char| if is_escaped(c) { format!("\\u{:04x}", u32::from(c)) } else { c.to_string() };
    Cow::Owned(text.chars().map(write).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_that_could_be_misread_are_quoted() {
        for (key, alone, among_others) in [
            ("app/größe", "app/größe", "app/größe"),
            ("a b", "a b", r#""a b""#),
            ("a ", r#""a ""#, r#""a ""#),
            ("", r#""""#, r#""""#),
            ("a\n9 set b", r#""a\n9 set b""#, r#""a\n9 set b""#),
            (r#""a""#, r#""\"a\"""#, r#""\"a\"""#),
            ("\u{1b}[2J\u{9b}\u{202e}", r#""\u001b[2J\u009b\u202e""#, r#""\u001b[2J\u009b\u202e""#),
        ] {
            assert_eq!((&*line(key), &*word(key)), (alone, among_others));
            for quoted in [line(key), word(key)].iter().filter(|shown| **shown != key) {
                assert_eq!(serde_json::from_str::<String>(quoted).unwrap(), key);
            }
        }
    }

    #[test]
    fn json_keeps_its_meaning_on_one_line() {
        let text = "{\r\n\t\"a\": \"\u{9b}2J\"\n}";
        let shown = json(text);
        assert!(!shown.contains(is_control_character), "{shown}");
        let read = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
        assert_eq!(read(&shown), read(text));
    }

    #[test]
    fn terminal_control_characters_are_escaped() {
        assert_eq!(for_terminal(b"a\tb\n\x1b[2J\r\xff"), "a\tb\n\\u001b[2J\\u000d\u{fffd}".as_bytes());
    }
}

//! Splits input into commands, and protects the JSON in them from the removal of quotes.

use serde::de::IgnoredAny;

use crate::failure::Failure;

/// Splits text at line breaks outside of quotes and JSON. Quotes each word that is a JSON object or array.
///
/// # Errors
/// When a word begins like JSON with quotes, but is invalid.
pub(super) fn split(text: &str) -> Result<Vec<String>, Failure> {
    let mut commands = Vec::new();
    let mut command = String::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let length = match first {
            ' ' | '\t' | '\n' => 1,
            '#' => rest.find('\n').unwrap_or(rest.len()),
            _ => word_length(rest),
        };
        let word = &rest[..length];
        // In `--if-value={…}`, the JSON follows the option.
        let start = word.find('=').filter(|_| word.starts_with("--")).map_or(0, |at| at + 1);
        if let Some(length) = json_length(&rest[start..], &word[start..])? {
            command += &format!("'{}'", rest[..start + length].replace('\'', r"'\''"));
            rest = &rest[start + length..];
            continue;
        }
        match first {
            '\n' => commands.push(std::mem::take(&mut command)),
            _ => command += word,
        }
        rest = &rest[length..];
    }
    commands.push(command);
    Ok(commands)
}

/// The length of the first word, including its quotes.
fn word_length(text: &str) -> usize {
    let mut quote = None;
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match (quote, character) {
            (None, ' ' | '\t' | '\n') => return at,
            (None | Some('"'), '\\') => _ = characters.next(),
            (None, '"' | '\'') => quote = Some(character),
            _ if quote == Some(character) => quote = None,
            _ => {}
        }
    }
    text.len()
}

/// The length of the JSON object or array with which the text begins. `word` is its first word.
fn json_length(text: &str, word: &str) -> Result<Option<usize>, Failure> {
    if !word.starts_with(['{', '[']) {
        return Ok(None);
    }
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    if matches!(values.next(), Some(Ok(_))) && word_length(&text[values.byte_offset()..]) == 0 {
        return Ok(Some(values.byte_offset()));
    }
    if word.find(['"', '\'']).is_some_and(|at| word[..at].ends_with(['{', '[', ':', ','])) {
        return Err(Failure::usage(format!(
            "{word:.100} is not valid JSON, and would lose its quotes: correct it, or quote it"
        )));
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<Vec<String>> {
        split(text).unwrap().iter().map(|command| shlex::split(command).unwrap()).collect()
    }

    #[test]
    fn json_is_one_word_as_typed() {
        for json in [r#"{"a":"it's # é"}"#, r#"[1, "a\n\"b"]"#, "{\n  \"a\": {}\n}", "[]"] {
            let option = format!("--if-value={json}");
            assert_eq!(words(&format!("set k {json} {option}")), [["set", "k", json, &option]]);
        }
    }

    #[test]
    fn other_words_are_unchanged() {
        for text in [r#"a {\"a\":1}"#, r#"a '{"a":1}'"#, "a [::1]:80 {b} [1]x", "a [b]' c'", r#"a # {"b"#] {
            assert_eq!(split(text).unwrap(), [text]);
        }
    }

    #[test]
    fn invalid_json_does_not_lose_its_quotes() {
        for text in [r#"{"a":b}"#, "{'a':1}", r#"{a:"b"}"#, r#"["a"]]"#, r#"{"a":1"#] {
            assert!(split(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_unquoted_line_breaks_end_a_command() {
        assert_eq!(words("a 'b\nc' # it's\nd e\\\nf"), [["a", "b\nc"], ["d", "ef"]]);
    }
}

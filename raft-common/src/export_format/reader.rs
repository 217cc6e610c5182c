//! Parses records while a file is read, so that a file with anything else is never loaded completely.

use std::collections::HashMap;
use std::io::Read;

use serde_json::value::RawValue;

use super::record::{self, Record, without_position};
use crate::system::text::NotText;

/// How much of a file is read at once.
const CHUNK_BYTES: usize = 2 << 20;

/// Parses any sequence of records and arrays of records, in UTF-8.
///
/// # Errors
/// What is wrong, and where.
pub fn read(source: &mut dyn Read, max_value_bytes: usize) -> Result<Vec<Record>, String> {
    read_in_chunks(source, max_value_bytes, CHUNK_BYTES)
}

fn read_in_chunks(
    source: &mut dyn Read,
    max_value_bytes: usize,
    chunk_bytes: usize,
) -> Result<Vec<Record>, String> {
    let mut parser = Parser { max_value_bytes, ..Parser::default() };
    let mut unparsed = Vec::new();
    loop {
        let length = source.take(chunk_bytes as u64).read_to_end(&mut unparsed);
        let is_last = length.map_err(|error| format!("cannot read the file: {error}"))? < chunk_bytes;
        let parsed = parser.parse(&unparsed, is_last).map_err(|reason| {
            if unparsed.contains(&0) { format!("the file {}", NotText::Zero) } else { reason }
        })?;
        if is_last {
            return parser.finish();
        }
        unparsed.drain(..parsed);
    }
}

/// What precedes the unparsed text.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Previous {
    #[default]
    Nothing,
    /// A whole array, or a record outside of arrays.
    Document,
    Bracket,
    Item,
    Comma,
}

/// A position in the file, as the line breaks before it, and the bytes after the last of them.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Position {
    line_breaks: usize,
    column: usize,
}

impl Position {
    fn after(self, text: &[u8]) -> Position {
        let column = memchr::memrchr(b'\n', text).map_or(self.column + text.len(), |at| text.len() - at - 1);
        Position { line_breaks: self.line_breaks + memchr::memchr_iter(b'\n', text).count(), column }
    }

    fn line(self) -> usize {
        self.line_breaks + 1
    }

    fn not_json(self, reason: &str) -> String {
        format!("the file is not JSON: {reason} at line {} column {}", self.line(), self.column)
    }
}

#[derive(Default)]
struct Parser {
    max_value_bytes: usize,
    records: Vec<Record>,
    /// The number of each key's record.
    numbers: HashMap<Vec<u8>, usize>,
    previous: Previous,
    /// Where the unparsed text begins.
    position: Position,
    /// The white space and punctuation since the last record.
    gap_bytes: usize,
}

impl Parser {
    /// Enough for the largest value in Base64, with its key.
    fn max_record_bytes(&self) -> usize {
        self.max_value_bytes / 2 * 3
    }

    /// Parses up to an incomplete record or character. Returns the number of bytes before that.
    fn parse(&mut self, data: &[u8], is_last: bool) -> Result<usize, String> {
        let text = match str::from_utf8(data) {
            Ok(text) => text,
            Err(error) if error.error_len().is_none() && !is_last => {
                return self.parse(&data[..error.valid_up_to()], false);
            }
            Err(error) => {
                let line = self.position.after(&data[..error.valid_up_to()]).line();
                return Err(format!("line {line} of the file {}", NotText::Invalid));
            }
        };
        let mut done = 0;
        while done < text.len() {
            let Some(length) = self.parse_next(&text[done..], is_last)? else { break };
            self.position = self.position.after(&data[done..done + length]);
            done += length;
        }
        if self.gap_bytes > self.max_record_bytes() {
            let bytes = self.max_record_bytes();
            return Err(format!("the file has more than {bytes} bytes without a record"));
        }
        Ok(done)
    }

    /// Parses white space, punctuation or a record. Returns its length, or `None` if it is incomplete.
    fn parse_next(&mut self, text: &str, is_last: bool) -> Result<Option<usize>, String> {
        let blank = text.bytes().take_while(|byte| matches!(byte, b' ' | b'\t' | b'\r' | b'\n')).count();
        if blank > 0 {
            self.gap_bytes += blank;
            return Ok(Some(blank));
        }
        let first = &text.as_bytes()[..1];
        self.previous = match (self.previous, first) {
            (Previous::Nothing | Previous::Document, b"[") => Previous::Bracket,
            (Previous::Bracket | Previous::Item, b"]") => Previous::Document,
            (Previous::Item, b",") => Previous::Comma,
            (Previous::Item, _) => return Err(self.position.after(first).not_json("expected `,` or `]`")),
            (Previous::Comma, b"]") => return Err(self.position.after(first).not_json("trailing comma")),
            _ => return self.parse_record(text, is_last),
        };
        self.gap_bytes += 1;
        Ok(Some(1))
    }

    fn parse_record(&mut self, text: &str, is_last: bool) -> Result<Option<usize>, String> {
        let number = self.records.len() + 1;
        let (record, length) = match record::parse(number, text, self.max_value_bytes) {
            Ok(parsed) => parsed,
            Err(reason) => return self.explain(number, text, &reason, is_last).map_or(Ok(None), Err),
        };
        if let Some(first) = self.numbers.insert(record.key.clone(), number) {
            return Err(format!("{record} has the same key as record {first}"));
        }
        self.records.push(record);
        self.previous = if self.is_in_array() { Previous::Item } else { Previous::Document };
        self.gap_bytes = 0;
        Ok(Some(length))
    }

    fn is_in_array(&self) -> bool {
        !matches!(self.previous, Previous::Nothing | Previous::Document)
    }

    /// Returns the message for a text that begins with no valid record, or `None` if more of it is needed.
    fn explain(&self, number: usize, text: &str, reason: &str, is_last: bool) -> Option<String> {
        let line = self.position.line();
        match serde_json::Deserializer::from_str(text).into_iter::<&RawValue>().next()? {
            Ok(json) => {
                let fields: HashMap<String, &RawValue> = serde_json::from_str(json.get()).unwrap_or_default();
                let key = fields.get("key").map_or(String::new(), |key| format!(" (key {:.100})", key.get()));
                Some(format!("record {number}{key} in line {line}: {reason}"))
            }
            // A number that is cut off, such as `1e`, is reported as invalid at the end of the text.
            Err(error) if is_last || self.position_of(&error) != self.position.after(text.as_bytes()) => {
                Some(self.position_of(&error).not_json(&without_position(&error)))
            }
            Err(_) if text.len() <= self.max_record_bytes() => None,
            Err(_) => Some(format!(
                "record {number} in line {line} is too large, or lacks a closing quote or brace: no node \
                 accepts a value of more than {} bytes",
                self.max_value_bytes
            )),
        }
    }

    /// Locates an error in the unparsed text.
    fn position_of(&self, error: &serde_json::Error) -> Position {
        let start = if error.line() > 1 { 0 } else { self.position.column };
        let line_breaks = self.position.line_breaks + error.line().saturating_sub(1);
        Position { line_breaks, column: start + error.column() }
    }

    fn finish(self) -> Result<Vec<Record>, String> {
        match self.previous {
            Previous::Nothing => Err("the file is empty".to_owned()),
            Previous::Document => Ok(self.records),
            _ => Err(self.position.not_json("EOF while parsing a list")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = r#"{"key":"a","value":1}"#;

    /// Returns the keys or the error, which must not depend on where chunks end.
    fn keys(text: &str) -> Result<String, String> {
        let with = |chunk_bytes| {
            let records = read_in_chunks(&mut text.as_bytes(), 1000, chunk_bytes)?;
            Ok(records.iter().map(|record| String::from_utf8_lossy(&record.key)).collect())
        };
        for chunk_bytes in 1..=text.len() {
            assert_eq!(with(chunk_bytes), with(CHUNK_BYTES), "{chunk_bytes}: {text}");
        }
        with(CHUNK_BYTES)
    }

    #[test]
    fn records_and_arrays_are_read_in_chunks_of_any_size() {
        let b = r#"{"value": [-1.5e-3, true, null, "\ud83d\ude00\"}"],
                    "key": "笑\u00e9", "ttl_ms": 6.0e+5}"#;
        for text in [format!("[{A},\r\n {b}]\n"), format!("{A}{b}"), format!(" [ ] [{A}]\n{b}\t[]")] {
            assert_eq!(keys(&text).unwrap(), "a笑é");
        }
        assert_eq!(keys("[]").unwrap(), "");
    }

    #[test]
    fn invalid_json_is_reported_as_by_a_parser_of_the_whole_file() {
        for text in [
            "[A",
            "[A,]",
            "[A\n A]",
            "[\nA, {\"key\":\n x}]",
            "[\n A, {\"key\" 1}]",
            "[A,{\"key\":\"b",
            "[,A]",
        ] {
            let text = text.replace('A', A);
            let error = serde_json::from_str::<serde_json::Value>(&text).unwrap_err();
            assert_eq!(keys(&text).unwrap_err(), format!("the file is not JSON: {error}"));
        }
        for text in ["A,", "A]", "[A,", "[[A]]", "[", " "] {
            assert!(keys(&text.replace('A', A)).is_err(), "{text}");
        }
    }

    #[test]
    fn repeated_input_is_refused_after_a_few_chunks() {
        for unit in ["\0", "y\n", " ", "[]", "[", "\"", "1", "{}", "{\"a\":", A] {
            let text = unit.repeat(10_000);
            let mut rest = text.as_bytes();
            assert!(read_in_chunks(&mut rest, 1000, 100).is_err(), "{unit}");
            assert!(text.len() - rest.len() <= 1600, "{unit}");
        }
    }
}

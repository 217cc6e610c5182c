//! Converts values between JSON and the store, in the same way for all interfaces.
//!
//! A value keeps its type and its exact text. JSON has no bytes, so `{"$base64":"…"}` represents them.

mod validation;

use std::borrow::Cow;
use std::collections::HashMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

pub use raft_core::kv::Value;
pub use validation::MAX_DEPTH;

/// Why a text cannot be stored as JSON. The messages continue a sentence that begins with `the value`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidJson {
    /// The text is not a single JSON value, or it represents bytes. Contains the reason.
    #[error("is not JSON: {0}")]
    NotJson(String),
    /// The text contains half of a surrogate pair as an escape sequence.
    #[error("escapes half of a surrogate pair, which is not a character")]
    HalfAPair,
    /// The value is nested deeper than [`MAX_DEPTH`].
    #[error("is nested deeper than {MAX_DEPTH} levels")]
    TooDeep,
}

/// How to write bytes in JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BytesAs {
    /// As a string if they are UTF-8, otherwise as base64.
    #[default]
    Text,
    /// Always as base64, so that they differ from strings.
    Base64,
}

/// Represents bytes in JSON.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Base64<'a> {
    #[serde(rename = "$base64", borrow)]
    data: Cow<'a, str>,
}

/// Parses a value from JSON, and keeps its exact text. `{"$base64":"…"}` becomes bytes. Does not check the
/// size, because the cluster decides the limit.
///
/// # Errors
/// When the text is not a single JSON value, or common JSON parsers could not read it.
pub fn from_json(text: &str) -> Result<Value, InvalidJson> {
    let value: &RawValue =
        serde_json::from_str(text).map_err(|error| InvalidJson::NotJson(error.to_string()))?;
    let body = Bytes::copy_from_slice(value.get().as_bytes());
    match bytes_in(&body) {
        Some(data) => Ok(Value::Bytes(data)),
        None => check_readable(&body).map(|()| Value::Json(body)),
    }
}

/// Returns a value as JSON, with the text it was set with. `bytes_as` applies to bytes.
#[must_use]
pub fn to_json(value: &Value, bytes_as: BytesAs) -> String {
    let mut text = Vec::new();
    push_json(&mut text, value, bytes_as);
    // JSON is UTF-8. Only a program with an embedded node could have set something else.
    String::from_utf8(text).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
}

/// Converts JSON text that is a part of `body`. Does not check it.
pub fn decode(body: &Bytes, text: &str) -> Value {
    bytes_in(text.as_bytes()).map_or_else(|| Value::Json(body.slice_ref(text.as_bytes())), Value::Bytes)
}

/// Converts a JSON value that is a part of `body`, and shares its memory.
///
/// # Errors
/// When common JSON parsers could not read it.
pub fn part_of(body: &Bytes, part: &RawValue) -> Result<Value, InvalidJson> {
    let value = decode(body, part.get());
    if let Value::Json(text) = &value {
        check_readable(text)?;
    }
    Ok(value)
}

/// Returns the bytes that `{"$base64":"…"}` represents.
fn bytes_in(text: &[u8]) -> Option<Bytes> {
    // Other objects are not parsed. The field's name may begin with an escape sequence.
    let fields = text.trim_ascii_start().strip_prefix(b"{")?.trim_ascii_start();
    if !matches!(fields, [b'"', b'$' | b'\\', ..]) {
        return None;
    }
    let Base64 { data } = serde_json::from_slice(text).ok()?;
    STANDARD.decode(data.as_bytes()).ok().map(Bytes::from)
}

/// Whether a value is JSON that differs from encoded bytes only by its invalid Base64. In a file, it could be
/// a corrupt binary value, so an export marks it with `"type":"json"`.
#[must_use]
pub fn resembles_bytes(value: &Value) -> bool {
    let Value::Json(json) = value else { return false };
    let has_only_that_field = |fields: HashMap<&str, String>| fields.into_keys().eq(["$base64"]);
    json.contains(&b'$') && serde_json::from_slice(json).is_ok_and(has_only_that_field)
}

/// Checks a value that a Rust program created. Invalid JSON would make every listing that contains it
/// invalid.
///
/// # Errors
/// As [`from_json`].
pub fn check(value: &Value) -> Result<(), InvalidJson> {
    let Value::Json(text) = value else { return Ok(()) };
    let _: &RawValue =
        serde_json::from_slice(text).map_err(|error| InvalidJson::NotJson(error.to_string()))?;
    check_readable(text)
}

/// Refuses JSON that common parsers could not read, or that listings could not tell from bytes.
pub fn check_readable(text: &[u8]) -> Result<(), InvalidJson> {
    if bytes_in(text).is_some() {
        let reason = r#"{"$base64":"…"} stands for bytes. Add another field, or store the bytes themselves"#;
        return Err(InvalidJson::NotJson(reason.to_owned()));
    }
    if validation::has_lone_surrogate(text) {
        return Err(InvalidJson::HalfAPair);
    }
    if validation::too_deep(text) {
        return Err(InvalidJson::TooDeep);
    }
    Ok(())
}

/// Appends a value as JSON.
pub fn push_json(out: &mut Vec<u8>, value: &Value, bytes_as: BytesAs) {
    match value {
        Value::Json(text) => out.extend_from_slice(text),
        Value::Bytes(data) => match std::str::from_utf8(data) {
            Ok(text) if bytes_as == BytesAs::Text => push_string(out, text),
            _ => {
                out.extend_from_slice(b"{\"$base64\":\"");
                out.extend_from_slice(STANDARD.encode(data).as_bytes());
                out.extend_from_slice(b"\"}");
            }
        },
    }
}

/// Returns a text as a JSON string.
#[must_use]
pub fn string_to_json(text: &str) -> String {
    serde_json::to_string(text).expect("encoding a string into memory")
}

/// Returns the text of a JSON string, or `None` for other JSON.
#[must_use]
pub fn string_from_json(json: &[u8]) -> Option<String> {
    json.trim_ascii_start().strip_prefix(b"\"")?;
    serde_json::from_slice(json).ok()
}

/// Appends a JSON string.
pub fn push_string(out: &mut Vec<u8>, text: &str) {
    serde_json::to_writer(out, text).expect("encoding a string into memory");
}

/// Distinguishes a null field from a missing one.
pub fn present<'a, D: Deserializer<'a>>(from: D) -> Result<Option<&'a RawValue>, D::Error> {
    <&RawValue>::deserialize(from).map(Some)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn read(text: &str) -> Value {
        from_json(text).unwrap()
    }

    #[test]
    fn json_keeps_its_exact_text() {
        for text in [
            "\"1.0\"",
            "1.0",
            "1e400",
            "null",
            "{ \"a\" : [1, 2.50] }",
            "\"\\ud83d\\ude00\"",
            "{\"$base64\":1}",
        ] {
            let value = read(text);
            assert_eq!(value, Value::Json(Bytes::copy_from_slice(text.as_bytes())));
            assert_eq!(to_json(&value, BytesAs::Text), text);
            let body = Bytes::from([b"[", text.as_bytes(), b"]"].concat());
            assert_eq!(decode(&body, std::str::from_utf8(&body[1..=text.len()]).unwrap()), value);
        }
        assert_eq!(read(" 1 "), read("1"), "what is around it is not part of it");
    }

    #[test]
    fn only_one_valid_base64_field_is_bytes() {
        assert_eq!(read("{\"$base64\":\"AP8=\"}"), Value::Bytes(Bytes::from_static(&[0, 255])));
        assert_eq!(read(" { \"$base64\" : \"\" }"), Value::Bytes(Bytes::new()));
        for json in ["{\"$base64\":\"AP8\"}", "{\"$base64\":\"!!\"}", "{\"$base64\":\"AP8=\",\"x\":1}", "{}"]
        {
            assert_matches!(read(json), Value::Json(_), "{json}");
        }
    }

    #[test]
    fn json_that_listings_would_show_as_bytes_is_refused() {
        let check = |text: &'static str| check(&Value::Json(text.into()));
        for text in [r#"{"$base64":"aGk="}"#, " {\n\"$base64\" : \"\"} ", r#"{"\u0024base64":"aGk\u003d"}"#] {
            assert!(check(text).unwrap_err().to_string().contains("stands for bytes"), "{text}");
        }
        for text in [r#"{"$base64":"aGl="}"#, r#"{"$base64":"aGk=","a":1}"#, r#"[{"$base64":"aGk="}]"#] {
            assert_eq!(check(text), Ok(()), "{text}");
        }
    }

    #[test]
    fn bytes_are_rendered_as_text_if_they_are_utf8() {
        let text = Value::Bytes(Bytes::from_static("h\"é".as_bytes()));
        assert_eq!(to_json(&text, BytesAs::Text), "\"h\\\"é\"");
        assert_eq!(to_json(&text, BytesAs::Base64), "{\"$base64\":\"aCLDqQ==\"}");
        let blob = Value::Bytes(Bytes::from_static(&[0, 255]));
        assert_eq!(to_json(&blob, BytesAs::Text), "{\"$base64\":\"AP8=\"}");
    }

    #[test]
    fn values_that_cannot_round_trip_are_refused_with_a_reason() {
        let deep = ["[".repeat(MAX_DEPTH + 1), "]".repeat(MAX_DEPTH + 1)].concat();
        for (text, want) in [
            ("", "is not JSON: EOF while parsing"),
            ("1 2", "is not JSON: trailing characters"),
            (r#""\ud800""#, "escapes half of a surrogate pair"),
            (&deep, "is nested deeper than 100 levels"),
        ] {
            let message = from_json(text).unwrap_err().to_string();
            assert!(message.starts_with(want), "{text}: {message}");
        }
    }
}

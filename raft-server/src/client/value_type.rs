//! The rule for text, JSON and bytes: input has the type that a flag gives. Without one, the output of `get`
//! stands for the key's current value, bytes stay bytes, and other text is a string, as scripts expect.

use std::borrow::Cow;
use std::ffi::OsString;
use std::fmt;

use clap::Args;
pub(super) use raft_common::api::value::resembles_bytes;
use raft_common::system::text;
use raft_node::store::Value;
use raft_node::value::string_to_json;
use serde_json::value::RawValue;

use super::format;
use super::stdio::read_stdin;
use crate::failure::Failure;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueType {
    /// A JSON string.
    String,
    /// Any other JSON.
    Json,
    Bytes,
}

impl ValueType {
    pub(super) fn of(value: &Value) -> ValueType {
        match value {
            Value::Bytes(_) => ValueType::Bytes,
            Value::Json(text) if text.trim_ascii_start().starts_with(b"\"") => ValueType::String,
            Value::Json(_) => ValueType::Json,
        }
    }
}

impl fmt::Display for ValueType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ValueType::String => "a string",
            ValueType::Json => "JSON",
            ValueType::Bytes => "bytes",
        })
    }
}

/// How to read a VALUE.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct InputArgs {
    /// Whether `-` is the value itself, instead of stdin.
    #[arg(skip)]
    pub(super) is_literal: bool,
    /// Store VALUE as a string
    #[arg(long, conflicts_with_all = ["json", "bytes"])]
    string: bool,
    /// Store VALUE as JSON: 1.5, true, {"a":1}
    #[arg(long)]
    pub(crate) json: bool,
    /// Store VALUE as bytes, which etcd clients read unchanged
    #[arg(long, conflicts_with = "json")]
    bytes: bool,
}

impl InputArgs {
    pub(super) fn value_type(&self) -> Option<ValueType> {
        let flags =
            [(self.string, ValueType::String), (self.json, ValueType::Json), (self.bytes, ValueType::Bytes)];
        flags.into_iter().find_map(|(is_given, value_type)| is_given.then_some(value_type))
    }

    pub(super) fn read(&self, argument: OsString) -> Result<Input, Failure> {
        if self.is_literal { Ok(Input::literal(argument)) } else { Input::read(argument) }
    }
}

/// A value whose type is not known yet.
#[derive(Clone, Debug)]
pub(super) struct Input {
    data: Vec<u8>,
    is_stdin: bool,
}

impl Input {
    pub(super) fn literal(argument: OsString) -> Input {
        Input { data: argument.into_encoded_bytes(), is_stdin: false }
    }

    /// As [`Input::literal`], but `-` reads stdin.
    pub(super) fn read(argument: OsString) -> Result<Input, Failure> {
        Ok(if argument == "-" {
            Input { data: read_stdin()?, is_stdin: true }
        } else {
            Input::literal(argument)
        })
    }

    /// Whether `get` prints this input for the value. A newline is significant in a string, but not in JSON.
    fn is_output_of(&self, value: &Value) -> bool {
        self.data == format::raw(value)
            || (ValueType::of(value) == ValueType::Json && self.data == format::plain_text(value))
    }

    /// Whether this is a string as `get` prints it without `--raw`, so that storing it appends a newline.
    pub(super) fn appends_newline_to(&self, value: &Value) -> bool {
        ValueType::of(value) == ValueType::String && self.data == format::plain_text(value)
    }

    /// Converts the input to the `explicit` type, or else by the rule above. Data from stdin that is not
    /// text is bytes, and data that may be UTF-16 needs a type. `what` names the input in errors.
    pub(super) fn parse(
        self,
        what: &str,
        explicit: Option<ValueType>,
        current: Option<&Value>,
    ) -> Result<Value, Failure> {
        if let Some(same) = current.filter(|current| explicit.is_none() && self.is_output_of(current)) {
            return Ok(same.clone());
        }
        let value_type = explicit.or(current.map(ValueType::of)).unwrap_or(ValueType::String);
        let decoded = text::decode(&self.data).ok().filter(|_| self.is_stdin);
        let utf8 = str::from_utf8(&self.data).ok();
        if decoded.is_some() && utf8.is_none() && explicit.is_none() && value_type != ValueType::Bytes {
            let advice = "give --string for text, or --bytes for binary data";
            return Err(Failure::usage(format!("{what} begins like UTF-16, but may be binary: {advice}")));
        }
        let text = decoded.or(utf8.map(Cow::Borrowed));
        let string = |text: &str| Value::Json(string_to_json(text).into());
        match (value_type, text.as_deref()) {
            (ValueType::Bytes, _) => Ok(Value::Bytes(self.data.into())),
            (_, None) if self.is_stdin && explicit.is_none() => Ok(Value::Bytes(self.data.into())),
            (_, None) => Err(Failure::usage(format!("{what} is not UTF-8: for binary data, give --bytes"))),
            (ValueType::String, Some(text)) => Ok(string(text)),
            (ValueType::Json, Some(text)) if explicit.is_none() => Ok(string(text)),
            (ValueType::Json, Some(text)) => match serde_json::from_str::<&RawValue>(text) {
                Ok(json) => Ok(Value::Json(json.get().to_owned().into())),
                Err(error) => Err(Failure::usage(format!("{what} is not JSON: {error}"))),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn piped(data: &[u8], explicit: Option<ValueType>, current: Option<&Value>) -> Value {
        Input { data: data.into(), is_stdin: true }.parse("it", explicit, current).unwrap()
    }

    #[test]
    fn only_input_that_may_be_utf16_needs_a_flag() {
        for current in [None, Some(Value::Json("\"old\"".into()))] {
            for data in [b"\xff\xfe\x8c\x8d", b"\xfe\xff\x8c\x8d"] {
                let input = Input { data: data.into(), is_stdin: true };
                assert!(input.parse("it", None, current.as_ref()).is_err());
            }
            assert_eq!(piped(b"\xef\xbb\xbfa", None, current.as_ref()), Value::Json("\"a\"".into()));
        }
    }

    #[test]
    fn only_text_loses_a_byte_order_mark() {
        for data in [&b"\xef\xbb\xbf[1]"[..], b"\xff\xfe[\x001\0]\0", b"[1]"] {
            assert_eq!(piped(data, Some(ValueType::Json), None), Value::Json("[1]".into()));
            assert_eq!(piped(data, Some(ValueType::String), None), Value::Json("\"[1]\"".into()));
            assert_eq!(piped(data, None, Some(&Value::Bytes("old".into()))), Value::Bytes(data.into()));
        }
        for data in [&b"\xff\xfb\x90"[..], b"\xff\xfe\0\0\x01\0"] {
            assert_eq!(piped(data, None, None), Value::Bytes(data.into()));
        }
    }
}

//! The JSON of etcd's gateway.
//!
//! It writes numbers of 64 bits as strings, bytes in base64, and enumerations as names. It leaves out zeros
//! and empty fields. It also reads numbers that are not strings, and names in camel case. It ignores unknown
//! fields.

use std::fmt::Display;
use std::io::Write as _;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use serde_json::Value;

use crate::error::{Code, Error};

/// A message that has a form in JSON.
pub trait Json {
    /// Appends the fields to an object that has begun.
    fn write_fields(&self, out: &mut Vec<u8>);

    /// Sets a field, if the message has one of this name.
    ///
    /// # Errors
    /// Why the value does not fit the field.
    fn read_field(&mut self, name: &str, value: &Value) -> Result<(), String>;

    /// The fields of which at most one may be set.
    fn oneof(&self) -> &'static [&'static str] {
        &[]
    }
}

/// Writes a message.
#[must_use]
pub fn to_vec(message: &dyn Json) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    write_object(message, &mut out);
    out
}

/// Writes a message of a stream, with the end of its line.
#[must_use]
pub fn to_stream_line(message: &dyn Json) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    out.extend_from_slice(b"{\"result\":");
    write_object(message, &mut out);
    out.extend_from_slice(b"}\n");
    out
}

/// Reads a message. An empty text is a message without fields.
///
/// # Errors
/// `InvalidArgument`, with the field or the place that is wrong.
pub fn from_slice<T: Json + Default>(text: &[u8]) -> Result<T, Error> {
    let mut message = T::default();
    read_text(&mut message, text)?;
    Ok(message)
}

/// Is not generic, so that it is optimised also for `raft-server`.
fn read_text(message: &mut dyn Json, text: &[u8]) -> Result<(), Error> {
    if text.trim_ascii().is_empty() {
        return Ok(());
    }
    read_object(message, &serde_json::from_slice(text).map_err(invalid)?).map_err(invalid)
}

/// Reads the first message of a stream, and returns it with its length. Returns `None` if it is not complete.
///
/// # Errors
/// As [`from_slice`].
pub fn first<T: Json + Default>(text: &[u8]) -> Result<Option<(T, usize)>, Error> {
    let mut values = serde_json::Deserializer::from_slice(text).into_iter::<Value>();
    match values.next() {
        Some(Ok(value)) => Ok(Some((from_value(&value)?, values.byte_offset()))),
        Some(Err(error)) if !error.is_eof() => Err(invalid(error)),
        _ => Ok(None),
    }
}

/// Reads a message that is parsed already.
///
/// # Errors
/// As [`from_slice`].
pub fn from_value<T: Json + Default>(value: &Value) -> Result<T, Error> {
    let mut message = T::default();
    read_object(&mut message, value).map_err(invalid)?;
    Ok(message)
}

fn invalid(reason: impl Display) -> Error {
    Error::new(Code::InvalidArgument, format!("the JSON is not valid: {reason}"))
}

fn write_object(message: &dyn Json, out: &mut Vec<u8>) {
    out.push(b'{');
    message.write_fields(out);
    out.push(b'}');
}

fn read_object(message: &mut dyn Json, value: &Value) -> Result<(), String> {
    let fields = value.as_object().ok_or("expected an object")?;
    let mut chosen = None;
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
        if message.oneof().iter().any(|choice| is_named(name, choice)) {
            if let Some(other) = chosen {
                return Err(format!("{other} and {name} exclude each other: give one of them"));
            }
            chosen = Some(name);
        }
        message.read_field(name, value).map_err(|reason| format!("{name}: {reason}"))?;
    }
    Ok(())
}

/// Appends a field to an object, unless the field is empty.
pub(crate) fn write_field(out: &mut Vec<u8>, name: &str, field: &dyn Field, names: EnumNames) {
    if field.is_left_out() {
        return;
    }
    if out.last() != Some(&b'{') {
        out.push(b',');
    }
    out.push(b'"');
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b"\":");
    field.write(out, names);
}

/// Whether a name that a client sent means this field, in snake case or in camel case.
pub(crate) fn is_named(sent: &str, field: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase())
    }
    letters(sent).eq(letters(field))
}

/// The names of an enumeration's values. Empty for other fields.
type EnumNames = &'static [&'static str];

/// The value of a field.
pub(crate) trait Field {
    fn is_left_out(&self) -> bool;
    fn write(&self, out: &mut Vec<u8>, names: EnumNames);
    fn read(&mut self, value: &Value, names: EnumNames) -> Result<(), String>;
}

fn append(out: &mut Vec<u8>, text: impl Display) {
    // Writing to memory cannot fail.
    let _ = write!(out, "{text}");
}

fn read_number<T: FromStr>(value: &Value) -> Result<T, String> {
    let number = match value {
        Value::String(text) => parse_whole_number(text),
        Value::Number(number) => parse_whole_number(&number.to_string()),
        _ => None,
    };
    number.ok_or_else(|| format!("expected a whole number that fits {}", std::any::type_name::<T>()))
}

/// Also reads `10.0` and `1e1`, as long as a double represents every whole number of that size.
fn parse_whole_number<T: FromStr>(text: &str) -> Option<T> {
    const MAX_EXACT: f64 = (1_u64 << 53) as f64;
    let is_whole = |number: &f64| number.fract() == 0.0 && number.abs() < MAX_EXACT;
    let as_double = || (text.parse().ok().filter(is_whole)? as i64).to_string().parse().ok();
    text.parse().ok().or_else(as_double)
}

macro_rules! numbers {
    ($($type:ty: $form:literal),*) => {$(
        impl Field for $type {
            fn is_left_out(&self) -> bool {
                *self == 0
            }

            fn write(&self, out: &mut Vec<u8>, _: EnumNames) {
                append(out, format_args!($form, self));
            }

            fn read(&mut self, value: &Value, _: EnumNames) -> Result<(), String> {
                read_number(value).map(|number| *self = number)
            }
        }
    )*};
}

numbers!(i64: "\"{}\"", u64: "\"{}\"", u32: "{}");

/// An enumeration.
impl Field for i32 {
    fn is_left_out(&self) -> bool {
        *self == 0
    }

    fn write(&self, out: &mut Vec<u8>, names: EnumNames) {
        match usize::try_from(*self).ok().and_then(|number| names.get(number)) {
            Some(name) => append(out, format_args!("\"{name}\"")),
            None => append(out, self),
        }
    }

    fn read(&mut self, value: &Value, names: EnumNames) -> Result<(), String> {
        *self = match (0..).zip(names).find(|(_, name)| value.as_str() == Some(name)) {
            Some((number, _)) => number,
            None => read_number(value).map_err(|_| format!("expected one of {}", names.join(", ")))?,
        };
        Ok(())
    }
}

impl Field for bool {
    fn is_left_out(&self) -> bool {
        !self
    }

    fn write(&self, out: &mut Vec<u8>, _: EnumNames) {
        append(out, self);
    }

    fn read(&mut self, value: &Value, _: EnumNames) -> Result<(), String> {
        *self = value.as_bool().ok_or("expected true or false")?;
        Ok(())
    }
}

impl Field for String {
    fn is_left_out(&self) -> bool {
        self.is_empty()
    }

    fn write(&self, out: &mut Vec<u8>, _: EnumNames) {
        append(out, Value::from(self.as_str()));
    }

    fn read(&mut self, value: &Value, _: EnumNames) -> Result<(), String> {
        *self = value.as_str().ok_or("expected a string")?.to_owned();
        Ok(())
    }
}

impl Field for Bytes {
    fn is_left_out(&self) -> bool {
        self.is_empty()
    }

    fn write(&self, out: &mut Vec<u8>, _: EnumNames) {
        out.push(b'"');
        let start = out.len();
        out.resize(start + self.len().div_ceil(3) * 4, 0);
        // The buffer has exactly the needed size, so this cannot fail.
        let _ = STANDARD.encode_slice(self, &mut out[start..]);
        out.push(b'"');
    }

    fn read(&mut self, value: &Value, _: EnumNames) -> Result<(), String> {
        // The command `base64` breaks long lines, and etcd accepts that.
        let text = value.as_str().ok_or("expected a string in base64")?.replace(['\r', '\n'], "");
        let text = text.trim_end_matches('=');
        let bytes = STANDARD_NO_PAD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text));
        *self = bytes.map_err(|error| format!("expected base64: {error}"))?.into();
        Ok(())
    }
}

impl<T: Json> Field for T {
    fn is_left_out(&self) -> bool {
        false
    }

    fn write(&self, out: &mut Vec<u8>, _: EnumNames) {
        write_object(self, out);
    }

    fn read(&mut self, value: &Value, _: EnumNames) -> Result<(), String> {
        read_object(self, value)
    }
}

impl<T: Json + Default> Field for Option<T> {
    fn is_left_out(&self) -> bool {
        self.is_none()
    }

    fn write(&self, out: &mut Vec<u8>, _: EnumNames) {
        if let Some(message) = self {
            write_object(message, out);
        }
    }

    fn read(&mut self, value: &Value, _: EnumNames) -> Result<(), String> {
        read_object(self.insert(T::default()), value)
    }
}

impl<T: Field + Default> Field for Vec<T> {
    fn is_left_out(&self) -> bool {
        self.is_empty()
    }

    fn write(&self, out: &mut Vec<u8>, names: EnumNames) {
        out.push(b'[');
        for (position, element) in self.iter().enumerate() {
            if position > 0 {
                out.push(b',');
            }
            element.write(out, names);
        }
        out.push(b']');
    }

    fn read(&mut self, value: &Value, names: EnumNames) -> Result<(), String> {
        for value in value.as_array().ok_or("expected a list")? {
            let mut element = T::default();
            element.read(value, names)?;
            self.push(element);
        }
        Ok(())
    }
}

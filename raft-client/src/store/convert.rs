//! Conversions between Rust types and the store's keys and values.

use std::any::type_name;
use std::borrow::Cow;

use bytes::Bytes;
use raft_common::api::encoding_check::{EncodingCheck, Format};
use raft_common::api::floats::read_exactly;
use raft_common::api::value;
use raft_common::failure::Failure;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{KeyValue, Keys, Value};

/// Stores any `Serialize` type as JSON: `store.set("limits", Json(&limits))`. Floats must be finite.
#[derive(Clone, Copy, Debug)]
pub struct Json<T>(pub T);

/// A type that can be stored. Strings, numbers, booleans and [`Json`] are stored as JSON, and byte strings as
/// bytes.
pub trait IntoValue {
    /// Converts the value.
    ///
    /// # Errors
    /// `BadRequest` if it cannot be serialized.
    fn into_value(self) -> Result<Value, Failure>;
}

impl IntoValue for Value {
    fn into_value(self) -> Result<Value, Failure> {
        Ok(self)
    }
}

impl<T: Serialize> IntoValue for Json<T> {
    fn into_value(self) -> Result<Value, Failure> {
        let invalid = |reason: String| {
            Failure::bad_request(format!("cannot serialize {} as JSON: {reason}", type_name::<T>()))
        };
        let text = serde_json::to_vec(&self.0).map_err(|error| invalid(error.to_string()))?;
        // serde_json writes such a float as null.
        if memchr::memmem::find(&text, b"null").is_some()
            && let Some(reason) = EncodingCheck::of(&self.0, Format::Json).non_finite_float()
        {
            return Err(invalid(reason));
        }
        Ok(Value::Json(text.into()))
    }
}

macro_rules! into_value {
    ($convert:expr => $($type:ty),*) => {$(
        impl IntoValue for $type {
            fn into_value(self) -> Result<Value, Failure> {
                $convert(self)
            }
        }
    )*};
}

into_value!(|text| Json(text).into_value() => &str, String, &String, serde_json::Value);
into_value!(|scalar| Json(scalar).into_value() => bool, i16, i32, i64, u16, u32, u64, usize, f64);
into_value!(|data| Ok(Value::Bytes(Bytes::from(data))) => Vec<u8>);
into_value!(|data| Ok(Value::Bytes(data)) => Bytes);
into_value!(|data| Ok(Value::Bytes(Bytes::copy_from_slice(data))) => &[u8]);

impl<const N: usize> IntoValue for &[u8; N] {
    fn into_value(self) -> Result<Value, Failure> {
        self.as_slice().into_value()
    }
}

/// Converts and validates a value. Invalid JSON would change the meaning of the request around it.
pub(crate) fn validated(value: impl IntoValue) -> Result<Value, Failure> {
    let value = value.into_value()?;
    let Value::Json(text) = &value else { return Ok(value) };
    value::check(&value)?;
    Ok(Value::Json(text.slice_ref(text.trim_ascii())))
}

/// A selection of keys: one key, a [`prefix`], a range such as `"a".."n"`, or any [`Keys`].
pub trait IntoKeys {
    /// Converts the selection.
    fn into_keys(self) -> Keys;
}

impl IntoKeys for Keys {
    fn into_keys(self) -> Keys {
        self
    }
}

impl<K: AsRef<[u8]>> IntoKeys for std::ops::Range<K> {
    fn into_keys(self) -> Keys {
        Keys::Range { from: key_bytes(self.start), to: Some(key_bytes(self.end)) }
    }
}

macro_rules! into_keys {
    ($($type:ty),*) => {$(
        impl IntoKeys for $type {
            fn into_keys(self) -> Keys {
                Keys::One(key_bytes(self))
            }
        }
    )*};
}

into_keys!(&str, String, &String, &[u8], Vec<u8>, Bytes, &Bytes);

/// Selects all keys that start with `prefix`.
pub fn prefix(prefix: impl AsRef<[u8]>) -> Keys {
    Keys::starting_with(prefix.as_ref())
}

pub(super) fn key_bytes(key: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(key.as_ref())
}

/// Deserializes a [`Value`].
pub trait ValueExt {
    /// Parses the value as JSON. That includes bytes, in which etcd clients store JSON.
    ///
    /// # Errors
    /// `BadRequest` if it is not the JSON of a `T`.
    fn decode<T: DeserializeOwned>(&self) -> Result<T, Failure>;
}

impl ValueExt for Value {
    fn decode<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        let (Value::Json(json) | Value::Bytes(json)) = self;
        read_exactly(json).map_err(|error| {
            Failure::bad_request(format!("cannot read the value as {}: {error}", type_name::<T>()))
        })
    }
}

/// Reads a [`KeyValue`] of a range, a transaction or a watch.
pub trait KeyValueExt {
    /// Returns the key as text, with U+FFFD for invalid UTF-8.
    fn key_str(&self) -> Cow<'_, str>;

    /// As [`ValueExt::decode`].
    ///
    /// # Errors
    /// `BadRequest` if the value is not the JSON of a `T`, was deleted, or was not requested.
    fn decode<T: DeserializeOwned>(&self) -> Result<T, Failure>;
}

impl KeyValueExt for KeyValue {
    fn key_str(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.key)
    }

    fn decode<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        let invalid = |reason: &str| Failure::bad_request(format!("key {:?}: {reason}", self.key_str()));
        let value = self.value.as_ref().ok_or_else(|| invalid("the value was deleted, or not requested"))?;
        value.decode().map_err(|failure| invalid(&failure.message))
    }
}

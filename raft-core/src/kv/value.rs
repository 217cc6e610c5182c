//! Keys and values.

use alloc::string::String;
use alloc::sync::Arc;
use core::cmp::Ordering;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::json_comparison::{self, JsonType};
use crate::types::LogIndex;

/// A key: UTF-8, 1 byte to 4 KiB.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Key(Arc<str>);

/// Text that is not a valid [`Key`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a key is 1 to 4096 bytes of UTF-8; this one has {length}")]
pub struct InvalidKey {
    length: usize,
}

impl Key {
    /// The maximum length of a key, in bytes.
    pub const MAX_LEN: usize = 4096;

    /// Checks a key.
    ///
    /// # Errors
    /// When it is empty or longer than 4 KiB.
    pub fn new(key: &str) -> Result<Key, InvalidKey> {
        let length = key.len();
        if Self::is_valid_length(length) { Ok(Key(key.into())) } else { Err(InvalidKey { length }) }
    }

    /// Whether a key may have this many bytes. That holds for keys that are not text, too.
    #[must_use]
    pub fn is_valid_length(length: usize) -> bool {
        (1..=Self::MAX_LEN).contains(&length)
    }

    /// The key as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl From<Key> for String {
    fn from(key: Key) -> String {
        key.0.as_ref().into()
    }
}

impl TryFrom<String> for Key {
    type Error = InvalidKey;
    fn try_from(key: String) -> Result<Key, InvalidKey> {
        Key::new(&key)
    }
}

/// A value. It keeps the type with which it was set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Value {
    /// The text of one JSON value, exactly as the client sent it.
    Json(Bytes),
    /// Any bytes.
    Bytes(Bytes),
}

impl Value {
    /// The size in bytes that limits refer to.
    #[must_use]
    pub fn len(&self) -> usize {
        let (Value::Json(data) | Value::Bytes(data)) = self;
        data.len()
    }

    /// Compares two values. JSON numbers are compared by their size, strings by their characters, and other
    /// JSON values by their text without white space. If one of the values is not JSON, their bytes are
    /// compared.
    #[must_use]
    pub fn compare(&self, other: &Value) -> Ordering {
        match (self, other) {
            (Value::Json(a), Value::Json(b)) => json_comparison::compare(a, b),
            (Value::Json(a) | Value::Bytes(a), Value::Json(b) | Value::Bytes(b)) => a.cmp(b),
        }
    }

    /// Whether both values are JSON, and have different types.
    pub(super) fn differs_in_type(&self, other: &Value) -> bool {
        matches!((self, other), (Value::Json(a), Value::Json(b)) if JsonType::of(a) != JsonType::of(b))
    }

    /// The integer in a JSON value, if it holds one.
    #[must_use]
    pub fn whole_number(&self) -> Option<i64> {
        let Value::Json(text) = self else { return None };
        core::str::from_utf8(text).ok()?.trim_matches(json_comparison::is_space).parse().ok()
    }

    /// Whether the value has no bytes. JSON values are never empty: even an empty string takes two bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A value and the log index that set it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The value.
    pub value: Value,
    /// The log index at which the key last changed.
    pub revision: LogIndex,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_follow_the_contract() {
        for good in ["a", "\u{e9}", &"k".repeat(4096)] {
            let key = Key::new(good).unwrap();
            assert_eq!((key.as_str(), String::from(key.clone()).as_str()), (good, good));
        }
        for bad in ["", &"k".repeat(4097)] {
            assert_eq!(Key::new(bad), Err(InvalidKey { length: bad.len() }));
        }
    }

    #[test]
    fn a_value_is_as_long_as_its_bytes() {
        for length in [0, 1, 5] {
            let bytes = Bytes::from(alloc::vec![b'1'; length]);
            for value in [Value::Json(bytes.clone()), Value::Bytes(bytes)] {
                assert_eq!((value.len(), value.is_empty()), (length, length == 0));
            }
        }
    }
}

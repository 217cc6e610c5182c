//! The keys and values of the clients. A value is the number of the operation that wrote it.

use bytes::Bytes;
use raft_core::kv::{Key, Value};

/// The name of a key.
pub(crate) fn key_name(key: usize) -> Key {
    Key::new(&format!("k{key}")).expect("a valid key")
}

/// The value of a write: the operation's number, padded with spaces.
pub(crate) fn value_of(operation: usize, padding: usize) -> Value {
    Value::Json(Bytes::from(format!("{operation}{}", " ".repeat(padding))))
}

/// The number of the operation that wrote a value.
pub(crate) fn number(value: &Value) -> u64 {
    let (Value::Json(text) | Value::Bytes(text)) = value;
    let text = std::str::from_utf8(text).unwrap_or_default();
    text.trim_end().parse().unwrap_or_else(|_| panic!("A Value From Nowhere: {text:?}"))
}

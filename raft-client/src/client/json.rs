//! Writes and reads values through serde.

use std::any::type_name;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{ClientError, Item, Value};
use crate::api::floats::read_exactly;

pub fn serialize(key: &str, value: impl Serialize) -> Result<Value, ClientError> {
    serde_json::to_vec(&value).map(|json| Value::Json(json.into())).map_err(|error| {
        ClientError::InvalidInput(format!("cannot serialize the value of {key:?} as JSON: {error}"))
    })
}

/// Also parses bytes, because that is how etcd clients store JSON.
pub fn deserialize<T: DeserializeOwned>(key: &str, item: &Item) -> Result<T, ClientError> {
    let (Value::Json(json) | Value::Bytes(json)) = &item.value;
    read_exactly(json).map_err(|error| {
        let expected = type_name::<T>();
        ClientError::InvalidInput(format!("cannot read the value of {key:?} as {expected}: {error}"))
    })
}

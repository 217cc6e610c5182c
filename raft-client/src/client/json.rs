//! Reads values through serde.

use std::any::type_name;

use raft_common::api::floats::read_exactly;
use serde::de::DeserializeOwned;

use super::{ClientError, Item, Value};

/// Also parses bytes, because that is how etcd clients store JSON.
pub(crate) fn deserialize<T: DeserializeOwned>(key: &str, item: &Item) -> Result<T, ClientError> {
    let (Value::Json(json) | Value::Bytes(json)) = &item.value;
    read_exactly(json).map_err(|error| {
        let expected = type_name::<T>();
        ClientError::InvalidInput(format!("cannot read the value of {key:?} as {expected}: {error}"))
    })
}

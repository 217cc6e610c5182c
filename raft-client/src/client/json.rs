//! Writes and reads values through serde.

use std::any::type_name;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Client, ClientError, Item, Value, Written};
use crate::api::floats::read_exactly;

impl Client {
    /// Superseded by [`Store::set`](crate::store::Store::set).
    /// Sets a key to the JSON that `serde_json` makes of a value.
    ///
    /// # Errors
    /// `InvalidInput` if the value cannot be serialized. Otherwise as [`Client::set`].
    #[doc(hidden)]
    pub async fn set_json(&self, key: &str, value: impl Serialize) -> Result<Written, ClientError> {
        let value = serialize(key, value)?;
        self.set_value(key, value).await
    }

    /// Superseded by [`Store::get_json`](crate::store::Store::get_json).
    /// Reads a key and deserializes its value. Returns `None` if it is not set.
    ///
    /// # Errors
    /// `InvalidInput` if the value is not the JSON of a `T`. Otherwise as [`Client::get`].
    #[doc(hidden)]
    pub async fn get_json<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, ClientError> {
        self.get(key).await?.map(|item| deserialize(key, &item)).transpose()
    }
}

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

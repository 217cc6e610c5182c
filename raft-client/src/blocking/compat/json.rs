//! Writes and reads values through serde.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::blocking::{Call, Failure, Store, Written};
use crate::client::json::{deserialize, serialize};

/// Superseded by [`BlockingStore`](crate::blocking::BlockingStore).
/// Typed access to any [`Store`], with the default options of the node or client.
#[doc(hidden)]
pub trait JsonStore: Store {
    /// Sets a key to the JSON that `serde_json` makes of a value.
    ///
    /// # Errors
    /// `BadRequest` if the value cannot be serialized. Otherwise as [`Store::set`].
    fn set_json(&self, key: &str, value: impl Serialize) -> Result<Written, Failure> {
        self.set(key, serialize(key, value)?, Call::default())
    }

    /// Reads a key and deserializes its value. Returns `None` if it is not set.
    ///
    /// # Errors
    /// `BadRequest` if the value is not the JSON of a `T`. Otherwise as [`Store::get`].
    fn get_json<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, Failure> {
        Ok(self.get(key, Call::default())?.map(|item| deserialize(key, &item)).transpose()?)
    }
}

impl<S: Store + ?Sized> JsonStore for S {}

//! The released methods that [`Store`](crate::store::Store) supersedes.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::connection::{BYTES, JSON};
use super::json::{deserialize, serialize};
use super::{
    Client, ClientError, Deleted, Item, ListOptions, Page, Request, Value, WatchRequest, Watcher, Written,
    wire,
};

impl Client {
    /// Superseded by [`Store::set`](crate::store::Store::set).
    /// Sets a key to the JSON value with the text `json`.
    #[doc(hidden)]
    pub async fn set(&self, key: &str, json: &str) -> Result<Written, ClientError> {
        let body = wire::json_value(json)?;
        self.put(key, JSON, body).await
    }

    /// Superseded by [`Store::set`](crate::store::Store::set).
    #[doc(hidden)]
    pub async fn set_value(&self, key: &str, value: Value) -> Result<Written, ClientError> {
        self.set_key(key, value).await
    }

    /// Superseded by [`Store::set`](crate::store::Store::set).
    /// Sets a key to bytes.
    #[doc(hidden)]
    pub async fn set_bytes(&self, key: &str, value: impl Into<Bytes>) -> Result<Written, ClientError> {
        self.put(key, BYTES, value.into()).await
    }

    /// Superseded by [`Store::delete`](crate::store::Store::delete).
    #[doc(hidden)]
    pub async fn delete(&self, key: &str) -> Result<Deleted, ClientError> {
        self.delete_key(key).await
    }

    /// Superseded by [`Store::get`](crate::store::Store::get).
    #[doc(hidden)]
    pub async fn get(&self, key: &str) -> Result<Option<Item>, ClientError> {
        self.get_key(key).await
    }

    /// Superseded by [`Store::propose`](crate::store::Store::propose).
    /// Proposes a command to the state machine that the cluster was founded with. Returns its result.
    #[doc(hidden)]
    pub async fn propose(&self, command: Bytes) -> Result<Bytes, ClientError> {
        self.propose_command(None, command).await
    }

    /// Superseded by [`Store::propose`](crate::store::Store::propose).
    #[doc(hidden)]
    pub async fn propose_on(&self, on: Option<&str>, command: Bytes) -> Result<Bytes, ClientError> {
        self.propose_command(on, command).await
    }

    /// Superseded by [`Store::query`](crate::store::Store::query).
    /// Queries the state machine that the cluster was founded with.
    #[doc(hidden)]
    pub async fn query(&self, query: Bytes) -> Result<Bytes, ClientError> {
        self.send_query(None, query).await
    }

    /// Superseded by [`Store::query`](crate::store::Store::query).
    #[doc(hidden)]
    pub async fn query_on(&self, on: Option<&str>, query: Bytes) -> Result<Bytes, ClientError> {
        self.send_query(on, query).await
    }

    /// Superseded by [`Store::request`](crate::store::Store::request).
    #[doc(hidden)]
    pub async fn request(&self, request: Request<'_>) -> Result<String, ClientError> {
        self.send_request(request).await
    }

    /// Superseded by [`Store::entry`](crate::store::Store::entry).
    /// Returns a key with its value, revisions, version and lease, in JSON. `None` if it is not set.
    #[doc(hidden)]
    pub async fn row(&self, key: &str) -> Result<Option<String>, ClientError> {
        let path = wire::key_path("/api/keys?key=", key)?;
        let response = self.send_request(Request::Get { path: &path }).await?;
        wire::first_row(&response)
    }

    /// Superseded by [`Store::range`](crate::store::Store::range).
    #[doc(hidden)]
    pub async fn list(&self, options: &ListOptions) -> Result<Page, ClientError> {
        self.list_page(options).await
    }

    /// Superseded by [`Store::range`](crate::store::Store::range).
    #[doc(hidden)]
    pub async fn keys(&self, prefix: &str) -> Result<Vec<String>, ClientError> {
        self.list_keys(prefix).await
    }

    /// Superseded by [`Store::set`](crate::store::Store::set).
    /// Sets a key to the JSON that `serde_json` makes of a value.
    ///
    /// # Errors
    /// `InvalidInput` if the value cannot be serialized. Otherwise as [`Client::set`].
    #[doc(hidden)]
    pub async fn set_json(&self, key: &str, value: impl Serialize) -> Result<Written, ClientError> {
        let value = serialize(key, value)?;
        self.set_key(key, value).await
    }

    /// Superseded by [`Store::get_json`](crate::store::Store::get_json).
    /// Reads a key and deserializes its value. Returns `None` if it is not set.
    ///
    /// # Errors
    /// `InvalidInput` if the value is not the JSON of a `T`. Otherwise as [`Client::get`].
    #[doc(hidden)]
    pub async fn get_json<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, ClientError> {
        self.get_key(key).await?.map(|item| deserialize(key, &item)).transpose()
    }

    /// Superseded by [`Store::watch_with`](crate::store::Store::watch_with).
    #[doc(hidden)]
    pub async fn watch(&self, request: WatchRequest) -> Result<Watcher, ClientError> {
        self.start_watch(request).await
    }
}

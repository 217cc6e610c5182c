//! The async calls on the store and on objects without a type.

use std::time::Duration;

use bytes::Bytes;

use super::{LocalClient, Options};
use crate::api::Request;
use crate::failure::Failure;
use crate::node::{Consistency, Deleted, Item, Node, Value, Written};

/// Calls on a node's store, and on any of its objects in bytes. Each write is applied once, even if the
/// leader changes meanwhile. The writes of [`Node`] itself then fail with an unknown outcome.
///
/// [`Replicated::session`](crate::Replicated::session) returns one too. Clones are cheap. A session neither
/// stops its node nor keeps it running. [`OnDisk`](crate::machine::OnDisk) has an example.
#[derive(Clone, Debug)]
pub struct Session {
    pub(super) calls: LocalClient,
    pub(super) options: Options,
}

impl Session {
    /// Creates a session. [`Node::store`] has these calls and more, with types.
    #[must_use]
    pub fn new(node: Node) -> Session {
        Session { calls: LocalClient::new(node), options: Options::default() }
    }

    /// Proposes a command to the object of this name, and returns its answer. `None` stands for the default
    /// object.
    ///
    /// # Errors
    /// See [`FailureCode`](crate::FailureCode). A write may have happened only if
    /// [`Failure::maybe_happened`] says so.
    pub async fn propose_on(&self, on: Option<&str>, command: Bytes) -> Result<Bytes, Failure> {
        self.calls.propose(on, command, self.options).await
    }

    /// Queries the object of this name. `None` stands for the default object.
    ///
    /// # Errors
    /// As [`Session::propose_on`].
    pub async fn query_on(&self, on: Option<&str>, query: Bytes) -> Result<Bytes, Failure> {
        self.calls.query(on, query, self.options).await
    }

    /// Sets a key.
    ///
    /// # Errors
    /// As [`Session::propose_on`].
    pub async fn set(&self, key: &str, value: Value) -> Result<Written, Failure> {
        self.calls.set(key, value, self.options).await
    }

    /// Reads a key. Returns `None` if it is not set.
    ///
    /// # Errors
    /// As [`Session::propose_on`].
    pub async fn get(&self, key: &str) -> Result<Option<Item>, Failure> {
        self.calls.get(key, self.options).await
    }

    /// Removes a key.
    ///
    /// # Errors
    /// As [`Session::propose_on`].
    pub async fn delete(&self, key: &str) -> Result<Deleted, Failure> {
        self.calls.delete(key, self.options).await
    }

    /// Returns all keys that start with `prefix`, in order.
    ///
    /// # Errors
    /// As [`Session::propose_on`].
    pub async fn keys(&self, prefix: &str) -> Result<Vec<String>, Failure> {
        self.calls.keys(prefix, self.options).await
    }

    /// Handles a request in JSON, such as a write with a condition, a transaction or a call on a lease.
    ///
    /// # Errors
    /// As [`Session::propose_on`]. With `ConditionFailed`, [`Failure::current`] has the key as it is.
    pub async fn request(&self, request: Request<'_>) -> Result<String, Failure> {
        self.calls.request(request, self.options).await
    }

    /// Returns a clone whose calls have this timeout instead of the node's `request_timeout`.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Session {
        Session { options: Options { timeout: Some(timeout), ..self.options }, ..self.clone() }
    }

    /// Returns a clone whose reads and queries have this consistency.
    #[must_use]
    pub fn with_consistency(&self, consistency: Consistency) -> Session {
        Session { options: Options { consistency: Some(consistency), ..self.options }, ..self.clone() }
    }

    /// Returns the node.
    #[must_use]
    pub fn node(&self) -> &Node {
        self.calls.node()
    }
}

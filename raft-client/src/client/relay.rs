//! Forwards requests unchanged, for a server between a web page and the cluster.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use hyper::header::HeaderMap;

use super::administration::{is_for_operators, order};
use super::ask::{Ask, Once};
use super::connection::Answer;
use super::{Client, ClientError};

/// A request to forward.
#[derive(Debug)]
#[doc(hidden)]
pub struct Relay {
    pub(crate) method: Method,
    /// The encoded path and query, without `timeout_ms`.
    pub(crate) target: String,
    pub content_type: Option<&'static str>,
    pub body: Bytes,
    /// The idempotency key of a write, and its conditions; `None` for a read. With the key, the write happens
    /// once even if several nodes receive it.
    pub write: Option<HeaderMap>,
    /// The time limit; `None` for the client's default.
    pub(crate) timeout: Option<Duration>,
}

impl Client {
    /// Sends a request to one node after another until one answers.
    ///
    /// # Errors
    /// See [`ClientError`].
    #[doc(hidden)]
    pub async fn relay(&self, relay: Relay) -> Result<Answer, ClientError> {
        let ask = if is_for_operators(&relay.target) {
            order(relay.method, relay.target, relay.body)
        } else {
            let ask = Ask::new(relay.method, relay.target, relay.content_type, relay.body);
            Ask { once: relay.write.as_ref().map(Once::Headers), ..ask }
        };
        self.with_timeout(relay.timeout.unwrap_or(self.timeout)).send(&ask).await
    }
}

//! Forwards requests unchanged, for a server between a web page and the cluster.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use hyper::header::HeaderMap;

use super::administration::is_for_operators;
use super::api_request::{ApiRequest, Idempotency};
use super::connection::ApiResponse;
use super::{Client, ClientError, Token};

/// A request to forward.
#[derive(Debug)]
#[doc(hidden)]
pub struct ProxyRequest {
    pub method: Method,
    /// The encoded path and query, without `timeout_ms`.
    pub target: String,
    pub content_type: Option<&'static str>,
    pub body: Bytes,
    /// The idempotency key of a write, and its conditions; `None` for a read. With the key, the write happens
    /// once even if several nodes receive it.
    pub write: Option<HeaderMap>,
    /// The time limit; `None` for the client's default.
    pub timeout: Option<Duration>,
}

impl Client {
    /// The tokens that forwarded requests may carry.
    #[doc(hidden)]
    pub fn own_tokens(&self) -> Vec<Token> {
        self.shared.endpoints.given.iter().flat_map(|endpoint| endpoint.tokens.clone()).collect()
    }

    /// Whether forwarded requests may use a client certificate.
    #[doc(hidden)]
    pub fn has_certificate(&self) -> bool {
        self.shared.endpoints.connector.has_client_certificate
    }

    /// Sends a request to one node after another until one responds.
    ///
    /// # Errors
    /// See [`ClientError`].
    #[doc(hidden)]
    pub async fn relay(&self, relay: ProxyRequest) -> Result<ApiResponse, ClientError> {
        let client = self.with_timeout(relay.timeout.unwrap_or(self.timeout));
        if is_for_operators(&relay.target) {
            return client.send_admin_bytes(relay.method, relay.target, relay.body).await;
        }
        let request = ApiRequest::new(relay.method, relay.target, relay.content_type, relay.body);
        client
            .send(&ApiRequest { idempotency: relay.write.as_ref().map(Idempotency::Headers), ..request })
            .await
    }
}

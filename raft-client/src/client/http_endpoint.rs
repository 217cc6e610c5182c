//! Sends JSON to a server that is not a node, such as the etcd from which the CLI imports.

use hyper::header::HeaderMap;
use hyper::{Method, Response};
use raft_common::api::http::ApiResponse;
use raft_common::network::tls::Connector;
use tokio::time::Instant;

use super::api_request::{ApiRequest, Idempotency};
use super::connection::{Endpoint, JSON, StreamedBody, TransportError};
use super::error::ClientError;

/// An HTTP server and the connections to it. No request is retried.
#[derive(Debug)]
pub struct HttpEndpoint(Endpoint);

impl HttpEndpoint {
    /// Parses `HOST:PORT` or a URL, without connecting.
    ///
    /// # Errors
    /// `InvalidInput`.
    pub fn parse(text: &str, connector: &Connector) -> Result<HttpEndpoint, ClientError> {
        Endpoint::parse(text, connector).map(HttpEndpoint)
    }

    /// Returns `HOST:PORT`.
    pub fn address(&self) -> &str {
        &self.0.address
    }

    /// Whether its connections use TLS.
    pub fn has_tls(&self) -> bool {
        self.0.has_tls()
    }

    /// Sends a request, and reads the whole response before `deadline`.
    ///
    /// # Errors
    /// When no response arrives. Its status is not checked.
    pub async fn post(
        &self,
        path: &str,
        headers: &HeaderMap,
        json: Vec<u8>,
        deadline: Instant,
    ) -> Result<ApiResponse, TransportError> {
        self.0.exchange(&post_request(path, headers, json), deadline).await
    }

    /// As [`HttpEndpoint::post`], but returns once the response's headers have arrived.
    pub async fn post_streamed(
        &self,
        path: &str,
        headers: &HeaderMap,
        json: Vec<u8>,
        deadline: Instant,
    ) -> Result<Response<StreamedBody>, TransportError> {
        self.0.open(post_request(path, headers, json).to_request(deadline), deadline).await
    }
}

fn post_request<'a>(path: &str, headers: &'a HeaderMap, json: Vec<u8>) -> ApiRequest<'a> {
    let request = ApiRequest::new(Method::POST, path.to_owned(), Some(JSON), json.into());
    ApiRequest { max_timeout_ms: None, idempotency: Some(Idempotency::Headers(headers)), ..request }
}

//! HTTP requests and responses, as a client passes them on for the dashboard.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use hyper::header::HeaderMap;

use super::Request;

/// A request to forward.
#[derive(Debug)]
pub struct ProxyRequest {
    /// The HTTP method.
    pub method: Method,
    /// The encoded path and query, without `timeout_ms`.
    pub target: String,
    /// The media type of the body.
    pub content_type: Option<&'static str>,
    /// The body.
    pub body: Bytes,
    /// The idempotency key of a write, and its conditions; `None` for a read. With the key, the write happens
    /// once even if several nodes receive it.
    pub write: Option<HeaderMap>,
    /// The time limit; `None` for the client's default.
    pub timeout: Option<Duration>,
}

/// A complete response.
#[derive(Clone, Debug)]
pub struct ApiResponse {
    /// The endpoint that responded.
    pub endpoint: String,
    /// The HTTP status.
    pub status: u16,
    /// The media type of the body.
    pub content_type: Cow<'static, str>,
    /// The revision of a raw value.
    pub revision: Option<u64>,
    /// The body.
    pub body: Bytes,
}

/// Returns the method, the path and the body of a request.
pub fn parts_of(request: Request<'_>) -> (Method, &str, &str) {
    match request {
        Request::Post { path, json } => (Method::POST, path, json),
        Request::Delete { path } => (Method::DELETE, path, ""),
        Request::Get { path } => (Method::GET, path, ""),
    }
}

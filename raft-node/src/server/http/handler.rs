//! The trait through which the HTTP server calls a node or a dashboard.

use std::pin::Pin;

use bytes::Bytes;
use hyper::header::{CACHE_CONTROL, CONNECTION, CONTENT_TYPE, EXPECT, HOST, HeaderMap, HeaderValue, UPGRADE};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode, Version};
use raft_common::api::protocol::RAFT_REVISION;
use raft_common::api::protocol::frames::CallHead;
use raft_common::network::tls::Caller;

use super::body::{self, IncomingBody, RequestBody};
use super::problem::Problem;
use super::response::{Body, Response};
use super::timeouts::ConnectionState;

/// The future of a call. It is boxed, because it moves several times before its first poll.
pub(crate) type CallFuture<'a> = Pin<Box<dyn Future<Output = CallResponse> + Send + 'a>>;

/// Handles requests.
pub(crate) trait Handler: Send + Sync + 'static {
    /// Handles a request. Errors are answers too.
    fn handle(
        &self,
        parts: &Parts,
        body: &mut RequestBody,
        connection: &ConnectionState,
    ) -> impl Future<Output = Response> + Send;

    /// Handles a call that can be answered without an HTTP request. Returns `None` for all others.
    fn handle_fast_call<'a>(
        &'a self,
        _call: &CallHead<'_>,
        _body: &Bytes,
        _caller: &'a Caller,
        _authorization: Option<&'a HeaderValue>,
    ) -> Option<CallFuture<'a>> {
        None
    }

    /// Whether each request to this path gets one response of known length: no stream, and no upgrade.
    fn is_unary(&self, _path: &str) -> bool {
        false
    }

    /// Whether to answer requests to this path even if there is no free connection slot.
    fn is_exempt_from_connection_limit(&self, _path: &str) -> bool {
        false
    }

    /// Whether to serve a new HTTP/2 connection.
    fn accepts_http2(&self) -> bool {
        true
    }

    /// Returns once [`Handler::accepts_http2`] is false. The open HTTP/2 connections then shut down.
    fn until_http2_refused(&self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    /// Renders the refusal of an HTTP/2 request whose client needs something other than a problem document.
    fn render_refusal(&self, _parts: &Parts, _refusal: &Problem) -> Option<Response> {
        None
    }
}

/// The response to a call, with the parts of an HTTP response that clients use.
#[derive(Debug)]
pub(crate) struct CallResponse {
    pub(crate) status: StatusCode,
    pub(crate) content_type: HeaderValue,
    /// The revision of a raw value.
    pub(crate) revision: Option<u64>,
    pub(crate) body: Body,
}

impl From<Response> for CallResponse {
    fn from(response: Response) -> CallResponse {
        let (head, body) = response.into_parts();
        let headers = head.headers;
        let content_type = headers.get(CONTENT_TYPE).cloned().unwrap_or(HeaderValue::from_static(""));
        let revision = headers.get(RAFT_REVISION).and_then(|value| value.to_str().ok()?.parse().ok());
        CallResponse { status: head.status, content_type, revision, body }
    }
}

/// Whether a request asks for another protocol, according to its headers `Upgrade` and `Connection`.
///
/// Without `Connection: upgrade`, the wish is not for this node: it was for a proxy, which has passed it on
/// (RFC 9110 §7.8).
pub(crate) fn requests_upgrade(headers: &HeaderMap, protocol: &str) -> bool {
    let values = |name| headers.get_all(name).iter().map(HeaderValue::as_bytes);
    let has_upgrade = |value: &[u8]| {
        value.split(|byte| *byte == b',').any(|option| option.trim_ascii().eq_ignore_ascii_case(b"upgrade"))
    };
    values(UPGRADE).any(|value| value.eq_ignore_ascii_case(protocol.as_bytes()))
        && values(CONNECTION).any(has_upgrade)
}

/// Checks the header `Host` of a request that hyper has read (RFC 9112 §3.2).
fn check_host(handler: &impl Handler, parts: &Parts) -> Result<(), Problem> {
    let count = parts.headers.get_all(HOST).iter().count();
    // HAProxy's health checks in HTTP/1.1 have none.
    let is_optional =
        || parts.version < Version::HTTP_11 || handler.is_exempt_from_connection_limit(parts.uri.path());
    if count == 1 || (count == 0 && is_optional()) {
        return Ok(());
    }
    Err(Problem::bad_request(format!("an HTTP/1.1 request has one header Host, and this one has {count}")))
}

/// Passes a request to the handler, and updates the connection's phase.
///
/// The request stays where it is: each function that owned it would make the request's state larger.
pub(super) async fn respond<H: Handler>(
    handler: &H,
    caller: &Caller,
    connection: &ConnectionState,
    parts: &mut Parts,
    body: &mut RequestBody,
) -> Response {
    if caller.has_certificate() {
        parts.extensions.insert(caller.clone());
    }
    connection.working();
    // The other requests have passed the check, or have no headers of their own.
    let checked = if matches!(body, RequestBody::Incoming(IncomingBody::Http1(_))) {
        check_host(handler, parts)
    } else {
        Ok(())
    };
    let mut response = match checked {
        Ok(()) => handler.handle(parts, body, connection).await,
        Err(problem) => problem.response(),
    };
    // A client that waits for `100 Continue` sends nothing yet, and need not.
    if !parts.headers.contains_key(EXPECT) {
        body::finish(body).await;
    }
    body::leave(body);
    if matches!(parts.method, Method::GET | Method::HEAD) {
        // Answers to reads become outdated. Without this header, caches may keep some, including 404.
        let headers = response.headers_mut();
        headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    }
    // After a change of protocol, what comes is no request.
    if response.body().is_stream() || response.status() == StatusCode::SWITCHING_PROTOCOLS {
        connection.streaming();
    } else {
        connection.response_ready(response.body().len());
    }
    response
}

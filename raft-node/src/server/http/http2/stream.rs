//! Handles one HTTP/2 request: checks the limits, calls the handler and sends the response.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use h2::RecvStream;
use h2::server::SendResponse;
use hyper::header::CONTENT_LENGTH;
use hyper::http::request::Parts;
use hyper::{Method, Request, StatusCode};

use super::send::{self, Chunk};
use super::{Http2Body, Shared};
use crate::api::disconnect::DisconnectFlag;
use crate::server::http::body::{IncomingBody, RequestBody, drain_http2};
use crate::server::http::handler::{self, Handler};
use crate::server::http::problem::Problem;
use crate::server::http::protocol_errors::{self, MAX_HEADERS};
use crate::server::http::request_limits;

pub(super) async fn serve<H: Handler>(
    shared: &Shared<'_, H>,
    request: Request<RecvStream>,
    mut respond: SendResponse<Chunk>,
) {
    let (mut parts, stream) = request.into_parts();
    let has_body = parts.method != Method::HEAD;
    if let Some((status, problem)) = check_limits(shared, &parts) {
        let response =
            shared.handler.render_refusal(&parts, &problem).unwrap_or_else(|| problem.response_with(status));
        return send::response(respond, response, has_body).await;
    }
    let connection = shared.connection.for_request();
    let is_short = shared.handler.is_unary(parts.uri.path());
    let in_flight = is_short.then(|| Arc::clone(&shared.in_flight));
    // The body, or `_permit`, holds the permit until the response is sent.
    let (mut body, _permit) = match in_flight {
        Some(in_flight) if stream.is_end_stream() => {
            (RequestBody::default(), in_flight.acquire_owned().await.ok())
        }
        in_flight => {
            let length = parts.headers.get(CONTENT_LENGTH).and_then(|text| text.to_str().ok()?.parse().ok());
            let bounds = Arc::clone(connection.bounds());
            let memory = shared.small_bodies.clone();
            let body = Http2Body::new((stream, length), bounds, memory, in_flight);
            (RequestBody::Incoming(IncomingBody::Http2(Box::new(body))), None)
        }
    };
    let response = {
        let flag = DisconnectFlag::default();
        let handling = handler::respond(shared.handler, &shared.caller, &connection, &mut parts, &mut body);
        let mut handling = pin!(flag.clone().scope(handling));
        tokio::select! {
            biased;
            response = &mut handling => response,
            _ = poll_fn(|cx| respond.poll_reset(cx)) => {
                flag.cancel();
                // A short request keeps its permit until the node has handled it.
                if is_short {
                    handling.await;
                }
                return;
            }
        }
    };
    // The headers refer to h2's read buffer.
    drop(parts);
    send::response(respond, response, has_body).await;
    drain_http2(body).await;
}

/// Returns the error of a request that exceeds the connection limit or the header limits.
fn check_limits<H: Handler>(shared: &Shared<'_, H>, parts: &Parts) -> Option<(StatusCode, Problem)> {
    if let Some(connections) = shared.over_limit {
        shared.connection.close();
        if !shared.handler.is_exempt_from_connection_limit(parts.uri.path()) {
            connections.refused.add_one();
            return Some((
                StatusCode::TOO_MANY_REQUESTS,
                protocol_errors::connection_limit(connections.limit()),
            ));
        }
    }
    let bounds = shared.connection.bounds();
    let bytes = request_limits::head_bytes(parts);
    if bytes > bounds.head_bytes() || parts.headers.len() > MAX_HEADERS {
        return Some((StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, protocol_errors::head_too_large(bounds)));
    }
    bounds.head.observe(bytes);
    None
}

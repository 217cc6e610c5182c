//! Serves etcd's calls as gRPC: the headers of a call, and the status at its end. `framing` reads the
//! requests.

mod framing;

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::unfold;
use hyper::Method;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, ORIGIN};
use hyper::http::request::Parts;
use raft_etcd::{Code, Error};

use super::call::Metadata;
use super::codec::{Format, Requests, Responses, RunningStream};
use super::errors::from_problem;
use super::methods::{MethodKind, ResolvedMethod};
use super::service::Service;
use crate::server::http::body::{IncomingBody, RequestBody};
use crate::server::http::http2::RefuseStream;
use crate::server::http::problem::{self, Problem};
use crate::server::http::response::{self, Body, Part, Response};
use crate::server::http::timeouts::ConnectionState;
pub(super) use framing::MessageReader;

const MEDIA_TYPE: &str = "application/grpc";
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const GRPC_ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");
/// The maximum length of an error message. Clients accept 8 KiB of trailers.
const MAX_MESSAGE_BYTES: usize = 2000;

/// Whether a request is a gRPC call.
pub(super) fn is_call(parts: &Parts) -> bool {
    let subtype = || parts.headers.get(CONTENT_TYPE)?.as_bytes().strip_prefix(MEDIA_TYPE.as_bytes());
    parts.method == Method::POST
        && subtype()
            .is_some_and(|rest| matches!(rest.strip_prefix(b"+proto").unwrap_or(rest), [] | [b';', ..]))
}

/// Handles a call.
pub(super) async fn answer(
    service: &Arc<Service>,
    parts: &Parts,
    body: &mut RequestBody,
    connection: &ConnectionState,
) -> Response {
    let method = ResolvedMethod::at(parts.uri.path().as_bytes(), Format::Grpc);
    let mut record = CallRecord { service: Arc::clone(service), method, error: None, took: Duration::ZERO };
    let error = match method.run() {
        MethodKind::Exchange(_) | MethodKind::Endless(_) => {
            match Box::pin(begin_stream(service, method, parts, body)).await {
                Ok(running) => return stream_response(running, record),
                Err(error) => error,
            }
        }
        _ => {
            record.error = Some(Error::CANCELED);
            let answered = unary(service, method, parts, body).await;
            record.error = None;
            record.took = connection.taken();
            match answered {
                Ok(body) => return response::ok(MEDIA_TYPE, body.with_trailers(|| status(None))),
                Err(error) => error,
            }
        }
    };
    let mut response = failure(&error);
    // The call had no effect. gRPC then retries it on another node, even if it is a write.
    let is_for_another_node =
        error == Error::STOPPED || (error == Error::NO_LEADER && !service.node.is_serving());
    if is_for_another_node && matches!(method.run(), MethodKind::Unary(_)) {
        response.extensions_mut().insert(RefuseStream);
    }
    record.error = Some(error);
    response
}

/// Counts a call when it ends, also if its client cancels it.
struct CallRecord {
    service: Arc<Service>,
    method: ResolvedMethod,
    error: Option<Error>,
    took: Duration,
}

impl Drop for CallRecord {
    fn drop(&mut self) {
        self.method.count(&self.service, self.error.as_ref(), self.took);
    }
}

/// Checks where a call comes from, and returns its metadata.
fn metadata(service: &Service, parts: &Parts) -> Result<Metadata, Error> {
    if parts.headers.contains_key(ORIGIN) {
        return Err(Error::new(Code::PermissionDenied, "web pages cannot use gRPC: use the JSON at /v3/"));
    }
    service.origins.check_request_host(parts).map_err(from_problem)?;
    Ok(Metadata::of(parts))
}

fn reader(service: &Service, method: ResolvedMethod, parts: &Parts) -> MessageReader {
    let is_gzip = parts.headers.get(GRPC_ENCODING).is_some_and(|encoding| encoding == "gzip");
    MessageReader::new(method.max_request_bytes(service), service.budgets.requests.clone(), is_gzip)
}

fn without_body() -> Error {
    Error::new(Code::Internal, "the call has no request")
}

async fn unary(
    service: &Arc<Service>,
    method: ResolvedMethod,
    parts: &Parts,
    body: &mut RequestBody,
) -> Result<Body, Error> {
    let call = method.admit(Arc::clone(service), metadata(service, parts)?).await?;
    let RequestBody::Incoming(IncomingBody::Http2(body)) = body else { return Err(without_body()) };
    let request = reader(service, method, parts).only_message(body).await?;
    body.wait_for_permit().await;
    method.answer(&call, request).await
}

async fn begin_stream(
    service: &Arc<Service>,
    method: ResolvedMethod,
    parts: &Parts,
    body: &mut RequestBody,
) -> Result<RunningStream, Error> {
    let call = method.admit(Arc::clone(service), metadata(service, parts)?).await?;
    let RequestBody::Incoming(IncomingBody::Http2(body)) = std::mem::take(body) else {
        return Err(without_body());
    };
    Ok(method.begin(call, Requests::Grpc(body, reader(service, method, parts))))
}

fn stream_response(running: RunningStream, record: CallRecord) -> Response {
    let parts = unfold(Some((running, record)), async |state| {
        let (mut running, mut record) = state?;
        match running.next().await {
            Ok(Some(Responses { data, reservation })) => {
                Some((Part::Messages(data, reservation), Some((running, record))))
            }
            ended => {
                record.error = ended.err();
                Some((Part::Trailers(status(record.error.as_ref())), None))
            }
        }
    });
    response::ok(MEDIA_TYPE, Body::from_parts(Box::pin(parts)))
}

/// Converts the HTTP server's refusal of a call, whose body gRPC clients would not show.
pub(super) fn refusal(problem: &Problem) -> Response {
    let code = match problem.code {
        // The client then tries another node.
        problem::Code::Overloaded => Code::Unavailable,
        _ => Code::ResourceExhausted,
    };
    failure(&Error::new(code, problem.detail.clone()))
}

/// Returns a response that has only a status.
fn failure(error: &Error) -> Response {
    let mut response = response::ok(MEDIA_TYPE, Body::default());
    response.headers_mut().extend(status(Some(error)));
    response.headers_mut().insert(GRPC_ACCEPT_ENCODING, HeaderValue::from_static("identity,gzip"));
    response
}

/// Returns the trailers that end a call.
fn status(error: Option<&Error>) -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(2);
    let Some(error) = error else {
        trailers.insert(GRPC_STATUS, HeaderValue::from_static("0"));
        return trailers;
    };
    let mut text = String::new();
    for byte in error.text[..error.text.floor_char_boundary(MAX_MESSAGE_BYTES)].trim().bytes() {
        if matches!(byte, b' '..=b'~') && byte != b'%' {
            text.push(byte.into());
        } else {
            // Writing to a `String` cannot fail.
            let _ = write!(text, "%{byte:02X}");
        }
    }
    trailers.insert(GRPC_STATUS, (error.code as u16).into());
    trailers.insert(GRPC_MESSAGE, HeaderValue::try_from(text).expect("the text is printable ASCII"));
    trailers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_an_error_is_percent_encoded() {
        let trailers = status(Some(&Error::new(Code::NotFound, "ä 5%\n!")));
        assert_eq!(trailers[GRPC_STATUS], "5");
        assert_eq!(trailers[GRPC_MESSAGE], "%C3%A4 5%25%0A!");
    }
}

//! Problem documents for requests that are incomplete, arrive too slowly, or exceed a limit.
//!
//! hyper itself rejects HTTP/1 requests that it cannot parse, with status 400, 414 or 431 and no body.

use hyper::StatusCode;
use raft_common::api::protocol::ErrorCause;

use super::problem::{Code, PROBLEM_JSON, Problem};
use super::request_limits::{RequestLimits, RequestPart};
use super::timeouts::BODY_IDLE_TIMEOUT;

/// hyper's limit, which also applies to HTTP/2.
pub(super) const MAX_HEADERS: usize = 100;

/// Counts a request whose headers are too large, and returns its error.
pub(super) fn head_too_large(bounds: &RequestLimits) -> Problem {
    bounds.head.refuse();
    let limits = format!(
        "the head of the request is too large: at most {} bytes (max-head-bytes) and {MAX_HEADERS} headers \
         are accepted",
        bounds.head.max()
    );
    Problem::new(Code::TooLarge, limits)
}

/// Returns the response to invalid HTTP or an incomplete request.
pub(super) fn unreadable() -> Vec<u8> {
    let problem = Problem::bad_request("this is not a complete HTTP/1.1 request");
    closing_response(StatusCode::BAD_REQUEST, &problem)
}

/// Returns the response to a request without TLS, where it is required.
pub(super) fn needs_tls() -> Vec<u8> {
    let problem = Problem::bad_request(ErrorCause::TlsRequired.text());
    closing_response(StatusCode::BAD_REQUEST, &problem)
}

/// Counts a request that was too slow, and returns the response to it.
pub(super) fn too_slow(what: RequestPart, bounds: &RequestLimits) -> Vec<u8> {
    closing_response(StatusCode::REQUEST_TIMEOUT, &timed_out(what, bounds))
}

/// Counts a request that was too slow, and returns its error.
pub(super) fn timed_out(what: RequestPart, bounds: &RequestLimits) -> Problem {
    let detail = match what {
        RequestPart::Head => {
            bounds.head_time.refuse();
            format!("the head of the request took longer than {:?} (head-timeout)", bounds.head_timeout())
        }
        RequestPart::Body => {
            bounds.body_time.refuse();
            let all = bounds.body_timeout();
            format!(
                "the body of the request stood still for {BODY_IDLE_TIMEOUT:?}, or took longer than {all:?} \
                 (body-timeout)"
            )
        }
    };
    Problem::new(Code::RequestTimeout, detail)
}

/// Returns the response to a connection for which there is no slot.
pub(super) fn too_many_connections(limit: usize) -> Vec<u8> {
    closing_response(StatusCode::TOO_MANY_REQUESTS, &connection_limit(limit))
}

/// Returns the error for a connection for which there is no slot.
pub(super) fn connection_limit(limit: usize) -> Problem {
    let detail = format!(
        "{limit} connections have requests under way on this node, and it accepts no more: try again later, \
         or raise max-connections"
    );
    Problem::new(Code::Overloaded, detail)
}

fn closing_response(status: StatusCode, problem: &Problem) -> Vec<u8> {
    let document = problem.document_with(status.as_u16());
    let retry = if status == StatusCode::TOO_MANY_REQUESTS { "retry-after: 1\r\n" } else { "" };
    let mut response = format!(
        "HTTP/1.1 {status}\r\ncontent-type: {PROBLEM_JSON}\r\ncache-control: no-store\r\n\
         {retry}connection: close\r\ncontent-length: {}\r\n\r\n",
        document.len()
    )
    .into_bytes();
    response.extend_from_slice(&document);
    response
}

//! Problem documents for requests that cannot be parsed, arrive too slowly, or exceed the connection limit.
//!
//! hyper answers invalid HTTP with a status only, and does not know about the time limits.

use hyper::StatusCode;
use raft_client::FailureReason;
use raft_common::api::protocol::previous_release::TLS_REQUIRED;

use super::problem::{Code, PROBLEM_JSON, Problem};
use super::request_limits::{RequestLimits, RequestPart};
use super::timeouts::BODY_IDLE_TIMEOUT;

/// hyper's limit, which also applies to HTTP/2.
pub(super) const MAX_HEADERS: usize = 100;

/// Returns the problem to send instead of hyper's response to an invalid request, which has no body. Returns
/// `None` for any other response.
pub(super) fn as_problem(response: &[u8], bounds: &RequestLimits) -> Option<Vec<u8>> {
    let status = response.strip_prefix(b"HTTP/1.1 ")?.get(..3)?;
    let status = StatusCode::from_bytes(status).ok().filter(StatusCode::is_client_error)?;
    if !response.ends_with(b"\r\n\r\n") {
        return None;
    }
    memchr::memmem::find(response, b"\r\ncontent-length: 0\r\n")?;
    let problem = match status {
        StatusCode::URI_TOO_LONG | StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE => head_too_large(bounds),
        _ => return Some(unreadable()),
    };
    Some(closing_response(status, &problem))
}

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
    let problem = Problem::bad_request(TLS_REQUIRED).with_reason(FailureReason::TlsRequired);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_get_a_problem_document() {
        for other in [&b""[..], b"HTTP/1.1", b"HTTP/1.1 100 Continue\r\n\r\n", b"HTTP/1.1 200 OK\r\n\r\n"] {
            assert_eq!(as_problem(other, &RequestLimits::default()), None);
        }
        let response =
            as_problem(b"HTTP/1.1 414 URI Too Long\r\ncontent-length: 0\r\n\r\n", &RequestLimits::default())
                .unwrap();
        let response = String::from_utf8(response).unwrap();
        assert!(response.starts_with("HTTP/1.1 414 URI Too Long\r\n"), "{response}");
        assert!(response.contains("\"status\":414") && response.contains("too_large"), "{response}");
    }
}

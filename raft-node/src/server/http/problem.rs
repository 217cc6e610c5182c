//! Errors as clients see them: `application/problem+json` (RFC 9457) with a stable `code`.

use std::borrow::Cow;

use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::{ACCEPT_ENCODING, ALLOW, CONTENT_TYPE, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use raft_client::{FailureCode, FailureReason};
use raft_common::api::protocol::PROBLEM_TYPE;
use raft_common::api::protocol::previous_release::KEY_NOT_SET;
use serde::Serialize;
use serde_json::value::RawValue;

use super::response::{Body, Response};
use crate::api::error::RequestError;
use crate::api::error_class::ErrorClass;
use crate::record::RecordingError;
use crate::server::memory_budget::MemoryError;

/// The media type of a problem.
pub(crate) const PROBLEM_JSON: &str = "application/problem+json";

/// Defines [`Code`] from a list of its variants, each with its status, code and title.
macro_rules! codes {
    ($($variant:ident = $parts:expr,)*) => {
        /// The kinds of problem. Clients rely on their codes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Code {
            $($variant,)*
        }

        const CODES: &[(Code, (u16, &str, &str))] = &[$((Code::$variant, $parts)),*];
    };
}

codes! {
    BadRequest = (400, "bad_request", "The request is not valid"),
    Unauthorized = (401, "unauthorized", "The request needs an access token"),
    Forbidden = (403, "forbidden", "The request is not allowed"),
    NotFound = (404, "not_found", "Not found"),
    LeaseNotFound = (404, "lease_not_found", "There is no such lease"),
    MethodNotAllowed = (405, "method_not_allowed", "The method is not allowed here"),
    RequestTimeout = (408, "request_timeout", "The request came too slowly"),
    Conflict = (409, "conflict", "The request conflicts with an earlier one or the current state"),
    OtherStateMachine = (409, "other_state_machine", "The cluster runs another state machine"),
    Compacted = (410, "compacted", "The node has forgotten this revision"),
    LengthRequired = (411, "length_required", "The request does not give the length of its body"),
    ConditionFailed = (412, "condition_failed", "The condition does not hold"),
    TooLarge = (413, "too_large", "The request is too large"),
    UnsupportedMediaType = (415, "unsupported_media_type", "The content type is not supported"),
    Overloaded = (429, "overloaded", "The node is overloaded"),
    NoLeader = (503, "no_leader", "The cluster has no leader"),
    DiskFull = (503, "disk_full", "The leader cannot extend its log"),
    ShuttingDown = (503, "shutting_down", "The node is shutting down"),
    Failed = (503, "failed", "The node has stopped working"),
    SeparateCluster = (503, "separate_cluster", "The node is in another cluster than its peers"),
    Timeout = (504, "timeout", "No answer in time"),
}

impl Code {
    /// Returns the status, code and title.
    fn parts(self) -> (u16, &'static str, &'static str) {
        CODES[self as usize].1
    }

    /// Returns the kind with this code.
    pub(crate) fn named(text: &str) -> Option<Code> {
        CODES.iter().map(|(code, _)| *code).find(|code| code.as_str() == text)
    }

    /// Returns the code.
    pub(crate) fn as_str(self) -> &'static str {
        self.parts().1
    }

    /// Returns the HTTP status of the code. [`Problem::status`] has an exception.
    pub(crate) fn status(self) -> u16 {
        self.parts().0
    }
}

/// An error response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) code: Code,
    pub(crate) detail: Cow<'static, str>,
    /// Distinguishes causes that share a code, if programs need to.
    pub(crate) reason: Option<FailureReason>,
    /// The allowed methods, for status 405.
    pub(crate) allow: Option<String>,
    /// The key as it is, for status 412: JSON.
    pub(crate) current: Option<String>,
}

/// What a caller can do after a write with an unknown outcome.
const REPEAT: &str = "repeat it with the same Idempotency-Key to make it happen once";

#[derive(Serialize)]
struct Document<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    title: &'a str,
    status: u16,
    detail: &'a str,
    code: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    current: Option<&'a RawValue>,
}

impl Problem {
    pub(crate) fn new(code: Code, detail: impl Into<Cow<'static, str>>) -> Problem {
        Problem { code, detail: detail.into(), reason: None, allow: None, current: None }
    }

    pub(crate) fn bad_request(detail: impl Into<Cow<'static, str>>) -> Problem {
        Problem::new(Code::BadRequest, detail)
    }

    pub(crate) fn key_not_set() -> Problem {
        Problem::new(Code::NotFound, KEY_NOT_SET).with_reason(FailureReason::KeyNotSet)
    }

    pub(crate) fn with_reason(self, reason: FailureReason) -> Problem {
        Problem { reason: Some(reason), ..self }
    }

    pub(crate) fn too_large(what: &str, size: usize, limit: usize) -> Problem {
        Problem::new(Code::TooLarge, format!("{what} has {size} bytes: at most {limit} are accepted"))
    }

    /// Returns the HTTP status.
    pub(crate) fn status(&self) -> u16 {
        match self.reason {
            // Many clients repeat a request after 409, which cannot help here.
            Some(FailureReason::CommandDiffers) => 422,
            _ => self.code.status(),
        }
    }

    /// Returns the JSON document.
    pub(crate) fn document(&self) -> Vec<u8> {
        self.document_with(self.status())
    }

    /// Returns the last event of a stream that ends because of this problem.
    pub(crate) fn last_event(&self) -> Bytes {
        [b"event: disconnected\ndata: ", &self.document()[..], b"\n\n"].concat().into()
    }

    /// Returns the document with another status.
    pub(super) fn document_with(&self, status: u16) -> Vec<u8> {
        let (_, code, title) = self.code.parts();
        let kind = format!("{PROBLEM_TYPE}{code}");
        let current = self.current.as_deref().and_then(|current| serde_json::from_str(current).ok());
        let detail = &*self.detail;
        let reason = self.reason.map(FailureReason::as_str);
        let document = Document { kind: &kind, title, status, detail, code, reason, current };
        serde_json::to_vec(&document).expect("encoding strings into memory")
    }

    /// Returns the response.
    pub(crate) fn response(&self) -> Response {
        self.response_with(StatusCode::from_u16(self.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR))
    }

    /// Returns the response with another status.
    pub(super) fn response_with(&self, status: StatusCode) -> Response {
        let mut response = Response::new(Body::from(self.document_with(status.as_u16())));
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if matches!(status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS) {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        if self.reason == Some(FailureReason::Encoded) {
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        }
        if let Some(allow) = self.allow.as_deref().and_then(|allow| HeaderValue::from_str(allow).ok()) {
            headers.insert(ALLOW, allow);
        }
        response
    }
}

impl From<RequestError> for Problem {
    fn from(error: RequestError) -> Problem {
        let ErrorClass { code, reason, current } = error.classify();
        let is_missing = error == RequestError::NoSnapshot || reason == Some(FailureReason::JobNotFound);
        let code = if is_missing { Code::NotFound } else { code.into() };
        let detail = match &error {
            RequestError::Unknown => {
                format!("no answer in time: the write may or may not have happened; {REPEAT}")
            }
            RequestError::FailedMeanwhile { .. } => format!("{error}; {REPEAT}"),
            _ => error.to_string(),
        };
        Problem { reason, current, ..Problem::new(code, detail) }
    }
}

impl From<FailureCode> for Code {
    fn from(code: FailureCode) -> Code {
        match code {
            FailureCode::BadRequest => Code::BadRequest,
            FailureCode::Unauthorized => Code::Unauthorized,
            FailureCode::Forbidden => Code::Forbidden,
            FailureCode::LeaseNotFound => Code::LeaseNotFound,
            FailureCode::Conflict => Code::Conflict,
            FailureCode::OtherStateMachine => Code::OtherStateMachine,
            FailureCode::Compacted => Code::Compacted,
            FailureCode::ConditionFailed => Code::ConditionFailed,
            FailureCode::TooLarge => Code::TooLarge,
            FailureCode::Overloaded => Code::Overloaded,
            FailureCode::NoLeader => Code::NoLeader,
            FailureCode::DiskFull => Code::DiskFull,
            FailureCode::ShuttingDown => Code::ShuttingDown,
            FailureCode::Timeout
            | FailureCode::OutcomeUnknown
            | FailureCode::Interrupted
            | FailureCode::ResultLost => Code::Timeout,
            // `Failed`, and the codes that only clients and starting nodes have.
            _ => Code::Failed,
        }
    }
}

impl From<MemoryError> for Problem {
    fn from(error: MemoryError) -> Problem {
        let code = match error {
            MemoryError::Exhausted => Code::Overloaded,
            MemoryError::ResultDropped { .. } => Code::Timeout,
        };
        Problem::new(code, error.to_string())
    }
}

impl From<RecordingError> for Problem {
    fn from(error: RecordingError) -> Problem {
        let code = match error {
            RecordingError::Node(error) => return error.into(),
            RecordingError::Off
            | RecordingError::NoRecorder
            | RecordingError::OwnStateMachine
            | RecordingError::GivenUp => Code::NotFound,
            RecordingError::Busy => Code::Overloaded,
            RecordingError::NoDirectory
            | RecordingError::Unreadable(_)
            | RecordingError::Unwritable { .. } => Code::Failed,
        };
        Problem::new(code, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use raft_core::replica::TaskRefused;

    use super::*;

    #[test]
    fn every_failure_has_its_status_and_code() {
        let table = [
            (RequestError::no_leader("x"), 503, "no_leader"),
            (RequestError::Unknown, 504, "timeout"),
            (RequestError::FailedMeanwhile { reason: "x".into() }, 504, "timeout"),
            (RequestError::ReadTimeout, 504, "timeout"),
            (RequestError::NoSnapshot, 404, "not_found"),
            (RequestError::Overloaded, 429, "overloaded"),
            (RequestError::SessionExpired, 409, "conflict"),
            (RequestError::SequenceReused, 409, "conflict"),
            (RequestError::CommandDiffers, 422, "conflict"),
            (TaskRefused::NobodyThere.into(), 409, "conflict"),
            (RequestError::TaskUnknown, 504, "timeout"),
            (RequestError::DiskFull { reason: "x".into() }, 503, "disk_full"),
            (RequestError::ShuttingDown, 503, "shutting_down"),
            (RequestError::Failed { reason: "x".into() }, 503, "failed"),
            (RequestError::Invalid("x".into()), 400, "bad_request"),
            (RequestError::TooLarge { what: "the value", size: 2, limit: 1 }, 413, "too_large"),
            (RequestError::StoreFull { reason: "x".into() }, 413, "too_large"),
        ];
        for (error, status, code) in table {
            let text = error.to_string();
            let problem = Problem::from(error);
            let response = problem.response();
            assert_eq!(response.status().as_u16(), status, "{text}");
            assert_eq!(response.headers()[CONTENT_TYPE], PROBLEM_JSON);
            assert_eq!(response.headers().contains_key(RETRY_AFTER), matches!(status, 503 | 429), "{text}");
            let document: serde_json::Value = serde_json::from_slice(&problem.document()).unwrap();
            assert_eq!(document["status"], status);
            assert_eq!(document["code"], code);
            assert_eq!(Code::named(code), Some(problem.code));
            assert_eq!(document["detail"], *problem.detail);
            assert_eq!(document["type"], format!("urn:raft:problem:{code}"));
            assert!(document["title"].is_string());
        }
    }

    #[test]
    fn an_unknown_outcome_explains_how_to_retry() {
        for error in [RequestError::Unknown, RequestError::FailedMeanwhile { reason: "x".into() }] {
            assert!(!error.to_string().contains("Idempotency-Key"), "programs with a node have none");
            let detail = Problem::from(error).detail;
            assert!(detail.contains("may or may not have happened") && detail.ends_with(REPEAT), "{detail}");
        }
    }
}

//! etcd's errors. Clients recognise an error by its whole text, so each text is exactly that of etcd 3.5.

use std::borrow::Cow;
use std::fmt::{Debug, Display};

use raft_core::kv::Refusal;
use serde_json::Value;

/// A status code of gRPC. `as u8` gives its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "gRPC defines them")]
pub enum Code {
    Canceled = 1,
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    Unauthenticated = 16,
}

impl Code {
    /// The HTTP status with which the JSON gateway answers.
    #[must_use]
    pub fn http_status(self) -> u16 {
        self.in_http().0
    }

    fn in_http(self) -> (u16, &'static str) {
        match self {
            Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => (400, "Bad Request"),
            Code::Unauthenticated => (401, "Unauthorized"),
            Code::PermissionDenied => (403, "Forbidden"),
            Code::NotFound => (404, "Not Found"),
            Code::Canceled => (408, "Request Timeout"),
            Code::ResourceExhausted => (429, "Too Many Requests"),
            Code::Unknown | Code::Internal => (500, "Internal Server Error"),
            Code::Unimplemented => (501, "Not Implemented"),
            Code::Unavailable => (503, "Service Unavailable"),
            Code::DeadlineExceeded => (504, "Gateway Timeout"),
        }
    }
}

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    /// The kind of the failure.
    pub code: Code,
    /// The message.
    pub text: Cow<'static, str>,
}

macro_rules! errors {
    ($($name:ident: $code:ident, $text:literal;)*) => {
        impl Error {$(
            #[doc = $text]
            pub const $name: Error = Error { code: Code::$code, text: Cow::Borrowed($text) };
        )*}
    };
}

errors! {
    EMPTY_KEY: InvalidArgument, "etcdserver: key is not provided";
    KEY_NOT_FOUND: InvalidArgument, "etcdserver: key not found";
    VALUE_PROVIDED: InvalidArgument, "etcdserver: value is provided";
    LEASE_PROVIDED: InvalidArgument, "etcdserver: lease is provided";
    TOO_MANY_OPERATIONS: InvalidArgument, "etcdserver: too many operations in txn request";
    DUPLICATE_KEY: InvalidArgument, "etcdserver: duplicate key given in txn request";
    INVALID_SORT: InvalidArgument, "etcdserver: invalid sort option";
    TOO_LARGE: InvalidArgument, "etcdserver: request is too large";
    USER_EMPTY: InvalidArgument, "etcdserver: user name is empty";
    AUTH_FAILED: InvalidArgument, "etcdserver: authentication failed, invalid user ID or password";
    CANCELED: Canceled, "etcdserver: request canceled";
    DEADLINE_EXCEEDED: DeadlineExceeded, "etcdserver: context deadline exceeded";
    LEASE_NOT_FOUND: NotFound, "etcdserver: requested lease not found";
    MEMBER_NOT_FOUND: NotFound, "etcdserver: member not found";
    PERMISSION_DENIED: PermissionDenied, "etcdserver: permission denied";
    NO_SPACE: ResourceExhausted, "etcdserver: mvcc: database space exceeded";
    TOO_MANY_REQUESTS: ResourceExhausted, "etcdserver: too many requests";
    LEASE_EXISTS: FailedPrecondition, "etcdserver: lease already exists";
    AUTH_NOT_ENABLED: FailedPrecondition, "etcdserver: authentication is not enabled";
    BAD_TRANSFEREE: FailedPrecondition, "etcdserver: bad leader transferee";
    MEMBER_NOT_LEARNER: FailedPrecondition, "etcdserver: can only promote a learner member";
    LEARNER_NOT_READY: FailedPrecondition,
        "etcdserver: can only promote a learner member which is in sync with leader";
    NOT_ENOUGH_STARTED: FailedPrecondition,
        "etcdserver: re-configuration failed due to not enough started members";
    COMPACTED: OutOfRange, "etcdserver: mvcc: required revision has been compacted";
    FUTURE: OutOfRange, "etcdserver: mvcc: required revision is a future revision";
    TTL_TOO_LARGE: OutOfRange, "etcdserver: too large lease TTL";
    NO_LEADER: Unavailable, "etcdserver: no leader";
    NOT_CAPABLE: Unavailable, "etcdserver: not capable";
    STOPPED: Unavailable, "etcdserver: server stopped";
    TIMEOUT: Unavailable, "etcdserver: request timed out";
    TIMEOUT_LEADER_FAILED: Unavailable,
        "etcdserver: request timed out, possibly due to previous leader failure";
    UNHEALTHY: Unavailable, "etcdserver: unhealthy cluster";
    INVALID_TOKEN: Unauthenticated, "etcdserver: invalid auth token";
    SESSION_EXPIRED: Unknown, "mutex: session is expired";
    ELECTION_NOT_LEADER: Unknown, "election: not leader";
    ELECTION_NO_LEADER: Unknown, "election: no leader";
    LEADER_KEY_MISSING: Unknown, "\"leader\" field must be provided";
}

impl Error {
    /// Creates an error that etcd does not have.
    pub fn new(code: Code, text: impl Into<Cow<'static, str>>) -> Error {
        Error { code, text: text.into() }
    }

    /// A request exceeds a limit that etcd lacks, so its clients expect no particular text.
    pub(crate) fn too_large(detail: impl Display) -> Error {
        Error::new(Code::InvalidArgument, format!("{}: {detail}", Error::TOO_LARGE.text))
    }

    /// The store's response does not fit the request.
    pub(crate) fn unexpected(result: &dyn Debug) -> Error {
        Error::new(Code::Internal, format!("internal error: unexpected answer {result:?}"))
    }

    /// Returns the body with which the JSON gateway answers.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        let text = Value::from(&*self.text);
        format!(r#"{{"error":{text},"code":{},"message":{text}}}"#, self.code as u8).into_bytes()
    }

    /// Returns the last line of a stream of the JSON gateway. It has the fields of etcd 3.5 and of 3.6.
    #[must_use]
    pub fn to_stream_line(&self) -> Vec<u8> {
        let text = Value::from(&*self.text);
        let code = self.code as u8;
        let (status, reason) = self.code.in_http();
        let codes = format!(r#""grpc_code":{code},"http_code":{status},"code":{code}"#);
        let line = format!(r#"{{"error":{{{codes},"message":{text},"http_status":"{reason}"}}}}"#);
        (line + "\n").into_bytes()
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Error {
        match refusal {
            Refusal::ChangedTwice(_) => Error::DUPLICATE_KEY,
            Refusal::NoSuchKey(_) => Error::KEY_NOT_FOUND,
            Refusal::NoSuchLease(_) => Error::LEASE_NOT_FOUND,
            Refusal::LeaseExists(_) => Error::LEASE_EXISTS,
            Refusal::TooManyKeys { .. } | Refusal::AnswerTooLong { .. } => Error::too_large(refusal),
            Refusal::LeaseOfOthers(_) => Error::PERMISSION_DENIED,
            Refusal::NoNumber(_) | Refusal::OutOfRange(_) => Error::unexpected(&refusal),
        }
    }
}

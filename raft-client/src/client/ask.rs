//! Requests that any endpoint can answer. They are sent as HTTP, or over a connection that calls share.

use std::time::Duration;

use bytes::Bytes;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Request};
use tokio::time::Instant;

use crate::api::protocol::calls::{self, CallHead, Step};
use crate::api::protocol::{
    IDEMPOTENCY_ANSWERED_BELOW, IDEMPOTENCY_KEY, IDEMPOTENCY_SEQUENCE, MAX_LONG_TIMEOUT_MS, MAX_TIMEOUT_MS,
};
use crate::client::session::Ticket;

/// The longest path with query, and the longest body, of a request that shares a connection.
const SHARED_TARGET: usize = 2 << 10;
const SHARED_BODY: usize = 16 << 10;
/// Room for the other parts of such a request's head.
const CALL_HEAD: usize = 128;

/// A request that any endpoint can answer.
#[derive(Clone, Debug)]
pub(super) struct Ask<'a> {
    pub(super) method: Method,
    /// The path and query, without `timeout_ms`.
    pub(super) target: String,
    pub(super) content_type: Option<&'static str>,
    pub(super) body: Bytes,
    /// The longest `timeout_ms` that the endpoint accepts.
    pub(super) timed: Timed,
    /// How to repeat a write safely; `None` for a read.
    pub(super) once: Option<Once<'a>>,
}

/// The longest `timeout_ms` that a node accepts for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timed {
    /// The request has no `timeout_ms`.
    Not,
    /// At most one minute.
    Minute,
    /// At most one hour.
    Hour,
}

/// Why a repeated write takes effect only once, or does no harm.
#[derive(Clone, Copy, Debug)]
pub(super) enum Once<'a> {
    /// The write has a number in this client's session.
    Ticket(&'a Ticket),
    /// The write has an idempotency key of its own, which is among these headers.
    Headers(&'a HeaderMap),
    /// The write changes nothing the second time.
    Harmless,
    /// The client does not repeat the write once it may have arrived.
    Alone,
}

impl Timed {
    /// The `timeout_ms` for the node. It is a little shorter than the attempt, so that the node's error
    /// arrives in time.
    fn millis(self, end: Instant) -> Option<u64> {
        let most = match self {
            Timed::Not => return None,
            Timed::Minute => MAX_TIMEOUT_MS,
            Timed::Hour => MAX_LONG_TIMEOUT_MS,
        };
        let left = end.saturating_duration_since(Instant::now());
        let margin = (left / 10).min(Duration::from_millis(100));
        let millis = u64::try_from((left - margin).as_millis()).unwrap_or(u64::MAX);
        Some(millis.clamp(1, most))
    }
}

impl Ask<'_> {
    /// Whether it must not be repeated once it may have arrived.
    pub(super) fn is_alone(&self) -> bool {
        matches!(self.once, Some(Once::Alone))
    }

    /// Whether it may share a connection. The answer must be short too, or the others would wait for it.
    /// Stale reads must not wait for calls that need a leader.
    pub(super) fn may_share(&self) -> bool {
        let is_short = match self.once {
            None => {
                let is_read = self.target.starts_with("/api/raw/") || self.target.starts_with("/api/query");
                is_read && !self.target.ends_with("consistency=stale")
            }
            Some(Once::Ticket(_)) => true,
            Some(Once::Headers(_) | Once::Harmless | Once::Alone) => false,
        };
        is_short && self.target.len() <= SHARED_TARGET && self.body.len() <= SHARED_BODY
    }

    /// Whether an object of the user's own has to answer it.
    pub(super) fn is_for_object(&self) -> bool {
        self.target.starts_with("/api/propose") || self.target.starts_with("/api/query")
    }

    /// A request for one of a node's reports.
    pub(super) fn report(target: impl Into<String>) -> Ask<'static> {
        Ask { timed: Timed::Not, ..Ask::new(Method::GET, target.into(), None, Bytes::new()) }
    }

    /// A request that can simply be repeated, and that may take up to a minute.
    pub(super) fn new(
        method: Method,
        target: String,
        content_type: Option<&'static str>,
        body: Bytes,
    ) -> Ask<'static> {
        Ask { method, target, content_type, body, timed: Timed::Minute, once: None }
    }

    /// Encodes it for a connection that calls share, if it may share one.
    pub(super) fn to_call(&self, end: Instant) -> Vec<u8> {
        let step = match self.once {
            Some(Once::Ticket(ticket)) => Some(Step {
                client: ticket.client(),
                number: ticket.number(),
                answered_below: ticket.answered_below(),
            }),
            None | Some(Once::Headers(_) | Once::Harmless | Once::Alone) => None,
        };
        let head = CallHead {
            method: self.method.as_str(),
            target: &self.target,
            timeout_ms: self.timed.millis(end),
            content_type: self.content_type,
            step,
        };
        let mut call = Vec::with_capacity(CALL_HEAD + self.target.len() + self.body.len());
        calls::encode(&head, &mut call);
        call.extend_from_slice(&self.body);
        call
    }

    /// The HTTP request.
    pub(super) fn to_request(&self, end: Instant) -> Request<Bytes> {
        let target = match self.timed.millis(end) {
            None => self.target.clone(),
            Some(millis) => calls::with_timeout(&self.target, millis),
        };
        let mut request = Request::new(self.body.clone());
        *request.method_mut() = self.method.clone();
        // The client creates all targets from checked and percent-encoded parts, so they are valid.
        *request.uri_mut() = target.parse().unwrap_or_default();
        let headers = request.headers_mut();
        if let Some(content_type) = self.content_type {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
            // hyper omits the length of an empty body. The node would then report a missing body.
            headers.insert(CONTENT_LENGTH, self.body.len().into());
        }
        let mut insert = |name: HeaderName, value: HeaderValue| headers.insert(name, value);
        match self.once {
            None | Some(Once::Harmless | Once::Alone) => {}
            Some(Once::Headers(own)) => headers.extend(own.clone()),
            Some(Once::Ticket(ticket)) => {
                if let Ok(client) = HeaderValue::from_str(ticket.client()) {
                    insert(IDEMPOTENCY_KEY, client);
                }
                insert(IDEMPOTENCY_SEQUENCE, ticket.number().into());
                insert(IDEMPOTENCY_ANSWERED_BELOW, ticket.answered_below().into());
            }
        }
        request
    }
}

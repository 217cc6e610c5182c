//! An API request, independent of its transport: HTTP/1.1 or a multiplexed connection.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderValue, IF_MATCH};
use hyper::{Method, Request};
use raft_common::api::protocol::frames::{self, CallHead, Step};
use raft_common::api::protocol::{
    IDEMPOTENCY_ANSWERED_BELOW, IDEMPOTENCY_KEY, IDEMPOTENCY_SEQUENCE, MAX_TIMEOUT_MS,
};
use tokio::time::Instant;

use raft_common::long_poll::Hold;
use raft_common::session::SequenceGuard;

/// The maximum lengths of the target and the body of a multiplexed request.
const MAX_MULTIPLEXED_TARGET: usize = 2 << 10;
const MAX_MULTIPLEXED_BODY: usize = 16 << 10;
/// Buffer capacity for the other parts of such a request's head.
const CALL_HEAD_CAPACITY: usize = 128;

/// A request that any endpoint can serve.
#[derive(Clone, Debug)]
pub(super) struct ApiRequest<'a> {
    pub(super) method: Method,
    /// The path and query, without `timeout_ms` and `wait_ms`.
    pub(super) target: String,
    pub(super) content_type: Option<&'static str>,
    pub(super) body: Bytes,
    /// The longest `timeout_ms` that the endpoint accepts; `None` if the request has no such parameter.
    pub(super) max_timeout_ms: Option<u64>,
    /// How to retry a write safely; `None` for a read.
    pub(super) idempotency: Option<Idempotency<'a>>,
    /// How long the node may hold a long poll. Until then, its silence is no sign of a failure.
    pub(super) hold: Option<Hold>,
    /// The revision that the written key must have. Only HTTP can carry it.
    pub(super) if_match: Option<u64>,
}

/// Whether and why a write can be retried safely.
#[derive(Clone, Copy, Debug)]
pub(super) enum Idempotency<'a> {
    /// The write has a number in this client's session.
    Sequenced(&'a SequenceGuard),
    /// The write has an idempotency key of its own.
    Key(u64),
    /// The write has an idempotency key among these headers.
    Headers(&'a HeaderMap),
    /// The write changes nothing the second time.
    Idempotent,
    /// The client does not retry the write once it may have arrived.
    NotRetryable,
}

impl ApiRequest<'_> {
    /// The `timeout_ms` for the node. It is a little shorter than the attempt, so that the node's error
    /// arrives in time.
    fn timeout_ms(&self, end: Instant) -> Option<u64> {
        let max = self.max_timeout_ms?;
        let left = end.saturating_duration_since(Instant::now() + self.hold.map_or_default(Hold::left));
        let margin = (left / 10).min(Duration::from_millis(100));
        let millis = u64::try_from((left - margin).as_millis()).unwrap_or(u64::MAX);
        Some(millis.clamp(1, max))
    }

    /// Whether it must not be retried once it may have arrived.
    pub(super) fn is_not_retryable(&self) -> bool {
        matches!(self.idempotency, Some(Idempotency::NotRetryable))
    }

    /// Whether the cluster remembers its outcome for retries.
    pub(super) fn is_deduplicated(&self) -> bool {
        matches!(
            self.idempotency,
            Some(Idempotency::Sequenced(_) | Idempotency::Key(_) | Idempotency::Headers(_))
        )
    }

    pub(super) fn is_transaction(&self) -> bool {
        self.target.starts_with("/api/txn")
    }

    /// Whether it reads one key, or is a transaction that only reads.
    pub(super) fn is_key_read(&self) -> bool {
        self.idempotency.is_none() && (self.is_transaction() || self.target.starts_with("/api/raw/"))
    }

    /// Whether a node serves it without the leader.
    pub(super) fn is_stale_read(&self) -> bool {
        self.idempotency.is_none()
            && self.target.split(['?', '&']).skip(1).any(|it| it == "consistency=stale")
    }

    /// Whether it may use a multiplexed connection. Both the request and its response must be short, or the
    /// connection's other calls would wait for them. Stale gets and queries use their own connections, so
    /// that they never wait behind calls that need a leader.
    pub(super) fn may_multiplex(&self) -> bool {
        let is_short = match self.idempotency {
            None => {
                let is_read = ["/api/raw/", "/api/query"].iter().any(|it| self.target.starts_with(it));
                self.is_transaction() || self.is_long_poll() || (is_read && !self.is_stale_read())
            }
            Some(Idempotency::Sequenced(_)) => self.if_match.is_none(),
            Some(_) => false,
        };
        is_short && self.target.len() <= MAX_MULTIPLEXED_TARGET && self.body.len() <= MAX_MULTIPLEXED_BODY
    }

    pub(super) fn is_long_poll(&self) -> bool {
        self.hold.is_some()
    }

    /// The target of an attempt that begins now, without `timeout_ms`.
    fn current_target(&self) -> Cow<'_, str> {
        self.hold.map_or(Cow::Borrowed(&self.target), |hold| hold.added_to(&self.target).into())
    }

    /// Whether it is for a custom state machine.
    pub(super) fn is_for_object(&self) -> bool {
        self.target.starts_with("/api/propose") || self.target.starts_with("/api/query")
    }

    /// A request for one of a node's reports.
    pub(super) fn report(target: impl Into<String>) -> ApiRequest<'static> {
        ApiRequest { max_timeout_ms: None, ..ApiRequest::new(Method::GET, target.into(), None, Bytes::new()) }
    }

    /// An idempotent request that may take up to a minute.
    pub(super) fn new(
        method: Method,
        target: String,
        content_type: Option<&'static str>,
        body: Bytes,
    ) -> ApiRequest<'static> {
        ApiRequest {
            method,
            target,
            content_type,
            body,
            max_timeout_ms: Some(MAX_TIMEOUT_MS),
            idempotency: None,
            hold: None,
            if_match: None,
        }
    }

    /// Encodes it for a multiplexed connection.
    pub(super) fn to_call(&self, end: Instant) -> Vec<u8> {
        let step = match self.idempotency {
            Some(Idempotency::Sequenced(sequence)) => Some(Step {
                client: sequence.client(),
                number: sequence.number(),
                answered_below: sequence.answered_below(),
            }),
            _ => None,
        };
        let target = self.current_target();
        let head = CallHead {
            method: self.method.as_str(),
            target: &target,
            timeout_ms: self.timeout_ms(end),
            content_type: self.content_type,
            step,
        };
        let mut call = Vec::with_capacity(CALL_HEAD_CAPACITY + target.len() + self.body.len());
        frames::encode(&head, &mut call);
        call.extend_from_slice(&self.body);
        call
    }

    /// The HTTP request.
    pub(super) fn to_request(&self, end: Instant) -> Request<Bytes> {
        let target = match self.timeout_ms(end) {
            None => self.current_target().into_owned(),
            Some(millis) => frames::with_timeout(&self.current_target(), millis),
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
        if let Some(revision) = self.if_match {
            let tag = HeaderValue::from_str(&format!("\"{revision}\"")).expect("a number is a valid value");
            headers.insert(IF_MATCH, tag);
        }
        match self.idempotency {
            None | Some(Idempotency::Idempotent | Idempotency::NotRetryable) => {}
            Some(Idempotency::Key(key)) => drop(headers.insert(IDEMPOTENCY_KEY, key.into())),
            Some(Idempotency::Headers(own)) => headers.extend(own.clone()),
            Some(Idempotency::Sequenced(sequence)) => {
                if let Ok(client) = HeaderValue::from_str(sequence.client()) {
                    headers.insert(IDEMPOTENCY_KEY, client);
                }
                headers.insert(IDEMPOTENCY_SEQUENCE, sequence.number().into());
                headers.insert(IDEMPOTENCY_ANSWERED_BELOW, sequence.answered_below().into());
            }
        }
        request
    }
}

//! Reads request bodies up to a size limit.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};

use super::http2::Http2Body;
use super::problem::Problem;
use super::timeouts::ConnectionState;
use crate::server::memory_budget::{MemoryBudget, MemoryError, Reservation, SMALL_BODY_BYTES};

/// Room for everything but the value: a key of 4 KiB, which can grow sixfold with escapes, and the JSON
/// around both.
const ENVELOPE_BYTES: usize = 32 << 10;
/// How long an unwanted body is read and dropped. Many clients read the response only after sending it all.
const DRAIN_TIME: Duration = Duration::from_secs(5);

/// How long a response waits for the rest of a short body.
const FINISH_TIME: Duration = Duration::from_secs(1);

/// The body of a request.
pub(crate) enum RequestBody {
    /// It may still be on its way.
    Incoming(IncomingBody),
    Whole(Bytes),
}

/// A body that may still be on its way.
pub(crate) enum IncomingBody {
    Http1(Incoming),
    Http2(Box<Http2Body>),
}

impl RequestBody {
    /// Whether this is an HTTP/2 body. It needs no header that announces it.
    pub(crate) fn is_http2(&self) -> bool {
        matches!(self, RequestBody::Incoming(IncomingBody::Http2(_)))
    }
}

impl IncomingBody {
    fn announced_length(&self) -> Option<usize> {
        let length = match self {
            IncomingBody::Http1(body) => body.size_hint().exact(),
            IncomingBody::Http2(body) => body.content_length(),
        };
        length.map(|length| usize::try_from(length).unwrap_or(usize::MAX))
    }

    fn reserve(&self, bytes: usize, budget: &MemoryBudget) -> Result<Option<Reservation>, MemoryError> {
        match self {
            IncomingBody::Http1(_) => budget.take(bytes),
            IncomingBody::Http2(body) => body.reserve(bytes, budget).map(Some),
        }
    }

    async fn chunk(&mut self) -> Result<Option<Bytes>, Problem> {
        match self {
            IncomingBody::Http1(body) => chunk(body).await,
            IncomingBody::Http2(body) => body.chunk().await,
        }
    }
}

impl Default for RequestBody {
    fn default() -> RequestBody {
        RequestBody::Whole(Bytes::new())
    }
}

/// Returns the largest body that a node accepts if values may have `max_value` bytes. Base64 adds a third.
pub(crate) fn limit(max_value: usize) -> usize {
    max_value + max_value / 3 + ENVELOPE_BYTES
}

/// Reads a body of at most `limit` bytes. The `connection` limits the time.
///
/// # Errors
/// 413 if it is larger, 429 if the server is already reading too much, 400 if the client stops in the middle.
pub(crate) async fn read(
    body: &mut RequestBody,
    limit: usize,
    budget: &MemoryBudget,
    connection: &ConnectionState,
) -> Result<(Bytes, Option<Reservation>), Problem> {
    match body {
        RequestBody::Whole(data) if data.len() > limit => {
            Err(Problem::too_large("the body", data.len(), limit))
        }
        // Multiplexed calls are too short to need a reservation.
        RequestBody::Whole(data) => {
            connection.bounds().body.observe(data.len());
            Ok((std::mem::take(data), None))
        }
        RequestBody::Incoming(body) => Box::pin(read_arriving(body, limit, budget, connection)).await,
    }
}

async fn read_arriving(
    body: &mut IncomingBody,
    limit: usize,
    budget: &MemoryBudget,
    connection: &ConnectionState,
) -> Result<(Bytes, Option<Reservation>), Problem> {
    let announced = body.announced_length();
    if let Some(size) = announced.filter(|size| *size > limit) {
        return Err(Problem::too_large("the body", size, limit));
    }
    connection.reading_body();
    let mut reserved = announced.unwrap_or(0);
    let mut reservation = body.reserve(reserved, budget)?;
    let mut all = BytesMut::with_capacity(reserved);
    while let Some(data) = body.chunk().await? {
        let size = all.len() + data.len();
        if size > limit {
            return Err(Problem::too_large("the body, so far,", size, limit));
        }
        if size > reserved {
            reserved = if size > SMALL_BODY_BYTES { limit } else { size };
            reservation = body.reserve(reserved, budget)?;
        }
        all.extend_from_slice(&data);
    }
    connection.working();
    connection.bounds().body.observe(all.len());
    if let IncomingBody::Http2(body) = body {
        body.wait_for_permit().await;
    }
    Ok((all.freeze(), reservation))
}

/// Returns the next chunk, or `None` at the end.
async fn chunk(body: &mut Incoming) -> Result<Option<Bytes>, Problem> {
    while let Some(frame) = body.frame().await {
        let frame =
            frame.map_err(|error| Problem::bad_request(format!("the body is incomplete: {error}")))?;
        // Ignore trailers.
        if let Ok(data) = frame.into_data() {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

/// Waits for the rest of a short body before its response is sent. HAProxy can otherwise use the connection
/// for its next request without having sent that rest, and the beginning of that request would be taken for
/// it.
pub(super) async fn finish(body: &mut RequestBody) {
    let RequestBody::Incoming(IncomingBody::Http1(body)) = body else { return };
    let is_short = body.size_hint().exact().is_some_and(|size| size <= SMALL_BODY_BYTES as u64);
    if is_short && !body.is_end_stream() {
        // After the time limit, the client gets its response anyway.
        drain_http1(body, FINISH_TIME).await;
    }
}

/// Drops the rest of a body that was already answered. Closing the connection would reset it, and the client
/// could lose the response.
pub(super) fn leave(body: &mut RequestBody) {
    // HTTP/2 calls `drain_http2`, after the response.
    if body.is_http2() {
        return;
    }
    if let RequestBody::Incoming(IncomingBody::Http1(mut body)) = std::mem::take(body)
        && !body.is_end_stream()
    {
        // After the time limit, the connection closes anyway.
        tokio::spawn(async move { drain_http1(&mut body, DRAIN_TIME).await });
    }
}

/// Drops the rest of an HTTP/2 body once its response is sent. Otherwise the stream would be reset, and curl
/// and HAProxy would then discard the response.
pub(super) async fn drain_http2(body: RequestBody) {
    if let RequestBody::Incoming(IncomingBody::Http2(mut body)) = body
        && !body.has_ended()
    {
        let dropping = async { while let Ok(Some(_)) = body.unwanted_chunk().await {} };
        // After the time limit, the stream closes anyway.
        let _ = Box::pin(tokio::time::timeout(DRAIN_TIME, dropping)).await;
    }
}

async fn drain_http1(body: &mut Incoming, limit: Duration) {
    let dropping = async { while let Ok(Some(_)) = chunk(body).await {} };
    let _ = tokio::time::timeout(limit, dropping).await;
}

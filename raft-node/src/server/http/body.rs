//! Reads request bodies up to a size limit.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};

use super::memory_budget::{MemoryBudget, Reservation, SMALL_BODY_BYTES};
use super::problem::Problem;
use super::timeouts::ConnectionState;

/// Room foreverything but the value: a key of 4 KiB, which can grow sixfold with escapes, and the JSON around
/// both.
const ENVELOPE_BYTES: usize = 32 << 10;
/// How much of an unwanted body is read and dropped, so that the client can receive the response.
const DRAIN_BYTES: usize = 32 << 20;
/// How long that may take.
const DRAIN_TIME: Duration = Duration::from_secs(5);

/// How long a response waits for the rest of a short body.
const FINISH_TIME: Duration = Duration::from_secs(1);

/// The body of a request.
pub(crate) enum RequestBody {
    /// It may still be on its way.
    Incoming(Incoming),
    Whole(Bytes),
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

/// Reads a body of at most `limit` bytes. The `activity` limits the time.
///
/// # Errors
/// 413 if it is larger, 429 if the server is already reading too much, 400 if the client stops in the middle.
pub(crate) async fn read(
    body: &mut RequestBody,
    limit: usize,
    budget: &MemoryBudget,
    activity: &ConnectionState,
) -> Result<(Bytes, Option<Reservation>), Problem> {
    match body {
        RequestBody::Whole(data) if data.len() > limit => {
            Err(Problem::too_large("the body", data.len(), limit))
        }
        // The server accepts only short ones so.
        RequestBody::Whole(data) => {
            activity.bounds().body.observe(data.len());
            Ok((std::mem::take(data), None))
        }
        RequestBody::Incoming(body) => Box::pin(read_arriving(body, limit, budget, activity)).await,
    }
}

async fn read_arriving(
    body: &mut Incoming,
    limit: usize,
    budget: &MemoryBudget,
    activity: &ConnectionState,
) -> Result<(Bytes, Option<Reservation>), Problem> {
    let announced = body.size_hint().exact().map(|size| usize::try_from(size).unwrap_or(usize::MAX));
    if let Some(size) = announced.filter(|size| *size > limit) {
        return Err(Problem::too_large("the body", size, limit));
    }
    activity.reading_body();
    let mut reservation = budget.take(announced.unwrap_or(0))?;
    let first = chunk(body).await?.unwrap_or_default();
    if body.is_end_stream() && first.len() <= limit {
        activity.working();
        activity.bounds().body.observe(first.len());
        return Ok((first, reservation));
    }
    let mut all = BytesMut::with_capacity(announced.unwrap_or(first.len()));
    let mut next = Some(first);
    while let Some(data) = next {
        let size = all.len() + data.len();
        if size > limit {
            return Err(Problem::too_large("the body, so far,", size, limit));
        }
        if reservation.is_none() && budget.take(size)?.is_some() {
            reservation = budget.take(limit)?;
        }
        all.extend_from_slice(&data);
        next = chunk(body).await?;
    }
    activity.working();
    activity.bounds().body.observe(all.len());
    Ok((all.freeze(), reservation))
}

/// Returns the next chunk, or `None` at the end.
async fn chunk(body: &mut Incoming) -> Result<Option<Bytes>, Problem> {
    loop {
        match body.frame().await {
            None => return Ok(None),
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) => return Ok(Some(data)),
                // Ignore trailers.
                Err(_) => continue,
            },
            Some(Err(error)) => {
                return Err(Problem::bad_request(format!("the body is incomplete: {error}")));
            }
        }
    }
}

/// Waits for the rest of a short body before its response is sent. HAProxy can otherwise use the connection
/// for its next request without having sent that rest, and the beginning of that request would be taken for
/// it.
pub(super) async fn finish(body: &mut RequestBody) {
    let RequestBody::Incoming(body) = body else { return };
    let supports_fast_path = body.size_hint().exact().is_some_and(|size| size <= SMALL_BODY_BYTES as u64);
    if supports_fast_path && !body.is_end_stream() {
        let dropping = async { while let Ok(Some(_)) = chunk(body).await {} };
        // After the time limit, the client gets its response anyway.
        let _ = tokio::time::timeout(FINISH_TIME, dropping).await;
    }
}

/// Drops the rest of a body that was already answered. Closing the connection would reset it, and the client
/// could lose the response.
pub(super) fn leave(body: &mut RequestBody) {
    if let RequestBody::Incoming(body) = std::mem::take(body)
        && !body.is_end_stream()
    {
        tokio::spawn(drain(body));
    }
}

async fn drain(mut body: Incoming) {
    let mut left = DRAIN_BYTES;
    let dropping = async {
        while let Ok(Some(data)) = chunk(&mut body).await {
            match left.checked_sub(data.len()) {
                Some(rest) => left = rest,
                None => break,
            }
        }
    };
    // After the time limit, the connection closes anyway.
    let _ = tokio::time::timeout(DRAIN_TIME, dropping).await;
}

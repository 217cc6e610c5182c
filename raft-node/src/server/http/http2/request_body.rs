//! The body of an HTTP/2 request. Each has its own time limits, because requests share the connection.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::RecvStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep, sleep_until};

use crate::server::http::problem::Problem;
use crate::server::http::protocol_errors;
use crate::server::http::request_limits::{RequestLimits, RequestPart};
use crate::server::http::timeouts::BODY_IDLE_TIMEOUT;
use crate::server::memory_budget::{MemoryBudget, MemoryError, Reservation, SMALL_BODY_BYTES};

pub(crate) struct Http2Body {
    stream: RecvStream,
    content_length: Option<u64>,
    bounds: Arc<RequestLimits>,
    small_bodies: MemoryBudget,
    /// The connection's limit on requests in flight, if the request counts and has no permit yet.
    in_flight: Option<Arc<Semaphore>>,
    permit: Option<OwnedSemaphorePermit>,
    /// When the server began to wait for this body, or for this message of a stream.
    waiting_since: Option<Instant>,
    /// Runs while no data arrives.
    timer: Option<Pin<Box<Sleep>>>,
}

impl Http2Body {
    pub(super) fn new(
        (stream, content_length): (RecvStream, Option<u64>),
        bounds: Arc<RequestLimits>,
        small_bodies: MemoryBudget,
        in_flight: Option<Arc<Semaphore>>,
    ) -> Http2Body {
        let permit = None;
        let waiting_since = None;
        let timer = None;
        Http2Body { stream, content_length, bounds, small_bodies, in_flight, permit, waiting_since, timer }
    }

    pub(crate) fn content_length(&self) -> Option<u64> {
        self.content_length
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.stream.is_end_stream()
    }

    #[cfg(feature = "etcd")]
    pub(crate) fn bounds(&self) -> &RequestLimits {
        &self.bounds
    }

    /// Reserves memory in `budget`, or in the connection's own budget if the size is small.
    ///
    /// # Errors
    /// 429 if others hold too much.
    pub(crate) fn reserve(&self, bytes: usize, budget: &MemoryBudget) -> Result<Reservation, MemoryError> {
        if bytes > SMALL_BODY_BYTES { budget } else { &self.small_bodies }.try_reserve(bytes)
    }

    /// Waits until the connection may have another request in flight. Call it after reading the body: unread
    /// bodies would fill the connection's window, and block the requests in flight.
    pub(crate) async fn wait_for_permit(&mut self) {
        if let Some(in_flight) = self.in_flight.take() {
            self.permit = in_flight.acquire_owned().await.ok();
        }
    }

    /// Returns the next chunk, or `None` at the end.
    ///
    /// # Errors
    /// 408 if the client is too slow, 400 if it has reset the stream.
    pub(crate) async fn chunk(&mut self) -> Result<Option<Bytes>, Problem> {
        poll_fn(|cx| self.poll_chunk(cx, true)).await
    }

    /// As [`Http2Body::chunk`], after the response. A delay then counts against no limit.
    pub(crate) async fn unwanted_chunk(&mut self) -> Result<Option<Bytes>, Problem> {
        self.end_message();
        poll_fn(|cx| self.poll_chunk(cx, false)).await
    }

    /// As [`Http2Body::chunk`]. The time limits apply only if `is_timed`, because a stream may be idle
    /// between its messages.
    pub(crate) fn poll_chunk(
        &mut self,
        cx: &mut Context<'_>,
        is_timed: bool,
    ) -> Poll<Result<Option<Bytes>, Problem>> {
        let Poll::Ready(next) = self.stream.poll_data(cx) else {
            return if is_timed { self.poll_timeout(cx).map(Err) } else { Poll::Pending };
        };
        self.timer = None;
        if let Some(since) = self.waiting_since {
            self.bounds.body_time.observe(since.elapsed().as_millis() as usize);
        }
        let incomplete = |error| Problem::bad_request(format!("the body is incomplete: {error}"));
        let data = next.transpose().map_err(incomplete)?;
        if let Some(data) = &data {
            self.stream.flow_control().release_capacity(data.len()).map_err(incomplete)?;
        }
        Poll::Ready(Ok(data))
    }

    /// Restarts the time limits, for the next message of a stream.
    pub(crate) fn end_message(&mut self) {
        self.waiting_since = None;
    }

    fn poll_timeout(&mut self, cx: &mut Context<'_>) -> Poll<Problem> {
        let timer = self.timer.get_or_insert_with(|| {
            let now = Instant::now();
            let end = *self.waiting_since.get_or_insert(now) + self.bounds.body_timeout();
            Box::pin(sleep_until(end.min(now + BODY_IDLE_TIMEOUT)))
        });
        ready!(timer.as_mut().poll(cx));
        Poll::Ready(protocol_errors::timed_out(RequestPart::Body, &self.bounds))
    }
}

//! Serves a connection of gRPC. One task reads the frames, works on all calls, and sends the answers that are
//! ready with one write.
//!
//! This file has the socket. `calls` has the calls of the connection, and `framing` what gRPC adds to HTTP/2.

mod calls;
mod framing;

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWrite as _};
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use super::service::Service;
use crate::network::tls::Stream;
use crate::server::http::handler::Http2;
use crate::server::http::timeouts::{ConnectionState, ConnectionTimer, TimerAction, TrackedSocket};
use crate::server::http2::{Frame, PREFACE, Reason, Violation};
use calls::Calls;

/// The least room for a read. The buffer grows to `READ_AT_ONCE` while reads fill it.
const ROOM: usize = 2 << 10;
const READ_AT_ONCE: usize = 128 << 10;
/// The most pieces in one write. Linux, macOS and the BSDs take 1,024.
const SLICES: usize = 512;
/// How often the connection looks for requests and answers that take too long.
const SWEEP: Duration = Duration::from_secs(2);

impl Http2 for Arc<Service> {
    fn serve(
        &self,
        stream: Stream,
        read: Bytes,
        (activity, watchdog): (Arc<ConnectionState>, ConnectionTimer),
    ) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        let calls = Calls::new(Arc::clone(self), activity.bounds());
        let mut sweep = interval_at(Instant::now() + SWEEP, SWEEP);
        sweep.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut link = Link {
            stream,
            read: read.into(),
            room: ROOM,
            must_flush: false,
            calls,
            activity,
            watchdog,
            sweep,
            has_preface: false,
            is_busy: None,
            is_leaving: false,
        };
        Box::pin(async move {
            // A client that gets no settings takes the node for unreachable, and sends it no calls.
            if !self.node.is_serving() {
                return;
            }
            let mut stopping = pin!(self.node.until_not_serving());
            // The runtime would interrupt a round after 128 answers. The rounds limit themselves instead.
            let served = unconstrained(poll_fn(|cx| {
                if !link.is_leaving && stopping.as_mut().poll(cx).is_ready() {
                    link.leave();
                }
                link.poll_round(cx)
            }));
            let end = served.await;
            link.close(end).await;
        })
    }
}

/// Why a connection ends.
enum End {
    /// All calls are answered, and the node stops.
    Finished,
    Violated(Violation),
    /// The client has gone, or is too slow.
    Lost,
}

impl From<io::Error> for End {
    fn from(_: io::Error) -> End {
        End::Lost
    }
}

/// A connection with its socket.
struct Link {
    stream: Stream,
    /// What has arrived and was not handled.
    read: BytesMut,
    /// How much the next read may bring.
    room: usize,
    /// Whether TLS may still hold bytes that were written.
    must_flush: bool,
    calls: Calls,
    activity: Arc<ConnectionState>,
    watchdog: ConnectionTimer,
    sweep: Interval,
    has_preface: bool,
    /// Whether the activity was last told of open streams. `None` before the first frame.
    is_busy: Option<bool>,
    is_leaving: bool,
}

impl Link {
    /// Sends the client elsewhere. The calls under way still get their answers.
    fn leave(&mut self) {
        self.is_leaving = true;
        self.calls.connection.go_away(Reason::NoError, "this node has stopped serving");
    }

    /// Does a limited amount of work, and then lets the node's other tasks run.
    fn poll_round(&mut self, cx: &mut Context<'_>) -> Poll<End> {
        match self.round(cx) {
            Ok(true) => cx.waker().wake_by_ref(),
            Ok(false) => {}
            Err(end) => return Poll::Ready(end),
        }
        if self.is_leaving && self.calls.connection.is_idle() {
            return Poll::Ready(End::Finished);
        }
        loop {
            match ready!(self.watchdog.poll(cx)) {
                TimerAction::Finish if self.is_leaving => {}
                TimerAction::Finish => {
                    self.leave();
                    cx.waker().wake_by_ref();
                }
                verdict => {
                    tracing::debug!(?verdict, "a connection of gRPC was closed");
                    return Poll::Ready(End::Lost);
                }
            }
        }
    }

    /// Returns whether there is more to do at once.
    fn round(&mut self, cx: &mut Context<'_>) -> Result<bool, End> {
        let has_more_input = self.receive(cx)?;
        let was_held_up = !self.calls.takes_more();
        if !self.calls.connection.is_idle() {
            while self.sweep.poll_tick(cx).is_ready() {
                self.calls.sweep();
            }
        }
        self.calls.work(cx);
        let was_full = self.calls.connection.is_full();
        let is_sent = self.poll_send(cx)?.is_ready();
        let is_busy = !self.calls.connection.is_idle();
        if self.has_preface && self.is_busy.replace(is_busy) != Some(is_busy) {
            if is_busy { self.activity.streaming() } else { self.activity.resting() }
        }
        Ok(has_more_input || (was_held_up && self.calls.takes_more()) || (was_full && is_sent))
    }

    /// Handles the frames that have arrived. Returns whether the socket may have more.
    fn receive(&mut self, cx: &mut Context<'_>) -> Result<bool, End> {
        let mut has_read = 0;
        loop {
            self.take_frames().map_err(End::Violated)?;
            if !self.calls.takes_more() {
                return Ok(false);
            }
            if has_read >= READ_AT_ONCE {
                return Ok(true);
            }
            if self.read.capacity() - self.read.len() < self.room / 2 {
                self.read.reserve(self.room);
            }
            match pin!(self.stream.read_buf(&mut self.read)).poll(cx)? {
                Poll::Pending => return Ok(false),
                Poll::Ready(0) => return Err(End::Lost),
                Poll::Ready(count) => {
                    self.room = self.room.max(4 * count).min(READ_AT_ONCE);
                    has_read += count;
                }
            }
        }
    }

    fn take_frames(&mut self) -> Result<(), Violation> {
        if !self.has_preface {
            let Some(start) = self.read.get(..PREFACE.len()) else { return Ok(()) };
            if start != PREFACE {
                return Err(Violation(Reason::Protocol, "this is not HTTP/2"));
            }
            self.read.advance(PREFACE.len());
            self.has_preface = true;
        }
        if self.read.is_empty() {
            return Ok(());
        }
        let now = Instant::now();
        let mut rest = &self.read[..];
        while self.calls.takes_more()
            && let Some(frame) = Frame::take(&mut rest)?
        {
            self.calls.receive(frame, now)?;
        }
        self.read.advance(self.read.len() - rest.len());
        Ok(())
    }

    /// Ready once everything is sent.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let out = &mut self.calls.connection.out;
        self.must_flush |= out.has_remaining();
        if !self.must_flush {
            return Poll::Ready(Ok(()));
        }
        while out.has_remaining() {
            let written = self.stream.poll_write_slices(cx, &out.slices(SLICES));
            self.activity.on_write(written.is_ready());
            match ready!(written)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => out.advance(count),
            }
        }
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.activity.on_write(flushed.is_ready());
        ready!(flushed)?;
        self.must_flush = false;
        Poll::Ready(Ok(()))
    }

    async fn close(mut self, end: End) {
        match end {
            End::Finished => {}
            End::Violated(Violation(reason, detail)) => {
                tracing::debug!(detail, "a client of gRPC broke the rules of HTTP/2");
                self.calls.connection.go_away(reason, detail);
            }
            End::Lost => return,
        }
        let last = self.calls.connection.out.take_all();
        drop(self.calls);
        TrackedSocket::new(self.stream, Bytes::new(), self.activity).send_and_close(last).await;
    }
}

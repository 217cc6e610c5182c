//! Tracks the phase of a connection, and enforces the timeout of each phase against slow clients.
//!
//! hyper's own timeout for headers would also close idle connections, and sets a timer for every request.
//! Here each connection has one timer. A request only reads the clock, and the timer moves only if a deadline
//! is earlier than its present one.

use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::rt::TokioIo;
use raft_common::network::tls::Stream;
use raft_fork::sync::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, Sleep};

use super::protocol_errors;
use super::request_limits::{RequestLimits, RequestPart};
use crate::api::disconnect::DisconnectFlag;

/// How long a new connection may take to send its first byte.
pub(super) const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest pause within a body.
pub(super) const BODY_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client may stop reading its response.
pub(super) const WRITE_STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a client may take to read a whole response, plus a second for each [`MIN_READ_RATE`] bytes. The
/// response uses memory until then.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);
/// In bytes per second.
const MIN_READ_RATE: usize = 16 << 10;
/// How long a connection may be idle between requests.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// How much further input is read during a request, to find out whether the client has closed its side.
const MAX_READ_AHEAD_BYTES: usize = 16 << 10;
/// How long requests in flight may take after the server is told to stop.
pub(crate) const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);

/// How long a client may take to read answers of this length.
pub(crate) fn response_timeout(bytes: usize) -> Duration {
    RESPONSE_TIMEOUT + Duration::from_secs((bytes / MIN_READ_RATE) as u64)
}

/// What a connection is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// It is new and has sent nothing.
    Fresh,
    /// It is sending the request line and headers.
    Head,
    /// It is sending a body.
    Body,
    /// The node is handling the request, which has its own time limit.
    Working,
    /// It is between requests, or its response is being sent.
    Idle,
    /// Its response is a stream.
    Streaming,
    /// It speaks HTTP/2 and has no stream. It stays open until another connection needs its slot.
    Resting,
}

#[derive(Debug)]
struct Timestamps {
    phase: Phase,
    /// When the phase began.
    since: Instant,
    /// When the request in flight began.
    begun: Instant,
    /// When the last bytes of a body arrived.
    read_at: Instant,
    /// Since when the client has not read what the server sends.
    stalled: Option<Instant>,
    /// When the client must have read the whole response.
    response_deadline: Option<Instant>,
    closing: Option<Instant>,
    /// Whether the connection was told to close.
    shutdown_signaled: bool,
    evicted: bool,
    /// Whether a request reached the handler, so that its response may be in flight.
    has_request: bool,
    /// Whether the request in flight ends if the client sends anything more, or closes its sending side.
    ends_with_input: bool,
    waker: Option<Waker>,
}

impl Timestamps {
    fn deadline(&self, bounds: &RequestLimits) -> Option<Instant> {
        let phase = match self.phase {
            // A response is being sent, which has its own limit. The other limits start again after it.
            Phase::Head | Phase::Idle if self.stalled.is_some() => None,
            Phase::Fresh => Some(self.since + FIRST_BYTE_TIMEOUT),
            Phase::Head => Some(self.since + bounds.head_timeout()),
            Phase::Body => Some((self.since + bounds.body_timeout()).min(self.read_at + BODY_IDLE_TIMEOUT)),
            Phase::Working | Phase::Streaming | Phase::Resting => None,
            Phase::Idle => Some(self.since + IDLE_TIMEOUT),
        };
        let stalled = self.stalled.map(|since| {
            let end = since + WRITE_STALL_TIMEOUT;
            self.response_deadline.map_or(end, |until| until.min(end))
        });
        let closing = self.closing.map(|since| since + SHUTDOWN_GRACE);
        [phase, stalled, closing].into_iter().flatten().min()
    }

    /// Returns what to do after the deadline.
    fn action_on_timeout(&self) -> TimerAction {
        match self.phase {
            _ if self.stalled.is_some() || self.closing.is_some() => TimerAction::Close("it was too slow"),
            Phase::Head => TimerAction::Refuse(RequestPart::Head),
            Phase::Body => TimerAction::Refuse(RequestPart::Body),
            _ => TimerAction::Close("nothing came"),
        }
    }

    fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        self.since = Instant::now();
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

/// The state of a connection, shared by its socket, its requests and the server.
#[derive(Debug)]
pub(crate) struct ConnectionState {
    state: Mutex<Timestamps>,
    bounds: Arc<RequestLimits>,
}

impl ConnectionState {
    pub(crate) fn new(bounds: Arc<RequestLimits>) -> Arc<ConnectionState> {
        Arc::new(ConnectionState::beginning(bounds))
    }

    /// The state of one of several requests that share this connection.
    pub(super) fn for_request(&self) -> ConnectionState {
        ConnectionState::beginning(Arc::clone(&self.bounds))
    }

    fn beginning(bounds: Arc<RequestLimits>) -> ConnectionState {
        let now = Instant::now();
        let state = Mutex::new(Timestamps {
            phase: Phase::Fresh,
            since: now,
            begun: now,
            read_at: now,
            stalled: None,
            response_deadline: None,
            closing: None,
            shutdown_signaled: false,
            evicted: false,
            has_request: false,
            ends_with_input: false,
            waker: None,
        });
        ConnectionState { state, bounds }
    }

    /// Returns the limits on each request.
    pub(crate) fn bounds(&self) -> &Arc<RequestLimits> {
        &self.bounds
    }

    /// Reports that the server begins to read a body.
    pub(crate) fn reading_body(&self) {
        let mut state = self.state.lock();
        if state.phase != Phase::Working {
            state.begun = state.since;
        }
        state.enter(Phase::Body);
        state.read_at = state.since;
    }

    /// Reports that the handler has the request.
    pub(crate) fn working(&self) {
        let mut state = self.state.lock();
        if state.phase != Phase::Body {
            state.begun = state.since;
        }
        state.phase = Phase::Working;
        state.has_request = true;
    }

    /// Returns how long the request in flight has taken, from its first byte.
    pub(crate) fn taken(&self) -> Duration {
        let begun = self.state.lock().begun;
        begun.elapsed()
    }

    /// Reports that the response is ready, and its length.
    pub(crate) fn response_ready(&self, bytes: usize) {
        let mut state = self.state.lock();
        state.enter(Phase::Idle);
        state.response_deadline = Some(state.since + response_timeout(bytes));
        state.ends_with_input = false;
    }

    /// Reports that answers of this length are being sent while other requests are in flight.
    pub(super) fn sending(&self, bytes: usize) {
        self.state.lock().response_deadline = Some(Instant::now() + response_timeout(bytes));
    }

    /// Reports that the response is a stream, which has no time limit.
    pub(crate) fn streaming(&self) {
        let mut state = self.state.lock();
        state.enter(Phase::Streaming);
        // It was for the response before.
        state.response_deadline = None;
    }

    /// Reports that a connection of HTTP/2 has no stream.
    pub(crate) fn resting(&self) {
        self.state.lock().enter(Phase::Resting);
    }

    /// Takes a client that closes its sending side for gone. Otherwise the server would notice that only when
    /// it writes, and a response without heartbeats may never be written.
    #[cfg(feature = "etcd")]
    pub(crate) fn ends_with_input(&self) {
        self.state.lock().ends_with_input = true;
    }

    /// Returns since when the connection has been idle, or `None` if a request is in flight.
    pub(crate) fn idle_since(&self) -> Option<Instant> {
        let state = self.state.lock();
        (matches!(state.phase, Phase::Fresh | Phase::Head | Phase::Idle | Phase::Resting) && !state.evicted)
            .then_some(state.since)
    }

    /// Closes the connection to free a slot for another.
    pub(crate) fn evict(&self) {
        let mut state = self.state.lock();
        state.evicted = true;
        state.wake();
    }

    /// Tells the connection to finish its request and close.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        state.closing.get_or_insert_with(Instant::now);
        state.wake();
    }

    /// Reports that something has arrived.
    pub(super) fn on_read(&self) {
        let mut state = self.state.lock();
        match state.phase {
            Phase::Fresh | Phase::Idle => state.enter(Phase::Head),
            // What arrives at once takes no time.
            Phase::Head => self.bounds.head_time.observe(state.since.elapsed().as_millis() as usize),
            Phase::Body => {
                state.read_at = Instant::now();
                self.bounds.body_time.observe((state.read_at - state.since).as_millis() as usize);
            }
            Phase::Working | Phase::Streaming | Phase::Resting => {}
        }
    }

    /// Reports whether the operating system took some of a response.
    pub(crate) fn on_write(&self, taken: bool) {
        let mut state = self.state.lock();
        match (taken, state.stalled) {
            (true, Some(_)) => {
                state.stalled = None;
                state.since = Instant::now();
            }
            (false, None) => state.stalled = Some(Instant::now()),
            _ => {}
        }
    }
}

/// What the server must do with a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimerAction {
    /// Finish the request in flight, then close.
    Finish,
    /// Close at once.
    Close(&'static str),
    /// Send an error and close, because a request has begun.
    Refuse(RequestPart),
}

/// The timer of a connection.
pub(crate) struct ConnectionTimer {
    pub(super) connection: Arc<ConnectionState>,
    timer: Pin<Box<Sleep>>,
    /// Whether the timer will wake the connection's task.
    is_set: bool,
}

impl ConnectionTimer {
    pub(crate) fn new(connection: Arc<ConnectionState>) -> ConnectionTimer {
        ConnectionTimer { connection, timer: Box::pin(tokio::time::sleep(FIRST_BYTE_TIMEOUT)), is_set: false }
    }

    /// Ready when something must be done. Poll the connection first, because its progress moves the deadline.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<TimerAction> {
        loop {
            let (deadline, action_on_timeout) = {
                let mut state = self.connection.state.lock();
                if state.evicted {
                    return Poll::Ready(TimerAction::Close("another connection needed its place"));
                }
                if state.closing.is_some() && !state.shutdown_signaled {
                    state.shutdown_signaled = true;
                    return Poll::Ready(TimerAction::Finish);
                }
                if !state.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
                    state.waker = Some(cx.waker().clone());
                    self.is_set = false;
                }
                (state.deadline(&self.connection.bounds), state.action_on_timeout())
            };
            if let Some(earlier) = deadline.filter(|deadline| *deadline < self.timer.deadline()) {
                self.timer.as_mut().reset(earlier);
                self.is_set = false;
            }
            if self.is_set && !self.timer.is_elapsed() {
                return Poll::Pending;
            }
            self.is_set = true;
            ready!(self.timer.as_mut().poll(cx));
            self.is_set = false;
            let now = Instant::now();
            match deadline {
                Some(deadline) if deadline <= now => return Poll::Ready(action_on_timeout),
                Some(deadline) => self.timer.as_mut().reset(deadline),
                None => self.timer.as_mut().reset(now + IDLE_TIMEOUT),
            }
        }
    }
}

/// A client's socket. It reports reads and writes to the connection's state.
pub(crate) struct TrackedSocket {
    io: TokioIo<Stream>,
    /// The input that hyper has not taken yet.
    read: BytesMut,
    connection: Arc<ConnectionState>,
    /// The rest of the error that replaces hyper's response.
    refusal: Vec<u8>,
    /// Whether nothing has been written.
    silent: bool,
    /// Whether the next write begins a response. Otherwise it may be a part of a user's value.
    begins: bool,
    /// Shared with each response until hyper has taken all of it.
    responding: Arc<()>,
    pub(super) disconnect_flag: DisconnectFlag,
}

impl TrackedSocket {
    pub(crate) fn new(stream: Stream, read: Bytes, connection: Arc<ConnectionState>) -> TrackedSocket {
        let io = TokioIo::new(stream);
        TrackedSocket {
            io,
            read: read.into(),
            connection,
            refusal: Vec::new(),
            silent: true,
            begins: true,
            responding: Arc::default(),
            disconnect_flag: DisconnectFlag::default(),
        }
    }

    /// Returns the stream, and the input that hyper has not taken.
    pub(super) fn into_parts(self) -> (Stream, BytesMut) {
        (self.io.into_inner(), self.read)
    }

    /// Returns what each response must hold until hyper has taken all of it.
    pub(super) fn responding(&self) -> Weak<()> {
        Arc::downgrade(&self.responding)
    }

    /// Whether the client got no answer at all.
    pub(crate) fn is_silent(&self) -> bool {
        self.silent && !self.connection.state.lock().has_request
    }

    /// Sends a last answer and closes the connection.
    pub(crate) async fn send_and_close(self, response: Vec<u8>) {
        let mut stream = self.io.into_inner();
        // Do not wait long for a client that has gone or does not read.
        let message = async {
            stream.write_all(&response).await?;
            stream.shutdown().await?;
            // The response is lost if the socket closes before it has read everything.
            let mut rest = [0; 4096];
            while stream.read(&mut rest).await? > 0 {}
            Ok::<_, io::Error>(())
        };
        let _ = tokio::time::timeout(SHUTDOWN_GRACE, message).await;
    }

    /// Ready once the client has closed its sending side. The input before that, such as pipelined requests,
    /// is kept for hyper. Peeking cannot tell the two apart, because with TLS the end is a message too.
    fn poll_end_of_input(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.read.len() < MAX_READ_AHEAD_BYTES {
            let space = MAX_READ_AHEAD_BYTES - self.read.len();
            let mut buffer = (&mut self.read).limit(space);
            match ready!(pin!(self.io.inner_mut().read_buf(&mut buffer)).poll(cx)) {
                // Hyper may be waiting for this input.
                Ok(1..) => cx.waker().wake_by_ref(),
                // Many TLS clients send no close_notify.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Poll::Ready(Ok(())),
                end => return Poll::Ready(end.map(drop)),
            }
        }
        Poll::Pending
    }

    /// Writes the rest of the error. Reports `bare` bytes as written once it is done, because hyper counts
    /// its own response.
    fn poll_refuse(&mut self, cx: &mut Context<'_>, bare: usize) -> Poll<io::Result<usize>> {
        while !self.refusal.is_empty() {
            let written = ready!(Pin::new(&mut self.io).poll_write(cx, &self.refusal))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.refusal.drain(..written);
        }
        Poll::Ready(Ok(bare))
    }
}

impl Read for TrackedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut buf: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.read.is_empty() {
            let length = self.read.len().min(buf.remaining());
            buf.put_slice(&self.read.split_to(length));
            self.connection.on_read();
            return Poll::Ready(Ok(()));
        }
        let read = ready!(Pin::new(&mut self.io).poll_read(cx, buf));
        self.connection.on_read();
        Poll::Ready(read)
    }
}

impl Write for TrackedSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.silent = false;
        if std::mem::take(&mut self.begins) {
            self.refusal = protocol_errors::as_problem(buf, &self.connection.bounds).unwrap_or_default();
        }
        let written = match self.refusal.is_empty() {
            true => Pin::new(&mut self.io).poll_write(cx, buf),
            false => self.poll_refuse(cx, buf.len()),
        };
        self.connection.on_write(written.is_ready());
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.io).poll_flush(cx))?;
        // Hyper flushes only when its buffer is empty.
        self.begins = Arc::strong_count(&self.responding) == 1;
        // Hyper does not read while it waits for the handler, or during a long response such as a watch. It
        // would notice a reset only at its next write.
        let Timestamps { phase, ends_with_input, .. } = *self.connection.state.lock();
        if self.begins && phase != Phase::Working && !ends_with_input {
            return Poll::Ready(Ok(()));
        }
        let end = self.poll_end_of_input(cx);
        self.disconnect_flag.set(end.is_ready());
        let has_ended = end?.is_ready();
        if ends_with_input && (has_ended || !self.read.is_empty()) {
            return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }

    /// Forbids vectored writes, because tokio's lack `MSG_NOSIGNAL`. If the client has gone, such a write
    /// raises SIGPIPE. That would end a host process that keeps the default action for the signal, as C
    /// programs do.
    fn is_write_vectored(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slowly_read_response_is_eventually_abandoned() {
        let connection = ConnectionState::new(Arc::default());
        let start = Instant::now();
        let step = Duration::from_secs(20);
        connection.response_ready(100 * MIN_READ_RATE);
        loop {
            connection.on_write(false);
            let deadline = connection.state.lock().deadline(&connection.bounds).unwrap();
            if deadline <= Instant::now() + step {
                assert_eq!(deadline - start, RESPONSE_TIMEOUT + Duration::from_secs(100));
                break;
            }
            tokio::time::advance(step).await;
            connection.on_write(true);
        }
    }
}

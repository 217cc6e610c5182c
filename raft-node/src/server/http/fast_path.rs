//! The HTTP/1.1 fast path: serves small, simple requests whose responses have a known length, with less work
//! than hyper.
//!
//! Every connection begins here. The first request that is anything else goes to hyper, with all that follows
//! it. A client can also switch to `multiplexed`, to send requests without waiting for responses.

mod multiplexed;
#[cfg(test)]
mod multiplexed_tests;

use std::io;
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes, BytesMut};
use hyper::header::{CONTENT_LENGTH, HOST, HeaderMap, HeaderName, HeaderValue};
use hyper::http::uri::PathAndQuery;
use hyper::{Method, Request, StatusCode, Uri};
use tokio::io::{AsyncReadExt as _, AsyncWrite as _, AsyncWriteExt as _, Interest};

use super::body::RequestBody;
use super::date;
use super::handler::{Handler, answer};
use super::memory_budget::Reservation;
use super::request_limits::RequestPart;
use super::response::Response;
use super::timeouts::{ConnectionState, ConnectionTimer, SHUTDOWN_GRACE, TimerAction};
use crate::api::protocol::{IDEMPOTENCY_ANSWERED_BELOW, IDEMPOTENCY_KEY, IDEMPOTENCY_SEQUENCE};
use crate::api::rows::push_number;
use crate::network::tls::{Caller, Stream};

const LOG_TARGET: &str = "raft_node::server::http::short";

/// The longest request that is served here, and the longest answer that is copied to be sent with its head.
const MAX_REQUEST_BYTES: usize = 64 << 10;
/// The maximum number of headers of a request that is served here.
const MAX_HEADERS: usize = 32;
/// The size of a connection's buffer, unless a longer request arrives.
const BUFFER_BYTES: usize = 4 << 10;
/// The minimum free buffer space for a read.
const MIN_READ_SPACE: usize = 512;

/// Headers that no handler reads.
const IGNORED_HEADERS: [&str; 3] = ["accept-encoding", "accept-language", "user-agent"];

/// Headers of this project's clients. Their names are not copied for each request.
static SESSION_HEADERS: [HeaderName; 3] = [IDEMPOTENCY_KEY, IDEMPOTENCY_SEQUENCE, IDEMPOTENCY_ANSWERED_BELOW];

/// How serving ended.
pub(super) enum FastPathExit {
    /// The connection is over.
    Closed,
    /// hyper has to continue, with the bytes that were read.
    ContinueWithHyper(Stream, Bytes),
    /// The client was too slow.
    TooSlow(Stream, RequestPart),
}

/// Why the next request cannot be served yet, or not here.
enum ParseStatus {
    Head,
    /// So many bytes of the body.
    Body(usize),
    /// It requests the upgrade to `multiplexed`.
    Calls(Box<Request<RequestBody>>),
    /// It is a request for hyper.
    Other,
}

/// Serves requests one after another.
pub(super) async fn serve<H: Handler>(
    stream: Stream,
    caller: &Caller,
    (connection, watchdog): (&ConnectionState, &mut ConnectionTimer),
    handler: &H,
) -> FastPathExit {
    let read = BytesMut::new();
    let out = Vec::new();
    let mut io = Connection { stream, read, out, connection, watchdog, is_closing: false };
    while !io.is_closing {
        let request = match io.next(handler).await {
            Ok(request) => request,
            Err(StopReason::Over) => return FastPathExit::Closed,
            Err(StopReason::Ended) => break,
            Err(StopReason::ContinueWithHyper) => {
                return FastPathExit::ContinueWithHyper(io.stream, io.read.freeze());
            }
            Err(StopReason::Calls(request)) => {
                multiplexed::serve(&mut io, caller, handler, *request).await;
                break;
            }
            Err(StopReason::TooSlow(slow)) => return FastPathExit::TooSlow(io.stream, slow),
        };
        let (mut parts, mut body) = request.into_parts();
        let responding = pin!(answer(handler, caller, connection, (&mut parts, &mut body)));
        let Some(response) = io.wait_for(responding).await else { return FastPathExit::Closed };
        if io.send(response).await.is_err() {
            return FastPathExit::Closed;
        }
    }
    let _ = tokio::time::timeout(SHUTDOWN_GRACE, io.stream.shutdown()).await;
    FastPathExit::Closed
}

/// Why no further request is served.
enum StopReason {
    Over,
    /// The client sends nothing more.
    Ended,
    ContinueWithHyper,
    Calls(Box<Request<RequestBody>>),
    TooSlow(RequestPart),
}

impl From<TimerAction> for StopReason {
    fn from(verdict: TimerAction) -> StopReason {
        match verdict {
            TimerAction::Finish => StopReason::Over,
            TimerAction::Close(reason) => {
                tracing::debug!(target: LOG_TARGET, reason, "a connection was closed");
                StopReason::Over
            }
            TimerAction::Refuse(slow) => StopReason::TooSlow(slow),
        }
    }
}

/// A body that is sent without being copied. Its memory stays reserved until the client has it.
struct LargeBody {
    data: Bytes,
    _reservation: Option<Reservation>,
}

struct Connection<'a> {
    stream: Stream,
    /// What has arrived and was not taken.
    read: BytesMut,
    /// What is being sent.
    out: Vec<u8>,
    connection: &'a ConnectionState,
    watchdog: &'a mut ConnectionTimer,
    /// Whether the connection was told to end after the present request.
    is_closing: bool,
}

impl Connection<'_> {
    /// Returns the next request once it has arrived completely.
    async fn next<H: Handler>(&mut self, handler: &H) -> Result<Request<RequestBody>, StopReason> {
        if !self.read.is_empty() {
            self.connection.on_read();
        }
        let mut is_body = false;
        loop {
            match self.take(handler) {
                Ok(request) => return Ok(request),
                Err(ParseStatus::Other) => return Err(StopReason::ContinueWithHyper),
                Err(ParseStatus::Calls(request)) => return Err(StopReason::Calls(request)),
                Err(ParseStatus::Head) => self.reserve_read_space(),
                Err(ParseStatus::Body(length)) => {
                    if !std::mem::replace(&mut is_body, true) {
                        self.connection.reading_body();
                    }
                    self.read.reserve(length);
                }
            }
            self.read_more().await?;
        }
    }

    /// Waits until more has arrived.
    async fn read_more(&mut self) -> Result<(), StopReason> {
        let read = std::future::poll_fn(|cx| match self.poll_read(cx) {
            Poll::Ready(read) => Poll::Ready(Ok(read)),
            Poll::Pending => match self.poll_watchdog(cx) {
                Poll::Pending if self.is_closing => Poll::Ready(Err(TimerAction::Finish)),
                verdict => verdict.map(Err),
            },
        });
        match read.await? {
            Ok(0) if !self.read.is_empty() => Err(StopReason::ContinueWithHyper),
            Ok(0) => Err(StopReason::Ended),
            Err(_) => Err(StopReason::Over),
            Ok(_) => {
                self.connection.on_read();
                Ok(())
            }
        }
    }

    fn reserve_read_space(&mut self) {
        if self.read.capacity() - self.read.len() < MIN_READ_SPACE {
            self.read.reserve(BUFFER_BYTES);
        }
    }

    /// Ready when the connection has to end at once.
    fn poll_watchdog(&mut self, cx: &mut Context<'_>) -> Poll<TimerAction> {
        poll_watchdog(self.watchdog, &mut self.is_closing, cx)
    }

    /// Ready with an error when the client has taken too long.
    fn poll_timeout<T>(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        self.poll_watchdog(cx).map(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        pin!(self.stream.read_buf(&mut self.read)).poll(cx)
    }

    /// Takes the next request from what has arrived.
    fn take<H: Handler>(&mut self, handler: &H) -> Result<Request<RequestBody>, ParseStatus> {
        let mut headers = [const { MaybeUninit::uninit() }; MAX_HEADERS];
        let mut head = httparse::Request::new(&mut []);
        let max = self.connection.bounds().head_bytes();
        let length = match head.parse_with_uninit_headers(&self.read, &mut headers) {
            Ok(httparse::Status::Complete(length)) if length <= max => length,
            Ok(httparse::Status::Partial) if self.read.len() <= max => return Err(ParseStatus::Head),
            _ => return Err(ParseStatus::Other),
        };
        let (Some(method), Some(path)) = (head.method.and_then(method), head.path) else {
            return Err(ParseStatus::Other);
        };
        let supports_fast_path =
            path.starts_with('/') && handler.supports_fast_path(path.split('?').next().unwrap_or(path));
        if head.version != Some(1) || !supports_fast_path {
            return Err(ParseStatus::Other);
        }
        let Some(headers) = read_headers(head.headers) else {
            let request = multiplexed::upgrade_request(&head).ok_or(ParseStatus::Other)?;
            self.read.advance(length);
            return Err(ParseStatus::Calls(Box::new(request)));
        };
        let body = headers.get(CONTENT_LENGTH).map_or(Some(0), |value| length_in(value.as_bytes()));
        let body = body
            .filter(|body| length.saturating_add(*body) <= MAX_REQUEST_BYTES)
            .ok_or(ParseStatus::Other)?;
        let target = PathAndQuery::try_from(path).map_err(|_| ParseStatus::Other)?;
        if let Some(missing) = (length + body).checked_sub(self.read.len()).filter(|missing| *missing > 0) {
            return Err(ParseStatus::Body(missing));
        }
        self.connection.bounds().head.observe(length);
        self.read.advance(length);
        let body = if body > 0 { self.read.split_to(body).freeze() } else { Bytes::new() };
        let mut request = Request::new(RequestBody::Whole(body));
        (*request.method_mut(), *request.headers_mut()) = (method, headers);
        *request.uri_mut() = Uri::from(target);
        Ok(request)
    }

    /// Waits for the response. Returns `None` if the client has gone.
    async fn wait_for(
        &mut self,
        mut responding: Pin<&mut impl Future<Output = Response>>,
    ) -> Option<Response> {
        let mut has_ended = false;
        let answered = std::future::poll_fn(|cx| {
            if let Poll::Ready(response) = responding.as_mut().poll(cx) {
                return Poll::Ready(Some(response));
            }
            while self.read.len() < MAX_REQUEST_BYTES {
                self.reserve_read_space();
                match self.poll_read(cx) {
                    Poll::Pending => break,
                    Poll::Ready(read) if is_end(&read) => {
                        has_ended = true;
                        return Poll::Ready(None);
                    }
                    Poll::Ready(Err(_)) => return Poll::Ready(None),
                    Poll::Ready(Ok(_)) => {}
                }
            }
            self.poll_watchdog(cx).map(|_| None)
        });
        match answered.await {
            None if has_ended => Box::pin(self.wait_after_end(responding)).await,
            answered => answered,
        }
    }

    /// Waits for the response to a client that has closed its sending side, as `nc -N` does. Returns `None`
    /// if the client has gone. The two look the same until the system sends a TCP keepalive probe.
    async fn wait_after_end(
        &mut self,
        mut responding: Pin<&mut impl Future<Output = Response>>,
    ) -> Option<Response> {
        let Connection { stream, watchdog, is_closing, .. } = self;
        let mut failing = pin!(stream.socket().ready(Interest::ERROR));
        std::future::poll_fn(|cx| {
            if let Poll::Ready(response) = responding.as_mut().poll(cx) {
                return Poll::Ready(Some(response));
            }
            if failing.as_mut().poll(cx).is_ready() {
                return Poll::Ready(None);
            }
            poll_watchdog(watchdog, is_closing, cx).map(|_| None)
        })
        .await
    }

    async fn send(&mut self, response: Response) -> io::Result<()> {
        let long = self.prepare(response, self.is_closing)?;
        self.write_prepared(long).await?;
        self.flush().await
    }

    async fn flush(&mut self) -> io::Result<()> {
        std::future::poll_fn(|cx| match self.poll_flush(cx) {
            Poll::Pending => self.poll_timeout(cx),
            flushed => flushed,
        })
        .await
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.connection.on_write(flushed.is_ready());
        flushed
    }

    /// Adds a response to what is sent next. Returns its body if that is too long to be copied.
    fn prepare(&mut self, response: Response, is_last: bool) -> io::Result<Option<LargeBody>> {
        let (head, body) = response.into_parts();
        let (data, reservation) = body.into_data().ok_or(io::ErrorKind::Unsupported)?;
        self.out.extend_from_slice(b"HTTP/1.1 ");
        self.out.extend_from_slice(head.status.as_str().as_bytes());
        self.out.push(b' ');
        self.out.extend_from_slice(head.status.canonical_reason().unwrap_or_default().as_bytes());
        for (name, value) in &head.headers {
            push_header(&mut self.out, name.as_str(), value.as_bytes());
        }
        if is_last {
            push_header(&mut self.out, "connection", b"close");
        }
        push_header(&mut self.out, "date", date::now().as_bytes());
        // Here it would be the length of the value that the client has already.
        if head.status != StatusCode::NOT_MODIFIED {
            push_header(&mut self.out, "content-length", b"");
            push_number(&mut self.out, data.len() as u64);
        }
        self.out.extend_from_slice(b"\r\n\r\n");
        if data.len() > MAX_REQUEST_BYTES {
            return Ok(Some(LargeBody { data, _reservation: reservation }));
        }
        self.out.extend_from_slice(&data);
        Ok(None)
    }

    /// Writes the prepared responses, and the body of the last one if it is long.
    async fn write_prepared(&mut self, long: Option<LargeBody>) -> io::Result<()> {
        let mut out = std::mem::take(&mut self.out);
        self.write(&out).await?;
        out.clear();
        self.out = out;
        match long {
            Some(long) => self.write(&long.data).await,
            None => Ok(()),
        }
    }

    /// Writes all of it, unless the client reads too slowly.
    async fn write(&mut self, mut data: &[u8]) -> io::Result<()> {
        while !data.is_empty() {
            let written =
                std::future::poll_fn(|cx| match poll_write(&mut self.stream, self.connection, cx, data) {
                    Poll::Pending => self.poll_timeout(cx),
                    written => written,
                });
            data = &data[written.await?..];
        }
        Ok(())
    }
}

/// Ready when the connection has to end at once.
fn poll_watchdog(
    watchdog: &mut ConnectionTimer,
    is_closing: &mut bool,
    cx: &mut Context<'_>,
) -> Poll<TimerAction> {
    loop {
        match ready!(watchdog.poll(cx)) {
            TimerAction::Finish => *is_closing = true,
            verdict => return Poll::Ready(verdict),
        }
    }
}

/// Whether the client sends nothing more. With TLS, many clients end without saying so.
fn is_end(read: &io::Result<usize>) -> bool {
    match read {
        Ok(count) => *count == 0,
        Err(error) => error.kind() == io::ErrorKind::UnexpectedEof,
    }
}

/// Writes as much as the client takes now, at least a byte.
fn poll_write(
    stream: &mut Stream,
    connection: &ConnectionState,
    cx: &mut Context<'_>,
    data: &[u8],
) -> Poll<io::Result<usize>> {
    let written = Pin::new(stream).poll_write(cx, data);
    connection.on_write(written.is_ready());
    match written {
        Poll::Ready(Ok(0)) => Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
        written => written,
    }
}

fn method(name: &str) -> Option<Method> {
    match name {
        "GET" => Some(Method::GET),
        "POST" => Some(Method::POST),
        "PUT" => Some(Method::PUT),
        "DELETE" => Some(Method::DELETE),
        _ => None,
    }
}

/// Returns the headers, or `None` if one of them asks for more than a plain response.
fn read_headers(given: &[httparse::Header<'_>]) -> Option<HeaderMap> {
    let mut headers = HeaderMap::with_capacity(given.len());
    let mut has_host = false;
    for header in given {
        let is = |name: &str| header.name.eq_ignore_ascii_case(name);
        if is("connection") && header.value.eq_ignore_ascii_case(b"keep-alive")
            || IGNORED_HEADERS.into_iter().any(is)
        {
            continue;
        }
        if ["connection", "expect", "transfer-encoding", "upgrade"].into_iter().any(is) {
            return None;
        }
        let own = SESSION_HEADERS.iter().find(|name| is(name.as_str())).cloned();
        let name = own.or_else(|| HeaderName::from_bytes(header.name.as_bytes()).ok())?;
        let is_host = name == HOST;
        let is_single = is_host || name == CONTENT_LENGTH;
        has_host |= is_host;
        let value = match header.value {
            b"application/json" => HeaderValue::from_static("application/json"),
            value => HeaderValue::from_bytes(value).ok()?,
        };
        // Several of them are an attack or a mistake, which is refused after hyper has read the request.
        if headers.append(name, value) && is_single {
            return None;
        }
    }
    has_host.then_some(headers)
}

/// Reads a length, which has only digits.
fn length_in(text: &[u8]) -> Option<usize> {
    let digits = std::str::from_utf8(text).ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
    digits?.parse().ok()
}

/// Begins a new line with a header.
fn push_header(out: &mut Vec<u8>, name: &str, value: &[u8]) {
    out.extend_from_slice(b"\r\n");
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b": ");
    out.extend_from_slice(value);
}

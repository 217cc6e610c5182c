//! Accepts connections and serves HTTP/1 with hyper. `http2` and `multiplexed` serve the other protocols.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, DATE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use raft_common::network::sockets;
use raft_common::network::tls::{Accepted, Acceptor, Caller, Stream};
use raft_fork::sync::Mutex;
use raft_platform::net::{limit_unsent, set_keepalive};
use socket2::SockRef;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch::Receiver;
use tokio::time::timeout;

use super::body::{IncomingBody, RequestBody};
use super::connections::Connections;
use super::fair_scheduler::FairScheduler;
use super::handler::{self, Handler};
use super::http2::Origin;
use super::multiplexed::Upgrade;
use super::timeouts::{
    ConnectionState, ConnectionTimer, FIRST_BYTE_TIMEOUT, SHUTDOWN_GRACE, TimerAction, TrackedSocket,
};
use super::{date, http2, protocol_errors, request_limits};
use crate::api::disconnect::check_client;

/// The size of the read buffer of a connection.
const READ_BUFFER: usize = 64 << 10;

/// The size of the first read of a connection.
const REQUEST_LINE: usize = 1 << 10;

/// How many unsent bytes of a response the operating system buffers for each connection. Its default can grow
/// to megabytes for each slow reader, and no budget counts that memory.
const MAX_UNSENT_BYTES: u32 = 128 << 10;

/// After this time without traffic, the operating system sends a TCP keepalive probe. If its host was
/// partitioned, the connection would otherwise stay open forever.
const KEEPALIVE_TIME: Duration = Duration::from_secs(30);

/// Accepts connections until `shutdown` becomes true or its sender is dropped. After that, requests in
/// progress have a second to finish.
pub(crate) async fn run<H: Handler>(
    listener: TcpListener,
    acceptor: Arc<Acceptor>,
    handler: Arc<H>,
    connections: Arc<Connections>,
    mut shutdown: Receiver<bool>,
) {
    let mut stop = pin!(async move {
        // An error means that the sender was dropped, because the node has ended.
        let _ = shutdown.wait_for(|stop| *stop).await;
    });
    let mut pause = Backoff::default();
    let scheduler = FairScheduler::new();
    loop {
        let accepted = tokio::select! {
            biased;
            () = &mut stop => break,
            accepted = sockets::accept(&listener) => accepted,
        };
        match accepted {
            Ok(stream) => {
                pause = Backoff::default();
                admit(stream, &acceptor, &handler, &connections, &scheduler);
            }
            Err(error) if concerns_one_connection(&error) => {}
            Err(error) => {
                let wait = pause.next();
                tracing::warn!(%error, ?wait, "cannot accept connections for now");
                tokio::select! {
                    () = &mut stop => break,
                    () = tokio::time::sleep(wait) => {}
                }
            }
        }
    }
    sockets::stop_listening(listener);
    connections.close();
    let _ = timeout(SHUTDOWN_GRACE + Duration::from_millis(200), connections.emptied()).await;
}

/// Whether the error concerns only this connection, so that the server can accept the next one at once.
fn concerns_one_connection(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset, Interrupted};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset | Interrupted)
}

/// The pause before accepting again when the operating system has no file descriptors or memory left.
#[derive(Debug, Default)]
struct Backoff {
    failures: u32,
}

impl Backoff {
    fn next(&mut self) -> Duration {
        self.failures = (self.failures + 1).min(6);
        Duration::from_millis(10 << self.failures)
    }
}

fn admit<H: Handler>(
    stream: TcpStream,
    acceptor: &Arc<Acceptor>,
    handler: &Arc<H>,
    connections: &Arc<Connections>,
    scheduler: &Arc<FairScheduler>,
) {
    if let Err(error) = prepare(&stream) {
        tracing::trace!(%error, "a connection went away at once");
        return;
    }
    let connection = ConnectionState::new(Arc::clone(connections.bounds()));
    let Some(slot) = connections.admit(Arc::clone(&connection)) else {
        return reject(stream, connection, acceptor, handler, connections);
    };
    let acceptor = Arc::clone(acceptor);
    let handler = Arc::clone(handler);
    tokio::spawn(scheduler.run(async move {
        let _slot = slot;
        match timeout(FIRST_BYTE_TIMEOUT, acceptor.open(stream, handler.accepts_http2())).await {
            Ok(Ok(Accepted::Stream(stream, caller))) => {
                serve_connection(stream, caller, connection, handler).await;
            }
            Ok(Ok(Accepted::NeedsTls(stream))) => {
                TrackedSocket::new(stream, Bytes::new(), connection)
                    .send_and_close(protocol_errors::needs_tls())
                    .await;
            }
            Ok(Err(error)) => tracing::debug!(%error, "a caller could not agree on TLS with this node"),
            Err(_) => tracing::debug!("a caller took too long to agree on TLS with this node"),
        }
    }));
}

/// Handles a connection for which there is no slot: answers what the handler always answers, and refuses
/// everything else.
fn reject<H: Handler>(
    stream: TcpStream,
    connection: Arc<ConnectionState>,
    acceptor: &Arc<Acceptor>,
    handler: &Arc<H>,
    connections: &Arc<Connections>,
) {
    let Some(permit) = connections.rejection_permit() else { return connections.refused.add_one() };
    let acceptor = Arc::clone(acceptor);
    let handler = Arc::clone(handler);
    let connections = Arc::clone(connections);
    tokio::spawn(async move {
        let _permit = permit;
        let Ok(Ok(opened)) = timeout(SHUTDOWN_GRACE, acceptor.open(stream, handler.accepts_http2())).await
        else {
            return connections.refused.add_one();
        };
        let (stream, read) = match opened {
            Accepted::Stream(mut stream, caller) => {
                let read = read_line(&mut stream).await;
                if read.starts_with(http2::PREFACE_START) {
                    let timer = ConnectionTimer::new(connection);
                    let origin = Origin::OverLimit(&connections);
                    let serving = http2::serve((stream, read, caller), timer, &*handler, origin);
                    // The client has one grace period to send a request, and one to read the response.
                    return drop(timeout(2 * SHUTDOWN_GRACE, Box::pin(serving)).await);
                }
                if path_in(&read).is_some_and(|path| handler.is_exempt_from_connection_limit(path)) {
                    let mut timer = ConnectionTimer::new(Arc::clone(&connection));
                    let socket = TrackedSocket::new(stream, read, Arc::clone(&connection));
                    serve_http1(socket, &caller, &connection, &mut timer, &*handler, false).await;
                    return;
                }
                (stream, read)
            }
            // After any other response, a client would send its token in clear text.
            Accepted::NeedsTls(stream) => {
                let socket = TrackedSocket::new(stream, Bytes::new(), connection);
                return socket.send_and_close(protocol_errors::needs_tls()).await;
            }
        };
        tracing::debug!("a connection was refused: all places are taken by requests under way");
        connections.refused.add_one();
        TrackedSocket::new(stream, read, connection)
            .send_and_close(protocol_errors::too_many_connections(connections.limit()))
            .await;
    });
}

/// Reads the request line, and whatever comes with it. A client that is slow gets no further.
async fn read_line(stream: &mut Stream) -> Bytes {
    let mut read = BytesMut::with_capacity(REQUEST_LINE);
    let line = async {
        while !read.contains(&b'\n')
            && read.len() < REQUEST_LINE
            && stream.read_buf(&mut read).await.is_ok_and(|count| count > 0)
        {}
    };
    let _ = timeout(SHUTDOWN_GRACE, line).await;
    read.freeze()
}

/// Returns the path in a request that may be incomplete.
fn path_in(request: &[u8]) -> Option<&str> {
    let mut head = httparse::Request::new(&mut []);
    // Ignore the error: there is no room for headers.
    let _ = head.parse(request);
    head.path?.split('?').next()
}

fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    set_keepalive(&socket, KEEPALIVE_TIME, KEEPALIVE_TIME / 3, 3);
    limit_unsent(&socket, MAX_UNSENT_BYTES);
    Ok(())
}

async fn serve_connection<H: Handler>(
    mut stream: Stream,
    caller: Caller,
    connection: Arc<ConnectionState>,
    handler: Arc<H>,
) {
    let mut timer = ConnectionTimer::new(Arc::clone(&connection));
    let start = tokio::select! {
        biased;
        read = read_preface(&mut stream, BytesMut::new(), &connection) => Ok(read),
        action = poll_fn(|cx| timer.poll(cx)) => Err(action),
    };
    match start {
        Ok(read) if read.starts_with(http2::PREFACE_START) => {
            Box::pin(http2::serve((stream, read, caller), timer, &*handler, Origin::Direct)).await;
        }
        Ok(read) => {
            let socket = TrackedSocket::new(stream, read, Arc::clone(&connection));
            let flag = socket.disconnect_flag.clone();
            let upgrade =
                flag.scope(serve_http1(socket, &caller, &connection, &mut timer, &*handler, true)).await;
            match upgrade {
                Some(upgrade) if upgrade.is_http2 => {
                    Box::pin(serve_upgraded_http2(upgrade, caller, timer, &*handler)).await;
                }
                Some(upgrade) => upgrade.serve(&caller, &connection, timer, &*handler).await,
                None => {}
            }
        }
        Err(action) => {
            close(TrackedSocket::new(stream, Bytes::new(), Arc::clone(&connection)), action, &connection)
                .await
        }
    }
}

async fn serve_upgraded_http2(
    mut upgrade: Upgrade,
    caller: Caller,
    timer: ConnectionTimer,
    handler: &impl Handler,
) {
    let Some((mut stream, read)) = upgrade.take_socket().await else { return };
    let preface = read_preface(&mut stream, read, &timer.connection);
    let Ok(read) = timeout(FIRST_BYTE_TIMEOUT, preface).await else { return };
    http2::serve((stream, read, caller), timer, handler, Origin::Upgrade).await;
}

/// Reads until it is clear whether the connection uses HTTP/2.
async fn read_preface(stream: &mut Stream, mut read: BytesMut, connection: &ConnectionState) -> Bytes {
    read.reserve(REQUEST_LINE);
    while http2::PREFACE_START.starts_with(&read)
        && stream.read_buf(&mut read).await.is_ok_and(|count| count > 0)
    {
        connection.on_read();
    }
    read.freeze()
}

/// Closes a connection at the request of its timer.
async fn close(socket: TrackedSocket, action: TimerAction, connection: &ConnectionState) {
    match action {
        TimerAction::Finish => {}
        TimerAction::Close(reason) => tracing::debug!(reason, "a connection was closed"),
        TimerAction::Refuse(slow) => {
            tracing::debug!(?slow, "a request took too long to arrive");
            socket.send_and_close(protocol_errors::too_slow(slow, connection.bounds())).await;
        }
    }
}

/// Serves requests until the connection ends, or is upgraded to the multiplexed protocol. Without
/// `keep_alive`, serves one request.
async fn serve_http1<H: Handler>(
    socket: TrackedSocket,
    caller: &Caller,
    connection: &Arc<ConnectionState>,
    timer: &mut ConnectionTimer,
    handler: &H,
    keep_alive: bool,
) -> Option<Upgrade> {
    let responding = &socket.responding();
    let upgrade = &Mutex::new(None);
    let service = service_fn(|request: Request<Incoming>| async move {
        let (mut parts, body) = request.into_parts();
        connection.bounds().head.observe(request_limits::head_bytes(&parts));
        let mut body = RequestBody::Incoming(IncomingBody::Http1(body));
        let mut response = handler::respond(handler, caller, connection, &mut parts, &mut body).await;
        if keep_alive && let Some(accepted) = Upgrade::accept(handler, &mut parts, &mut response) {
            *upgrade.lock() = Some(accepted);
        }
        // The client may have abandoned the requests behind this one too, and no wait would drop those.
        if response.status().is_server_error() && check_client().is_err() {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response.headers_mut().insert(DATE, date::now());
        Ok::<_, !>(response.map(|body| body.responding(responding.upgrade()).sent_on(connection)))
    });
    let max = connection.bounds().head_bytes();
    let mut serving = http1::Builder::new()
        .header_read_timeout(None)
        // A client may close its sending side and wait for the response, as `nc -N` does. If it has gone
        // instead, a write fails soon.
        .half_close(true)
        .keep_alive(keep_alive)
        .max_buf_size(READ_BUFFER.max(2 * max))
        .max_header_size(max)
        .serve_connection(socket, service)
        .with_upgrades();
    loop {
        let next = poll_fn(|cx| match Pin::new(&mut serving).poll(cx) {
            Poll::Ready(done) => Poll::Ready(Err(done)),
            Poll::Pending => timer.poll(cx).map(Ok),
        });
        match next.await {
            Ok(TimerAction::Finish) => Pin::new(&mut serving).graceful_shutdown(),
            Ok(action) => {
                let socket = serving.into_parts()?.io;
                close(socket, action, connection).await;
                return None;
            }
            Err(Ok(())) => return upgrade.lock().take(),
            Err(Err(error)) => {
                tracing::trace!(%error, "a connection ended");
                if error.is_parse() || error.is_incomplete_message() {
                    reject_if_timed_out(serving.into_parts().map(|parts| parts.io)).await;
                }
                return None;
            }
        }
    }
}

/// Sends an error on a connection that hyper gave up without a response. Hyper does so for some clients that
/// do not speak HTTP/1.1, and for clients that stop within the headers.
async fn reject_if_timed_out(socket: Option<TrackedSocket>) {
    if let Some(socket) = socket.filter(TrackedSocket::is_silent) {
        socket.send_and_close(protocol_errors::unreadable()).await;
    }
}

#[cfg(test)]
mod tests;

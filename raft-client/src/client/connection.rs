//! An endpoint and its connection pool.

use std::borrow::Cow;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use raft_fork::sync::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

use super::api_request::ApiRequest;
use super::error::ClientError;
use super::liveness::{Liveness, with_stall_callback};
use super::multiplexed::MultiplexedConnection;
use crate::api::protocol::RAFT_REVISION;
use crate::api::protocol::percent::{self, Plus};
use crate::client::Token;
use crate::network::address::split as split_address;
use crate::network::tls::{Connector, Stream, describe_rejection_with};
use crate::system::in_flight::InFlightGuard;

const LOG_TARGET: &str = "raft_node::client::connection";

/// The maximum number of idle connections to keep.
const MAX_IDLE_CONNECTIONS: usize = 64;
/// The largest response that the client accepts: several pages of the store.
pub(super) const MAX_RESPONSE_BYTES: usize = 256 << 20;
/// After this time, all addresses of a host have been tried.
const ALL_ADDRESSES_TRIED_AFTER: Duration = Duration::from_millis(500);
/// The time limit for connecting, so that the client can try other endpoints.
pub(super) const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// The time limit for opening a [`MultiplexedConnection`].
const UPGRADE_TIMEOUT: Duration = Duration::from_millis(500);
/// An address that has not completed the upgrade after this time is avoided. Calls then fail over shortly
/// after.
const UPGRADE_STALL_TIMEOUT: Duration = Duration::from_millis(200);

/// How long each call has a connection of its own after a node did not open a [`MultiplexedConnection`],
/// because it does not support them or hangs.
const UPGRADE_RETRY_DELAY: Duration = Duration::from_secs(10);
/// The same after a failure to connect.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

pub(super) const JSON: &str = "application/json";
pub(super) const BYTES: &str = "application/octet-stream";

/// A connection for one call at a time.
#[derive(Debug)]
pub(super) struct Http1Connection {
    http: SendRequest<Full<Bytes>>,
    pub(super) peer: Option<SocketAddr>,
}

/// How the client ends a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CloseMode {
    Close,
    /// The node stops its response at once. After a close, it would keep a watch for seconds, because a
    /// client may close its sending side and still listen.
    Reset,
}

/// A connection for a call.
pub(super) enum Connection {
    Exclusive(Http1Connection),
    Shared(MultiplexedConnection),
}

impl Connection {
    /// The address at the other end.
    pub(super) fn peer(&self) -> Option<SocketAddr> {
        match self {
            Connection::Exclusive(sender) => sender.peer,
            Connection::Shared(connection) => connection.peer,
        }
    }

    /// Sends a request to `endpoint` and reads the whole response before `deadline`.
    pub(super) async fn exchange(
        self,
        endpoint: &Endpoint,
        request: &ApiRequest<'_>,
        deadline: Instant,
    ) -> Result<ApiResponse, TransportError> {
        match self {
            Connection::Exclusive(sender) => {
                Box::pin(endpoint.exchange_exclusive(sender, request, deadline)).await
            }
            Connection::Shared(connection) => {
                match timeout_at(deadline, connection.exchange(request.to_call(deadline))).await {
                    Ok(response) => response,
                    Err(_) => {
                        endpoint.avoid(connection.peer);
                        Err(TransportError::MaybeSent("no response".to_owned()))
                    }
                }
            }
        }
    }
}

/// The state of an endpoint's multiplexed connection.
#[derive(Clone, Debug, Default)]
enum MultiplexedState {
    #[default]
    Closed,
    Open(MultiplexedConnection),
    /// The node did not upgrade the connection. The client tries again after this time.
    Refused(Instant),
}

/// Returns the state of a multiplexed connection. `Closed` means that it has to be opened.
fn current_state(connection: &Mutex<MultiplexedState>) -> MultiplexedState {
    match &*connection.lock() {
        MultiplexedState::Open(connection) if !connection.is_open() => MultiplexedState::Closed,
        MultiplexedState::Refused(until) if *until <= Instant::now() => MultiplexedState::Closed,
        known => known.clone(),
    }
}

/// The address of a node, and the connections to it.
#[derive(Debug)]
pub(super) struct Endpoint {
    /// `HOST:PORT`.
    pub(super) address: String,
    host: String,
    port: u16,
    host_header: HeaderValue,
    /// Requests have the first one. If the node refuses it, [`Endpoint::exchange`] tries the next.
    pub(super) tokens: Vec<Token>,
    connector: Connector,
    pub(super) connections: ConnectionPool,
}

/// The connections to a node.
#[derive(Debug, Default)]
pub(super) struct ConnectionPool {
    pub(super) idle: Mutex<Vec<Http1Connection>>,
    shared: Mutex<MultiplexedState>,
    /// A node limits the concurrent calls of each connection. A slow object must not fill the store's.
    shared_for_objects: Mutex<MultiplexedState>,
    /// Held while the multiplexed connection is being opened.
    opening: tokio::sync::Mutex<()>,
    /// The calls in flight.
    calls: AtomicUsize,
    /// Why the node did not accept the client's certificate. The alert may arrive before or after the first
    /// request.
    refusal: Arc<Mutex<Option<String>>>,
    pub(super) liveness: Liveness,
}

impl ConnectionPool {
    fn multiplexed(&self) -> [&Mutex<MultiplexedState>; 2] {
        [&self.shared, &self.shared_for_objects]
    }

    fn multiplexed_for(&self, request: &ApiRequest<'_>) -> &Mutex<MultiplexedState> {
        if request.is_for_object() { &self.shared_for_objects } else { &self.shared }
    }
}

/// A complete response.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct ApiResponse {
    /// The endpoint that responded.
    pub(crate) endpoint: String,
    pub status: u16,
    pub content_type: Cow<'static, str>,
    pub revision: Option<u64>,
    pub body: Bytes,
}

/// Why a request got no response.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum TransportError {
    /// The endpoint has not received the request.
    NotSent(String),
    /// The endpoint may have received the request.
    MaybeSent(String),
    /// The server is not a node, and has not understood the request.
    NotANode(String),
}

/// The parts of an endpoint's text.
struct EndpointParts<'a> {
    /// `http` or `https`, if it is given.
    scheme: Option<&'a str>,
    /// The userinfo before `@`. It must not be shown.
    secret: Option<&'a str>,
    address: &'a str,
}

impl EndpointParts<'_> {
    fn of(text: &str) -> EndpointParts<'_> {
        let text = text.trim();
        let (scheme, rest) = match text.split_once("://") {
            Some((scheme @ ("http" | "https"), rest)) => (Some(scheme), rest),
            _ => (None, text),
        };
        let (secret, address) = match rest.rsplit_once('@') {
            Some((secret, address)) => (Some(secret), address),
            None => (None, rest),
        };
        EndpointParts { scheme, secret, address: address.trim_end_matches('/') }
    }
}

/// Returns an endpoint as it may be shown: without its token.
pub(super) fn shown(text: &str) -> String {
    let EndpointParts { scheme, address, .. } = EndpointParts::of(text);
    scheme.map_or_else(|| address.to_owned(), |scheme| format!("{scheme}://{address}"))
}

/// Reads `TOKEN` or `:TOKEN`, as it stands before the `@` of an endpoint.
fn token_in_url(secret: &str, address: &str) -> Result<Token, String> {
    let secret = secret.strip_prefix(':').unwrap_or(secret);
    if secret.contains(':') {
        return Err(format!(
            "before @{address} there must be only a token: nodes know no user names (write a colon as %3A)"
        ));
    }
    let origin = format!("the token before @{address}");
    let text = percent::decode(secret, Plus::Literal).map_err(|error| format!("{origin} {error}"))?;
    Token::read(&text, &origin).map_err(|error| error.to_string())
}

impl Endpoint {
    /// Parses `HOST:PORT`. With a leading `http://`, the endpoint is used without TLS, and with `https://`
    /// never without it. A token may stand before the host: `https://TOKEN@HOST:PORT`.
    pub(super) fn parse(text: &str, connector: &Connector) -> Result<Endpoint, ClientError> {
        let invalid = |error: String| ClientError::InvalidInput(format!("bad endpoint: {error}"));
        let EndpointParts { scheme, secret, address } = EndpointParts::of(text);
        let connector = if scheme == Some("http") { Connector::default() } else { connector.clone() };
        if scheme == Some("https") && !connector.has_tls() {
            return Err(invalid(format!(
                "https://{address} needs the certificate of the cluster's authority: name its file in \
                 RAFT_TLS_CA"
            )));
        }
        let (host, port) = split_address(address).map_err(|error| invalid(error.to_string()))?;
        let host_header = HeaderValue::from_str(address).map_err(|error| invalid(error.to_string()))?;
        let token = secret.map(|secret| token_in_url(secret, address)).transpose().map_err(invalid)?;
        Ok(Endpoint {
            address: address.to_owned(),
            host: host.to_owned(),
            port,
            host_header,
            tokens: token.into_iter().collect(),
            connector,
            connections: ConnectionPool::default(),
        })
    }

    pub(super) fn has_tls(&self) -> bool {
        self.connector.has_tls()
    }

    /// The same endpoint, without the connections.
    pub(super) fn unconnected(&self) -> Endpoint {
        Endpoint {
            address: self.address.clone(),
            host: self.host.clone(),
            port: self.port,
            host_header: self.host_header.clone(),
            tokens: self.tokens.clone(),
            connector: self.connector.clone(),
            connections: ConnectionPool::default(),
        }
    }

    /// Sends a request and reads the whole response before `deadline`.
    pub(super) async fn exchange(
        &self,
        request: &ApiRequest<'_>,
        deadline: Instant,
    ) -> Result<ApiResponse, TransportError> {
        let sender = self.connect(deadline).await?;
        self.exchange_exclusive(sender, request, deadline).await
    }

    /// As [`Endpoint::exchange`], over this connection.
    pub(super) async fn exchange_exclusive(
        &self,
        mut sender: Http1Connection,
        request: &ApiRequest<'_>,
        deadline: Instant,
    ) -> Result<ApiResponse, TransportError> {
        let mut tokens = self.tokens.iter();
        let mut token = tokens.next();
        loop {
            let response = self.send(&mut sender, request.to_request(deadline), token, deadline).await?;
            let response = match timeout_at(deadline, read(response, &self.address)).await {
                Ok(response) => response?,
                Err(_) => {
                    return Err(TransportError::MaybeSent("the response body timed out".to_owned()));
                }
            };
            self.return_to_pool(sender);
            token = tokens.next();
            if response.status != 401 || token.is_none() {
                return Ok(response);
            }
            sender = self.connect(deadline).await?;
        }
    }

    /// Sends a request and returns the response once its headers have arrived. The connection is not used
    /// again, so it is a new one: taking a pooled one would make the next call reconnect.
    pub(super) async fn open(
        &self,
        request: Request<Bytes>,
        deadline: Instant,
    ) -> Result<Response<Incoming>, TransportError> {
        let stream = self.stream(deadline).await.map_err(TransportError::NotSent)?;
        let mut sender = self.handshake(stream, CloseMode::Reset).await?;
        let response = self.send(&mut sender, request, self.tokens.first(), deadline).await?;
        if response.status() == 503 {
            self.avoid(sender.peer);
        }
        Ok(response)
    }

    /// Counts a call.
    pub(super) fn begin(&self) -> InFlightGuard<'_> {
        InFlightGuard::begin(&self.connections.calls)
    }

    /// Returns a connection for a call. If others are in flight, a short call is multiplexed.
    pub(super) async fn connection_for(
        &self,
        request: &ApiRequest<'_>,
        is_short: bool,
        deadline: Instant,
    ) -> Result<Connection, TransportError> {
        if is_short
            && self.connections.calls.load(Ordering::Relaxed) > 1
            && let Some(connection) = self.shared(self.connections.multiplexed_for(request), deadline).await
        {
            return Ok(Connection::Shared(connection));
        }
        self.connect(deadline).await.map(Connection::Exclusive)
    }

    /// Returns the multiplexed connection, and opens it if necessary. Returns `None` if the node has none.
    async fn shared(
        &self,
        connection: &Mutex<MultiplexedState>,
        deadline: Instant,
    ) -> Option<MultiplexedConnection> {
        if let MultiplexedState::Closed = current_state(connection) {
            // All calls that need it wait for the first one to open it.
            let _opening = timeout_at(deadline, self.connections.opening.lock()).await.ok()?;
            if let MultiplexedState::Closed = current_state(connection) {
                let opened = Box::pin(self.open_multiplexed(deadline)).await;
                *connection.lock() = opened;
            }
        }
        match current_state(connection) {
            MultiplexedState::Open(connection) => Some(connection),
            MultiplexedState::Refused(_) | MultiplexedState::Closed => None,
        }
    }

    async fn open_multiplexed(&self, deadline: Instant) -> MultiplexedState {
        let now = Instant::now();
        let opening = async {
            let stream = self.stream(deadline).await.map_err(io::Error::other)?;
            let peer = stream.socket().peer_addr().ok();
            let opening = MultiplexedConnection::open(stream, &self.address, self.tokens.first());
            with_stall_callback(pin!(opening), pin!(sleep(UPGRADE_STALL_TIMEOUT)), || self.avoid(peer)).await
        };
        match timeout_at(deadline.min(now + UPGRADE_TIMEOUT), opening).await {
            Ok(Ok(Some(connection))) => MultiplexedState::Open(connection),
            // The call finds out itself why there is no connection.
            Ok(Err(_)) => MultiplexedState::Refused(Instant::now() + RECONNECT_DELAY),
            // The call has little time, so this says nothing about the node.
            Err(_) if deadline < now + UPGRADE_TIMEOUT => MultiplexedState::Closed,
            Ok(Ok(None)) | Err(_) => MultiplexedState::Refused(Instant::now() + UPGRADE_RETRY_DELAY),
        }
    }

    /// If a multiplexed connection leads to this address, uses another one for the next calls. Calls in
    /// flight keep it.
    pub(super) fn stop_multiplexing_to(&self, peer: SocketAddr) {
        for connection in self.connections.multiplexed() {
            let mut shared = connection.lock();
            if matches!(&*shared, MultiplexedState::Open(open) if open.peer == Some(peer)) {
                *shared = MultiplexedState::Closed;
            }
        }
    }

    /// Adds the headers that all requests to this node have.
    fn with_common_headers(&self, mut request: Request<Bytes>, token: Option<&Token>) -> Request<Bytes> {
        let headers = request.headers_mut();
        headers.insert(HOST, self.host_header.clone());
        if let Some(token) = token {
            headers.insert(AUTHORIZATION, token.header().clone());
        }
        request
    }

    /// Returns a pooled connection, or opens one.
    async fn connect(&self, deadline: Instant) -> Result<Http1Connection, TransportError> {
        match self.take_idle(None).await {
            Some(sender) => Ok(sender),
            None => Box::pin(self.dial(deadline)).await,
        }
    }

    async fn send(
        &self,
        sender: &mut Http1Connection,
        request: Request<Bytes>,
        token: Option<&Token>,
        deadline: Instant,
    ) -> Result<Response<Incoming>, TransportError> {
        let request = self.with_common_headers(request, token).map(Full::new);
        let error = match timeout_at(deadline, sender.http.send_request(request)).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => error,
            Err(_) => {
                self.avoid(sender.peer);
                return Err(TransportError::MaybeSent("no response".to_owned()));
            }
        };
        // The node reads no request before it has accepted the certificate.
        let rejection = describe_rejection_with(&error, self.connector.advice);
        match rejection.or_else(|| self.connections.refusal.lock().take()) {
            Some(refusal) => Err(TransportError::NotSent(refusal)),
            None if error.is_parse() => {
                Err(TransportError::NotANode(format!("it does not speak HTTP: {}", describe(&error))))
            }
            None if error.is_canceled() => Err(TransportError::NotSent(describe(&error))),
            None => Err(TransportError::MaybeSent(describe(&error))),
        }
    }

    /// Returns a pooled connection, to this address if it is given, that is still open as far as this side
    /// can tell.
    pub(super) async fn take_idle(&self, peer: Option<SocketAddr>) -> Option<Http1Connection> {
        loop {
            let mut sender = {
                let mut idle = self.connections.idle.lock();
                let position = idle.iter().rposition(|sender| peer.is_none() || sender.peer == peer)?;
                idle.remove(position)
            };
            if sender.http.ready().await.is_ok() {
                return Some(sender);
            }
        }
    }

    fn return_to_pool(&self, sender: Http1Connection) {
        let mut idle = self.connections.idle.lock();
        if !sender.http.is_closed() && idle.len() < MAX_IDLE_CONNECTIONS {
            idle.push(sender);
        }
    }

    /// Whether there is a pooled connection.
    pub(super) fn is_connected(&self) -> bool {
        let is_open = |connection| matches!(current_state(connection), MultiplexedState::Open(_));
        !self.connections.idle.lock().is_empty() || self.connections.multiplexed().into_iter().any(is_open)
    }

    /// Opens a connection. This resolves the host name each time, because the node may have moved.
    async fn dial(&self, deadline: Instant) -> Result<Http1Connection, TransportError> {
        let stream = self.stream(deadline).await.map_err(TransportError::NotSent)?;
        self.handshake(stream, CloseMode::Close).await
    }

    /// Whether the host has several addresses. Resolves its name if the client has not connected yet.
    pub(super) async fn has_several_addresses(&self, deadline: Instant) -> bool {
        if !self.is_resolved()
            && let Ok(addresses) = self.connector.find(&self.host, self.port, deadline).await
        {
            return addresses.len() > 1;
        }
        self.addresses() > 1
    }

    /// Connects to the first address of the host that responds.
    async fn stream(&self, deadline: Instant) -> Result<Stream, String> {
        let end = deadline.min(Instant::now() + DIAL_TIMEOUT);
        match self.connector.find(&self.host, self.port, end).await {
            Ok(addresses) => self.stream_to(&self.in_order(addresses), end).await,
            Err(error) => Err(format!("cannot connect: {error}")),
        }
    }

    async fn stream_to(&self, addresses: &[SocketAddr], end: Instant) -> Result<Stream, String> {
        let within = end.saturating_duration_since(Instant::now()) / 2;
        let connecting =
            self.connector.connect_to(addresses, within.min(ALL_ADDRESSES_TRIED_AFTER), &self.host, None);
        match timeout_at(end, connecting).await {
            Ok(connected) => connected.map_err(|error| format!("cannot connect: {error}")),
            Err(_) => Err("cannot connect: timed out".to_owned()),
        }
    }

    /// Opens a connection to one address of the host.
    pub(super) async fn dial_to(
        &self,
        peer: SocketAddr,
        end: Instant,
    ) -> Result<Http1Connection, TransportError> {
        let stream = self.stream_to(&[peer], end).await.map_err(TransportError::NotSent)?;
        self.handshake(stream, CloseMode::Close).await
    }

    async fn handshake(
        &self,
        stream: Stream,
        close_mode: CloseMode,
    ) -> Result<Http1Connection, TransportError> {
        if close_mode == CloseMode::Reset {
            let _ = stream.socket().set_zero_linger();
        }
        let peer = stream.socket().peer_addr().ok();
        // Writes are not vectored. `server/http/timeouts.rs` in raft-node gives the reason.
        let (http, connection) = http1::Builder::new()
            .writev(false)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(|error| TransportError::NotSent(describe(&error)))?;
        let refusal = Arc::clone(&self.connections.refusal);
        let advice = self.connector.advice;
        tokio::spawn(async move {
            let ended = match close_mode {
                CloseMode::Close => connection.await,
                CloseMode::Reset => connection.without_shutdown().await.map(drop),
            };
            if let Err(error) = ended {
                tracing::trace!(target: LOG_TARGET, %error, "a connection of the client ended");
                *refusal.lock() = describe_rejection_with(&error, advice);
            }
        });
        Ok(Http1Connection { http, peer })
    }
}

pub(super) async fn read(
    response: Response<Incoming>,
    endpoint: &str,
) -> Result<ApiResponse, TransportError> {
    let status = response.status().as_u16();
    let text = |value: &HeaderValue| media_type(value.to_str().unwrap_or_default());
    let content_type = response.headers().get(CONTENT_TYPE).map(text).unwrap_or_default();
    let revision = response.headers().get(RAFT_REVISION).and_then(|value| value.to_str().ok()?.parse().ok());
    match Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await {
        Ok(body) => Ok(ApiResponse {
            endpoint: endpoint.to_owned(),
            status,
            content_type,
            revision,
            body: body.to_bytes(),
        }),
        Err(error) => Err(TransportError::MaybeSent(format!("the response broke off: {error}"))),
    }
}

/// Copies the name of a media type, unless it is a common one.
pub(super) fn media_type(name: &str) -> Cow<'static, str> {
    let known = [JSON, BYTES].into_iter().find(|known| *known == name);
    known.map_or_else(|| Cow::Owned(name.to_owned()), Cow::Borrowed)
}

/// Includes the cause, because hyper's own message says little without it.
fn describe(error: &hyper::Error) -> String {
    match std::error::Error::source(error) {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    }
}

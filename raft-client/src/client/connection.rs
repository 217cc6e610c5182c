//! An endpoint, and how to connect to it.

use std::borrow::Cow;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use raft_common::api::http::ApiResponse;
use raft_common::api::protocol::RAFT_REVISION;
use raft_common::api::protocol::percent::{self, Plus};
use raft_common::network::address::split as split_address;
use raft_common::network::tls::{Connector, Stream, describe_rejection_with};
use raft_fork::sync::Mutex;
use tokio::runtime::{self, Handle};
use tokio::time::{Instant, timeout_at};

use super::api_request::ApiRequest;
use super::error::ClientError;
use super::handshake_backoff::HandshakeBackoff;
use super::liveness::Liveness;
use super::multiplexed::MultiplexedConnection;
use super::plaintext_check::CheckedAddresses;
use super::pool::{Pool, Pools};
use super::watch_connections::WatchConnections;
use crate::client::Token;

const LOG_TARGET: &str = "raft_node::client::connection";

/// The largest response that the client accepts: several pages of the store.
pub(super) const MAX_RESPONSE_BYTES: usize = 256 << 20;
/// If a host has several addresses, the client begins to connect to all of them within this time.
const ALL_ADDRESSES_TRIED_AFTER: Duration = Duration::from_millis(500);
/// The time limit for connecting, so that the client can try other endpoints.
pub(super) const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
const HANDSHAKE_TIMED_OUT: &str = "cannot connect: timed out in the TLS handshake";
/// If a request's body has at most this size, a node reads all of it before it responds, even with an error.
/// The connection can then be used again.
const MAX_AWAITED_BODY_BYTES: usize = 64 << 10;

pub(super) const JSON: &str = "application/json";
pub(super) const BYTES: &str = "application/octet-stream";

/// The body of a response that is read in parts.
pub(super) type StreamedBody = BoxBody<Bytes, io::Error>;

/// A connection for one call at a time.
#[derive(Debug)]
pub(super) struct Http1Connection {
    pub(super) http: SendRequest<Full<Bytes>>,
    pub(super) peer: Option<SocketAddr>,
    /// The runtime that drives it.
    pub(super) runtime: runtime::Id,
}

/// How the client ends a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CloseMode {
    Close,
    /// A TCP reset, after which the node stops its response at once. After an ordinary close, it would keep a
    /// watch open for seconds, because a client may close its sending side and still listen.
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

/// The address of a node, and the connections to it.
#[derive(Debug)]
pub(super) struct Endpoint {
    /// `HOST:PORT`.
    pub(super) address: String,
    host: String,
    port: u16,
    pub(super) host_header: HeaderValue,
    /// The access tokens. Requests carry the first one. If the node refuses it, [`Endpoint::exchange`] tries
    /// the next.
    pub(super) tokens: Vec<Token>,
    connector: Connector,
    /// Whether the client has a CA certificate. With `http://`, this endpoint does not use it.
    pub(super) client_has_ca: bool,
    backoff: HandshakeBackoff,
    pub(super) checked: CheckedAddresses,
    pub(super) pools: Pools,
    pub(super) watches: WatchConnections,
    /// Why the node did not accept the client's certificate. The node's TLS alert may arrive before or after
    /// the first request.
    refusal: Arc<Mutex<Option<String>>>,
    pub(super) liveness: Liveness,
}

/// Why a request got no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub enum TransportError {
    /// The endpoint has not received the request.
    NotSent(String),
    /// The endpoint may have received the request.
    MaybeSent(String),
    /// The server is not a node, and has not understood the request.
    NotANode(String),
    /// The node accepts no request over such a connection, so the request was not sent.
    Refused(ClientError),
}

impl TransportError {
    /// The error for a response that cannot be parsed.
    pub(super) fn not_http(error: &hyper::Error) -> TransportError {
        TransportError::NotANode(format!("it does not speak HTTP: {}", describe(error)))
    }
}

/// The parts of an endpoint's text.
struct EndpointParts<'a> {
    /// `http` or `https`, if it is given.
    scheme: Option<&'a str>,
    /// The userinfo before `@`. It must not be shown.
    secret: Option<&'a str>,
    address: &'a str,
    /// Whether it begins with `raft://`, as the URLs in a framework's settings do.
    is_raft_url: bool,
}

impl EndpointParts<'_> {
    fn of(text: &str) -> EndpointParts<'_> {
        let text = text.trim();
        let is_raft_url = text.starts_with("raft://");
        let text = text.strip_prefix("raft://").unwrap_or(text);
        let (scheme, rest) = match text.split_once("://") {
            Some((scheme @ ("http" | "https"), rest)) => (Some(scheme), rest),
            _ => (None, text),
        };
        let (secret, address) = match rest.rsplit_once('@') {
            Some((secret, address)) => (Some(secret), address),
            None => (None, rest),
        };
        EndpointParts { scheme, secret, address: address.trim_end_matches('/'), is_raft_url }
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
    /// never without it. A token may stand before the host: `https://TOKEN@HOST:PORT`. After `raft://`, as in
    /// the adapters' URLs, it must be the password, because frameworks print a URL's user name.
    pub(super) fn parse(text: &str, connector: &Connector) -> Result<Endpoint, ClientError> {
        let invalid = |error: String| ClientError::InvalidInput(format!("bad endpoint: {error}"));
        let EndpointParts { scheme, secret, address, is_raft_url } = EndpointParts::of(text);
        if is_raft_url && secret.is_some_and(|secret| !secret.is_empty() && !secret.contains(':')) {
            return Err(invalid(format!(
                "the raft:// URL of {address} has a token as its user name, which other tools print: set \
                 RAFT_TOKEN instead, or put a colon before the token, as in raft://:TOKEN@HOST:PORT"
            )));
        }
        let client_has_ca = connector.has_tls();
        let connector = if scheme == Some("http") { Connector::default() } else { connector.clone() };
        if scheme == Some("https") && !client_has_ca {
            return Err(invalid(format!(
                "https://{address} needs the certificate of the cluster's authority: name its file in \
                 RAFT_TLS_CA"
            )));
        }
        let endpoint = Endpoint::new(address, connector).map_err(invalid)?;
        let token = secret.map(|secret| token_in_url(secret, address)).transpose().map_err(invalid)?;
        Ok(Endpoint { tokens: token.into_iter().collect(), client_has_ca, ..endpoint })
    }

    /// Creates an endpoint without tokens or connections.
    fn new(address: &str, connector: Connector) -> Result<Endpoint, String> {
        let (host, port) = split_address(address).map_err(|error| error.to_string())?;
        Ok(Endpoint {
            address: address.to_owned(),
            host: host.to_owned(),
            port,
            host_header: HeaderValue::from_str(address).map_err(|error| error.to_string())?,
            tokens: Vec::new(),
            client_has_ca: connector.has_tls(),
            connector,
            backoff: HandshakeBackoff::default(),
            checked: CheckedAddresses::default(),
            pools: Pools::default(),
            watches: WatchConnections::default(),
            refusal: Arc::default(),
            liveness: Liveness::default(),
        })
    }

    pub(super) fn has_tls(&self) -> bool {
        self.connector.has_tls()
    }

    /// The same endpoint, without the connections.
    pub(super) fn unconnected(&self) -> Endpoint {
        let endpoint = Endpoint::new(&self.address, self.connector.clone()).expect("it was parsed before");
        let checked = self.checked.clone();
        Endpoint { tokens: self.tokens.clone(), client_has_ca: self.client_has_ca, checked, ..endpoint }
    }

    /// Sends a request and reads the whole response before `deadline`.
    pub(super) async fn exchange(
        &self,
        request: &ApiRequest<'_>,
        deadline: Instant,
    ) -> Result<ApiResponse, TransportError> {
        let sender = self.connect(&self.pools.current(), deadline).await?;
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
            let response = read(response, &self.address, deadline).await?;
            // A node may reject a request before it has read all of a large body, except for a failed
            // condition (412). Do not reuse such a connection: hyper would queue the next request behind the
            // rest of the body, and the node waits only a few seconds for that rest.
            if response.status < 300 || response.status == 412 || request.body.len() <= MAX_AWAITED_BODY_BYTES
            {
                self.pools.put(sender);
            }
            token = tokens.next();
            if response.status != 401 || token.is_none() {
                return Ok(response);
            }
            sender = self.connect(&self.pools.current(), deadline).await?;
        }
    }

    /// Sends a request and returns the response once its headers have arrived. The connection is not used
    /// again, so it is a new one: taking a pooled one would make the next call reconnect.
    pub(super) async fn open(
        &self,
        request: Request<Bytes>,
        deadline: Instant,
    ) -> Result<Response<StreamedBody>, TransportError> {
        let stream = self.stream(deadline).await?;
        let mut sender = self.handshake(stream, CloseMode::Reset).await?;
        let response = self.send(&mut sender, request, self.tokens.first(), deadline).await?;
        if response.status() == 503 {
            self.avoid(sender.peer);
        }
        Ok(response.map(|body| body.map_err(io::Error::other).boxed()))
    }

    /// Returns a pooled connection, or opens one.
    pub(super) async fn connect(
        &self,
        pool: &Pool,
        deadline: Instant,
    ) -> Result<Http1Connection, TransportError> {
        match pool.take_idle(None).await {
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
        let mut request = request.map(Full::new);
        request.headers_mut().insert(HOST, self.host_header.clone());
        if let Some(token) = token {
            request.headers_mut().insert(AUTHORIZATION, token.header().clone());
        }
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
        match rejection.or_else(|| self.refusal.lock().take()) {
            Some(refusal) => Err(TransportError::NotSent(refusal)),
            None if error.is_parse() => Err(TransportError::not_http(&error)),
            None if error.is_canceled() => Err(TransportError::NotSent(describe(&error))),
            None => Err(TransportError::MaybeSent(describe(&error))),
        }
    }

    /// Opens a connection. This resolves the host name each time, because the node may have moved.
    async fn dial(&self, deadline: Instant) -> Result<Http1Connection, TransportError> {
        let stream = self.stream(deadline).await?;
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
    pub(super) async fn stream(&self, deadline: Instant) -> Result<Stream, TransportError> {
        // It is large. Each caller's future would contain it, and a thread of musl has a stack of 128 KiB.
        let connecting = Box::pin(self.unchecked_stream(deadline));
        let stream = connecting.await.map_err(TransportError::NotSent)?;
        self.check_plaintext(stream, deadline).await
    }

    async fn unchecked_stream(&self, deadline: Instant) -> Result<Stream, String> {
        timeout_at(deadline, self.backoff.wait()).await.map_err(|_| HANDSHAKE_TIMED_OUT)?;
        let end = deadline.min(Instant::now() + DIAL_TIMEOUT);
        match self.connector.find(&self.host, self.port, end).await {
            Ok(addresses) => self.stream_to(&self.in_order(addresses), end).await,
            Err(error) => Err(format!("cannot connect: {error}")),
        }
    }

    /// Connects to one of these addresses. No token may be sent before [`Endpoint::check_plaintext`].
    pub(super) async fn stream_to(&self, addresses: &[SocketAddr], end: Instant) -> Result<Stream, String> {
        let within = end.saturating_duration_since(Instant::now()) / 2;
        let began = OnceLock::new();
        let connecting =
            self.connector.connect_to(addresses, within.min(ALL_ADDRESSES_TRIED_AFTER), &self.host, &began);
        let result = timeout_at(end, connecting).await;
        if !matches!(result, Ok(Ok(_))) {
            self.checked.forget(addresses);
        }
        match (result, began.get()) {
            (Ok(connected), _) => {
                self.backoff.reset();
                connected.map_err(|error| format!("cannot connect: {error}"))
            }
            (Err(_), Some(began)) => {
                self.backoff.record_timeout(*began);
                Err(HANDSHAKE_TIMED_OUT.to_owned())
            }
            (Err(_), None) => Err("cannot connect: timed out".to_owned()),
        }
    }

    /// Opens a connection to one address of the host.
    pub(super) async fn dial_to(
        &self,
        peer: SocketAddr,
        end: Instant,
    ) -> Result<Http1Connection, TransportError> {
        let stream = self.stream_to(&[peer], end).await.map_err(TransportError::NotSent)?;
        let stream = self.check_plaintext(stream, end).await?;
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
        let refusal = Arc::clone(&self.refusal);
        let advice = self.connector.advice;
        // Without the box, an unoptimised build overflows a thread stack of musl's default size.
        tokio::spawn(Box::pin(async move {
            let ended = match close_mode {
                CloseMode::Close => connection.await,
                CloseMode::Reset => connection.without_shutdown().await.map(drop),
            };
            if let Err(error) = ended {
                tracing::trace!(target: LOG_TARGET, %error, "a connection of the client ended");
                *refusal.lock() = describe_rejection_with(&error, advice);
            }
        }));
        Ok(Http1Connection { http, peer, runtime: Handle::current().id() })
    }
}

/// Reads the whole response before `deadline`.
pub(super) async fn read(
    response: Response<impl Body<Data = Bytes, Error: std::error::Error + Send + Sync + 'static>>,
    endpoint: &str,
    deadline: Instant,
) -> Result<ApiResponse, TransportError> {
    let status = response.status().as_u16();
    let text = |value: &HeaderValue| media_type(value.to_str().unwrap_or_default());
    let content_type = response.headers().get(CONTENT_TYPE).map(text).unwrap_or_default();
    let revision = response.headers().get(RAFT_REVISION).and_then(|value| value.to_str().ok()?.parse().ok());
    let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect();
    let body = match timeout_at(deadline, body).await {
        Ok(Ok(body)) => body.to_bytes(),
        Ok(Err(error)) => return Err(TransportError::MaybeSent(format!("the response broke off: {error}"))),
        Err(_) => return Err(TransportError::MaybeSent("the response body timed out".to_owned())),
    };
    Ok(ApiResponse { endpoint: endpoint.to_owned(), status, content_type, revision, body })
}

/// Copies the name of a media type, unless it is a common one.
pub(super) fn media_type(name: &str) -> Cow<'static, str> {
    let known = [JSON, BYTES].into_iter().find(|known| *known == name);
    known.map_or_else(|| Cow::Owned(name.to_owned()), Cow::Borrowed)
}

/// Includes the cause, because hyper's own message says little without it.
pub(super) fn describe(error: &hyper::Error) -> String {
    match std::error::Error::source(error) {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    }
}

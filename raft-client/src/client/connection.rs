//! The connections to one endpoint, which are kept between requests.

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

use super::ask::Ask;
use super::error::ClientError;
use super::line::Line;
use super::silence::{Silence, noticing};
use crate::api::protocol::RAFT_REVISION;
use crate::api::protocol::percent::{self, Plus};
use crate::client::Token;
use crate::network::address::split as split_address;
use crate::network::tls::{Connector, Stream, of_refusal};
use crate::system::under_way::UnderWay;

const LOG_TARGET: &str = "raft_node::client::connection";

/// The maximum number of idle connections to keep.
const KEPT: usize = 64;
/// The largest answer that the client accepts: several pages of the store.
pub(super) const MAX_ANSWER: usize = 256 << 20;
/// After this time, all addresses of a host have been tried.
const TRIED: Duration = Duration::from_millis(500);
/// The time limit for connecting, so that the client can try other endpoints.
pub(super) const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// The time limit for opening a [`Line`].
const LINE_TIMEOUT: Duration = Duration::from_millis(500);
/// An address that has not opened one after this time is avoided. Calls then go elsewhere a little later.
const LINE_SILENCE: Duration = Duration::from_millis(200);

/// How long each call has a connection of its own after a node did not open a [`Line`], because it does not
/// know them or hangs.
const WITHOUT_LINE: Duration = Duration::from_secs(10);
/// The same after there was no connection at all.
const UNREACHABLE: Duration = Duration::from_millis(100);

pub(super) const JSON: &str = "application/json";
pub(super) const BYTES: &str = "application/octet-stream";

/// A connection for one call at a time.
#[derive(Debug)]
pub(super) struct Sender {
    http: SendRequest<Full<Bytes>>,
    pub(super) peer: Option<SocketAddr>,
}

/// How the client ends a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Close,
    /// The node stops its answer at once. After a close, it would keep a watch for seconds, because a client
    /// may close its sending side and still listen.
    Reset,
}

/// A connection for a call.
pub(super) enum Way {
    Alone(Sender),
    Shared(Line),
}

impl Way {
    /// The address at the other end.
    pub(super) fn peer(&self) -> Option<SocketAddr> {
        match self {
            Way::Alone(sender) => sender.peer,
            Way::Shared(line) => line.peer,
        }
    }

    /// Sends a request to `endpoint` and reads the whole answer before `deadline`.
    pub(super) async fn exchange(
        self,
        endpoint: &Endpoint,
        ask: &Ask<'_>,
        deadline: Instant,
    ) -> Result<Answer, Lost> {
        match self {
            Way::Alone(sender) => Box::pin(endpoint.exchange_alone(sender, ask, deadline)).await,
            Way::Shared(line) => match timeout_at(deadline, line.exchange(ask.to_call(deadline))).await {
                Ok(answer) => answer,
                Err(_) => {
                    endpoint.avoid(line.peer);
                    Err(Lost::OnTheWay("no answer in time".to_owned()))
                }
            },
        }
    }
}

/// The connection that calls share.
#[derive(Clone, Debug, Default)]
enum SharedLine {
    #[default]
    Closed,
    Open(Line),
    /// The node did not open one. It is asked again from then on.
    Refused(Instant),
}

/// Returns what is known about a shared connection. `Closed` means that it has to be opened.
fn known(line: &Mutex<SharedLine>) -> SharedLine {
    match &*line.lock() {
        SharedLine::Open(line) if !line.is_open() => SharedLine::Closed,
        SharedLine::Refused(until) if *until <= Instant::now() => SharedLine::Closed,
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
    pub(super) connections: Connections,
}

/// The connections to a node.
#[derive(Debug, Default)]
pub(super) struct Connections {
    pub(super) idle: Mutex<Vec<Sender>>,
    shared: Mutex<SharedLine>,
    /// A node works only on so many calls of one connection. A slow object must not fill the store's.
    shared_for_objects: Mutex<SharedLine>,
    /// Held while the shared connection is being opened.
    opening: tokio::sync::Mutex<()>,
    /// The calls under way.
    calls: AtomicUsize,
    /// Why the node did not accept the client's certificate. It says so when it likes, before or after the
    /// first request.
    refusal: Arc<Mutex<Option<String>>>,
    pub(super) silence: Silence,
}

impl Connections {
    fn lines(&self) -> [&Mutex<SharedLine>; 2] {
        [&self.shared, &self.shared_for_objects]
    }

    fn line_for(&self, ask: &Ask<'_>) -> &Mutex<SharedLine> {
        if ask.is_for_object() { &self.shared_for_objects } else { &self.shared }
    }
}

/// A complete answer.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct Answer {
    /// The endpoint that answered.
    pub(crate) endpoint: String,
    pub status: u16,
    pub content_type: Cow<'static, str>,
    pub revision: Option<u64>,
    pub body: Bytes,
}

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum Lost {
    /// The endpoint has not received the request.
    NotSent(String),
    /// The endpoint may have received the request.
    OnTheWay(String),
    /// What answers there is no node, and has not understood the request.
    Stranger(String),
}

/// The parts of an endpoint's text.
struct Parts<'a> {
    /// `http` or `https`, if it is given.
    scheme: Option<&'a str>,
    /// What stands before `@`. It must not be shown.
    secret: Option<&'a str>,
    address: &'a str,
}

impl Parts<'_> {
    fn of(text: &str) -> Parts<'_> {
        let text = text.trim();
        let (scheme, rest) = match text.split_once("://") {
            Some((scheme @ ("http" | "https"), rest)) => (Some(scheme), rest),
            _ => (None, text),
        };
        let (secret, address) = match rest.rsplit_once('@') {
            Some((secret, address)) => (Some(secret), address),
            None => (None, rest),
        };
        Parts { scheme, secret, address: address.trim_end_matches('/') }
    }
}

/// Returns an endpoint as it may be shown: without its token.
pub(super) fn shown(text: &str) -> String {
    let Parts { scheme, address, .. } = Parts::of(text);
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
        let Parts { scheme, secret, address } = Parts::of(text);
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
            connections: Connections::default(),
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
            connections: Connections::default(),
        }
    }

    /// Sends a request and reads the whole answer before `deadline`.
    pub(super) async fn exchange(&self, ask: &Ask<'_>, deadline: Instant) -> Result<Answer, Lost> {
        let sender = self.connect(deadline).await?;
        self.exchange_alone(sender, ask, deadline).await
    }

    /// As [`Endpoint::exchange`], over this connection.
    pub(super) async fn exchange_alone(
        &self,
        mut sender: Sender,
        ask: &Ask<'_>,
        deadline: Instant,
    ) -> Result<Answer, Lost> {
        let mut tokens = self.tokens.iter();
        let mut token = tokens.next();
        loop {
            let response = self.send(&mut sender, ask.to_request(deadline), token, deadline).await?;
            let answer = match timeout_at(deadline, read(response, &self.address)).await {
                Ok(answer) => answer?,
                Err(_) => return Err(Lost::OnTheWay("only a part of the answer came in time".to_owned())),
            };
            self.keep(sender);
            token = tokens.next();
            if answer.status != 401 || token.is_none() {
                return Ok(answer);
            }
            sender = self.connect(deadline).await?;
        }
    }

    /// Sends a request and returns the response once its headers have arrived. The connection is not used
    /// again, so it is a new one: the next call would miss a kept one.
    pub(super) async fn open(
        &self,
        request: Request<Bytes>,
        deadline: Instant,
    ) -> Result<Response<Incoming>, Lost> {
        let stream = self.stream(deadline).await.map_err(Lost::NotSent)?;
        let mut sender = self.speak(stream, Ending::Reset).await?;
        self.send(&mut sender, request, self.tokens.first(), deadline).await
    }

    /// Counts a call.
    pub(super) fn begin(&self) -> UnderWay<'_> {
        UnderWay::begin(&self.connections.calls)
    }

    /// Returns a connection for a call. If others are under way, a short call shares theirs.
    pub(super) async fn way(&self, ask: &Ask<'_>, is_short: bool, deadline: Instant) -> Result<Way, Lost> {
        if is_short
            && self.connections.calls.load(Ordering::Relaxed) > 1
            && let Some(line) = self.shared(self.connections.line_for(ask), deadline).await
        {
            return Ok(Way::Shared(line));
        }
        self.connect(deadline).await.map(Way::Alone)
    }

    /// Returns the shared connection, and opens it if necessary. Returns `None` if the node has none.
    async fn shared(&self, line: &Mutex<SharedLine>, deadline: Instant) -> Option<Line> {
        if let SharedLine::Closed = known(line) {
            // All calls that need it wait for the first one to open it.
            let _opening = timeout_at(deadline, self.connections.opening.lock()).await.ok()?;
            if let SharedLine::Closed = known(line) {
                let opened = Box::pin(self.open_line(deadline)).await;
                *line.lock() = opened;
            }
        }
        match known(line) {
            SharedLine::Open(line) => Some(line),
            SharedLine::Refused(_) | SharedLine::Closed => None,
        }
    }

    async fn open_line(&self, deadline: Instant) -> SharedLine {
        let now = Instant::now();
        let opening = async {
            let stream = self.stream(deadline).await.map_err(io::Error::other)?;
            let peer = stream.socket().peer_addr().ok();
            let opening = Line::open(stream, &self.address, self.tokens.first());
            noticing(pin!(opening), pin!(sleep(LINE_SILENCE)), || self.avoid(peer)).await
        };
        match timeout_at(deadline.min(now + LINE_TIMEOUT), opening).await {
            Ok(Ok(Some(line))) => SharedLine::Open(line),
            // The call finds out itself why there is no connection.
            Ok(Err(_)) => SharedLine::Refused(Instant::now() + UNREACHABLE),
            // The call has little time, so this says nothing about the node.
            Err(_) if deadline < now + LINE_TIMEOUT => SharedLine::Closed,
            Ok(Ok(None)) | Err(_) => SharedLine::Refused(Instant::now() + WITHOUT_LINE),
        }
    }

    /// If a shared connection leads to this address, uses another one for the next calls. Those under way
    /// keep it.
    pub(super) fn leave_peer(&self, peer: SocketAddr) {
        for line in self.connections.lines() {
            let mut shared = line.lock();
            if matches!(&*shared, SharedLine::Open(open) if open.peer == Some(peer)) {
                *shared = SharedLine::Closed;
            }
        }
    }

    /// Adds the headers that all requests to this node have.
    fn complete(&self, mut request: Request<Bytes>, token: Option<&Token>) -> Request<Bytes> {
        let headers = request.headers_mut();
        headers.insert(HOST, self.host_header.clone());
        if let Some(token) = token {
            headers.insert(AUTHORIZATION, token.header().clone());
        }
        request
    }

    /// Returns a kept connection, or opens one.
    async fn connect(&self, deadline: Instant) -> Result<Sender, Lost> {
        match self.kept(None).await {
            Some(sender) => Ok(sender),
            None => Box::pin(self.dial(deadline)).await,
        }
    }

    async fn send(
        &self,
        sender: &mut Sender,
        request: Request<Bytes>,
        token: Option<&Token>,
        deadline: Instant,
    ) -> Result<Response<Incoming>, Lost> {
        let request = self.complete(request, token).map(Full::new);
        let error = match timeout_at(deadline, sender.http.send_request(request)).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => error,
            Err(_) => {
                self.avoid(sender.peer);
                return Err(Lost::OnTheWay("no answer in time".to_owned()));
            }
        };
        // The node reads no request before it has accepted the certificate.
        match of_refusal(&error).or_else(|| self.connections.refusal.lock().take()) {
            Some(refusal) => Err(Lost::NotSent(refusal)),
            None if error.is_parse() => {
                Err(Lost::Stranger(format!("it does not speak HTTP: {}", describe(&error))))
            }
            None if error.is_canceled() => Err(Lost::NotSent(describe(&error))),
            None => Err(Lost::OnTheWay(describe(&error))),
        }
    }

    /// Returns a kept connection, to this address if it is given, that is still open as far as this side can
    /// tell.
    pub(super) async fn kept(&self, peer: Option<SocketAddr>) -> Option<Sender> {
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

    fn keep(&self, sender: Sender) {
        let mut idle = self.connections.idle.lock();
        if !sender.http.is_closed() && idle.len() < KEPT {
            idle.push(sender);
        }
    }

    /// Whether there is a kept connection.
    pub(super) fn is_connected(&self) -> bool {
        let is_open = |line| matches!(known(line), SharedLine::Open(_));
        !self.connections.idle.lock().is_empty() || self.connections.lines().into_iter().any(is_open)
    }

    /// Opens a connection. This resolves the host name each time, because the node may have moved.
    async fn dial(&self, deadline: Instant) -> Result<Sender, Lost> {
        let stream = self.stream(deadline).await.map_err(Lost::NotSent)?;
        self.speak(stream, Ending::Close).await
    }

    /// Connects to the first address of the host that answers.
    async fn stream(&self, deadline: Instant) -> Result<Stream, String> {
        let end = deadline.min(Instant::now() + DIAL_TIMEOUT);
        match self.connector.find(&self.host, self.port, end).await {
            Ok(addresses) => self.stream_to(&self.in_order(addresses), end).await,
            Err(error) => Err(format!("cannot connect: {error}")),
        }
    }

    async fn stream_to(&self, addresses: &[SocketAddr], end: Instant) -> Result<Stream, String> {
        let within = end.saturating_duration_since(Instant::now()) / 2;
        let connecting = self.connector.connect_to(addresses, within.min(TRIED), &self.host, None);
        match timeout_at(end, connecting).await {
            Ok(connected) => connected.map_err(|error| format!("cannot connect: {error}")),
            Err(_) => Err("cannot connect: no answer in time".to_owned()),
        }
    }

    /// Opens a connection to one address of the host.
    pub(super) async fn dial_to(&self, peer: SocketAddr, end: Instant) -> Result<Sender, Lost> {
        let stream = self.stream_to(&[peer], end).await.map_err(Lost::NotSent)?;
        self.speak(stream, Ending::Close).await
    }

    async fn speak(&self, stream: Stream, ending: Ending) -> Result<Sender, Lost> {
        if ending == Ending::Reset {
            let _ = stream.socket().set_zero_linger();
        }
        let peer = stream.socket().peer_addr().ok();
        // Writes are not vectored. http/deadlines.rs gives the reason.
        let (http, connection) = http1::Builder::new()
            .writev(false)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(|error| Lost::NotSent(describe(&error)))?;
        let refusal = Arc::clone(&self.connections.refusal);
        tokio::spawn(async move {
            let ended = match ending {
                Ending::Close => connection.await,
                Ending::Reset => connection.without_shutdown().await.map(drop),
            };
            if let Err(error) = ended {
                tracing::trace!(target: LOG_TARGET, %error, "a connection of the client ended");
                *refusal.lock() = of_refusal(&error);
            }
        });
        Ok(Sender { http, peer })
    }
}

pub(super) async fn read(response: Response<Incoming>, endpoint: &str) -> Result<Answer, Lost> {
    let status = response.status().as_u16();
    let text = |value: &HeaderValue| media_type(value.to_str().unwrap_or_default());
    let content_type = response.headers().get(CONTENT_TYPE).map(text).unwrap_or_default();
    let revision = response.headers().get(RAFT_REVISION).and_then(|value| value.to_str().ok()?.parse().ok());
    match Limited::new(response.into_body(), MAX_ANSWER).collect().await {
        Ok(body) => Ok(Answer {
            endpoint: endpoint.to_owned(),
            status,
            content_type,
            revision,
            body: body.to_bytes(),
        }),
        Err(error) => Err(Lost::OnTheWay(format!("the answer broke off: {error}"))),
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

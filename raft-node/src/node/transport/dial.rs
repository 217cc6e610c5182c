//! The sending side of a connection: connects to a peer, introduces this node and sends messages. When the
//! connection ends, it connects again.

use std::collections::BTreeSet;
use std::error::Error as _;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::header::{AUTHORIZATION, CONNECTION, HOST, UPGRADE};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use raft_client::FailureReason;
use raft_common::api::protocol::problem_reason;
use raft_common::network::dns::ResolveError;
use raft_common::network::tls::{Connector, Stream, describe_rejection};
use raft_common::system::setting_names::SettingNames;
use raft_core::consensus::{DiskReport, PeerProcess, PeerRoute};
use raft_core::replica::Observation;
use raft_core::types::{ClusterId, Incarnation, Level, NodeId};
use raft_platform::net::{set_keepalive, set_user_timeout};
use socket2::SockRef;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::link_state::{ConnectFailureKind, LinkStates, RemotePeer};
use super::outage_log::OutageLog;
use super::send::{Disconnect, send_all};
use super::{PATH, frame, header};
use crate::machine::SupportedObjects;
use crate::node::access::NodeTokens;
use crate::node::inbox::Input;
use crate::settings::config::{is_loopback, split_address};

/// The timeout for resolving the address, connecting and the handshake together: three round trips
/// with TLS. The first two steps have shorter timeouts of their own.
const DIAL_TIMEOUT: Duration = Duration::from_secs(4);

/// The connection is closed if the peer's kernel does not acknowledge data for this long. Otherwise, after a
/// network partition, it could wait for the next retransmission although the network works again.
const TCP_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum backoff for a peer on this host. It is shorter than an election timeout, so that this node
/// reaches a peer that has lost its disk before the peer bootstraps another cluster.
const MAX_LOOPBACK_BACKOFF: Duration = Duration::from_millis(80);

/// The identity that this node presents in the handshake.
#[derive(Clone, Debug)]
pub(super) struct LocalIdentity {
    pub(super) id: NodeId,
    /// The node's incarnation. When it changes, the node connects again.
    pub(super) incarnation: watch::Receiver<Incarnation>,
    /// A number that distinguishes this process from others with the same node id.
    pub(super) process: u64,
    /// The address at which others reach the node.
    pub(super) address: String,
    /// The tokens with which the node authenticates as a member without a certificate.
    pub(super) node_tokens: Option<Arc<NodeTokens>>,
    /// How errors name settings.
    pub(super) setting_names: &'static SettingNames,
}

/// Why a connection could not be opened.
#[derive(Debug)]
pub(crate) struct DialError {
    reason: String,
    obstacle: ConnectFailureKind,
    /// Whether the peer rejected this node's credentials.
    is_forbidden: bool,
}

impl DialError {
    fn new(obstacle: ConnectFailureKind, reason: impl Into<String>) -> DialError {
        DialError { reason: reason.into(), obstacle, is_forbidden: false }
    }
}

impl From<String> for DialError {
    fn from(reason: String) -> DialError {
        DialError::new(ConnectFailureKind::Refusal, reason)
    }
}

impl From<Disconnect> for DialError {
    fn from(ended: Disconnect) -> DialError {
        let obstacle = match ended {
            Disconnect::Silent(_) => ConnectFailureKind::Silent,
            _ => ConnectFailureKind::Network,
        };
        DialError::new(obstacle, ended.to_string())
    }
}

impl From<&io::Error> for DialError {
    fn from(error: &io::Error) -> DialError {
        // rustls uses this kind for all that it does not accept.
        let obstacle = match error.kind() {
            _ if ResolveError::is_in(error) => ConnectFailureKind::Name,
            ErrorKind::InvalidData => ConnectFailureKind::Tls,
            _ => ConnectFailureKind::Network,
        };
        DialError::new(obstacle, describe(error))
    }
}

impl From<hyper::Error> for DialError {
    fn from(error: hyper::Error) -> DialError {
        // The peer checks this node's certificate after the handshake has ended on this side.
        if let Some(refusal) = describe_rejection(&error) {
            return DialError::new(ConnectFailureKind::Tls, refusal);
        }
        match error.source().and_then(|cause| cause.downcast_ref::<io::Error>()) {
            Some(cause) => cause.into(),
            None => DialError::new(ConnectFailureKind::Network, error.to_string()),
        }
    }
}

/// A connection after its handshake.
pub(crate) struct Connection {
    stream: Stream,
    pub(crate) end: RemotePeer,
    report: Option<DiskReport>,
    recovered_from: Option<ClusterId>,
}

/// Keeps the connection to one peer open.
pub(super) struct PeerDialer {
    pub(super) caller: LocalIdentity,
    pub(super) connector: Connector,
    pub(super) peer: NodeId,
    /// The dialer ends when the sender of this channel is dropped.
    pub(super) route: watch::Receiver<PeerRoute>,
    pub(super) states: LinkStates,
    pub(super) inbox: mpsc::Sender<Input>,
    /// The position of the token to use, in the token file.
    pub(super) token: usize,
    pub(super) outage: OutageLog,
}

impl PeerDialer {
    pub(super) async fn run(mut self, mut queue: mpsc::Receiver<Vec<Bytes>>) {
        let mut pause = PeerRoute::INITIAL_BACKOFF;
        let mut turn = 0;
        let mut failed = BTreeSet::new();
        while !self.inbox.is_closed() && self.route.has_changed().is_ok() {
            // A member that has just restarted, or whose original is restarting, would accept the copy.
            if self.states.was_refused_as_duplicate() {
                sleep(PeerRoute::MAX_BACKOFF).await;
                continue;
            }
            let address = {
                let addresses = &self.route.borrow().addresses;
                addresses.get(turn % addresses.len().max(1)).cloned().unwrap_or_default()
            };
            self.caller.incarnation.mark_unchanged();
            let error = match self.dial(&address).await {
                Ok(connection) => {
                    pause = PeerRoute::INITIAL_BACKOFF;
                    if self.outage.ends() {
                        tracing::info!(peer = %self.peer, address, "connected to a peer again");
                    }
                    let ended = self.serve(connection, &mut queue).await;
                    self.outage.begins();
                    ended.into()
                }
                Err(error) if error.is_forbidden && self.has_next_token() => continue,
                Err(error) => {
                    turn += 1;
                    if failed.insert(address.clone()) {
                        let peer = self.peer.clone();
                        self.report(Observation::DialFailed { peer, address: address.clone() }).await;
                    }
                    error
                }
            };
            self.record_failure(&address, error);
            sleep(pause).await;
            let is_here = split_address(&address).is_ok_and(|(host, _)| is_loopback(host));
            pause = (pause * 2).min(if is_here { MAX_LOOPBACK_BACKOFF } else { PeerRoute::MAX_BACKOFF });
        }
    }

    async fn report(&self, observation: Observation) {
        // Ignore the error: this node is stopping.
        let _ = self.inbox.send(Input::Observed(observation)).await;
    }

    fn record_failure(&mut self, address: &str, DialError { reason, obstacle, .. }: DialError) {
        if self.states.failed(&self.peer, reason.clone(), obstacle) {
            tracing::debug!(peer = %self.peer, address, reason, "no stream to a peer");
        }
        let is_refused = obstacle == ConnectFailureKind::Refusal;
        if is_refused {
            self.outage.refused();
        }
        if self.outage.should_log() {
            let event =
                if is_refused { "a peer refuses the connection" } else { "lost the connection to a peer" };
            tracing::warn!(peer = %self.peer, address, reason, "{event}");
        }
    }

    /// Advances to the next token of the file. Returns false, and wraps around, once all were tried.
    fn has_next_token(&mut self) -> bool {
        let count = self.caller.node_tokens.as_ref().map_or(1, |node_tokens| node_tokens.tokens().count());
        self.token = (self.token + 1) % count;
        self.token != 0
    }

    async fn dial(&self, given: &str) -> Result<Connection, DialError> {
        let dialled = timeout(DIAL_TIMEOUT, dial(self.request(given)?, &self.connector, (&self.peer, given)));
        let mut connection = dialled.await.unwrap_or_else(|_| {
            Err(DialError::new(ConnectFailureKind::Silent, format!("no handshake within {DIAL_TIMEOUT:?}")))
        })?;
        connection.end.token = self.token;
        let level = connection.end.level;
        let cluster = self.states.level();
        if level < cluster {
            let setting = self.caller.setting_names.max_cluster_version;
            return Err(DialError::from(format!(
                "it runs a release that supports cluster versions up to {level}, and the cluster is at \
                 {cluster}: install the release of the other members on it, and omit {setting}"
            )));
        }
        connection.end.objects.check(self.states.objects())?;
        Ok(connection)
    }

    /// Creates the request that opens a connection.
    pub(super) fn request(&self, address: &str) -> Result<Request<Empty<Bytes>>, String> {
        let incarnation = *self.caller.incarnation.borrow();
        let node_tokens = self.caller.node_tokens.as_deref().map(|node_tokens| (node_tokens, self.token));
        let request = request(address, (&self.caller.id, incarnation), &self.peer, node_tokens)
            .header(header::PROCESS, header::process_text(self.caller.process))
            .header(header::ADDRESS, &self.caller.address);
        let mut request = request.body(Empty::new()).map_err(|error| error.to_string())?;
        request.headers_mut().insert(header::LEVEL, self.states.supported_level().0.into());
        header::introduce(&SupportedObjects::of(self.states.objects()), request.headers_mut());
        Ok(request)
    }

    /// Sends messages to this process, or to the owner of the name once that responds. Returns why the last
    /// connection ended.
    async fn serve(&self, mut connection: Connection, queue: &mut mpsc::Receiver<Vec<Bytes>>) -> Disconnect {
        let mut incarnation = self.caller.incarnation.clone();
        loop {
            let process = connection.end.process.clone();
            let ended = tokio::select! {
                biased;
                Ok(()) = incarnation.changed() => Err(Disconnect::Other("this node has a new incarnation")),
                ended = self.send(connection, queue) => Err(ended),
                owner = Box::pin(self.find_owner(process)) => Ok(owner),
            };
            let process_died = ended.as_ref().is_err_and(Disconnect::is_by_peer);
            let _ = self.inbox.send(Input::Disconnected { peer: self.peer.clone(), process_died }).await;
            match ended {
                Ok(owner) => connection = owner,
                Err(ended) => {
                    tracing::debug!(peer = %self.peer, error = ended.to_string(), "a stream to a peer ended");
                    return ended;
                }
            }
        }
    }

    /// Announces a new connection to the node, and sends messages until it ends.
    async fn send(&self, connection: Connection, queue: &mut mpsc::Receiver<Vec<Bytes>>) -> Disconnect {
        let Connection { stream, end, report, recovered_from } = connection;
        // Drop the messages that waited without a connection, because they are out of date.
        while queue.try_recv().is_ok() {}
        let level = end.level;
        let objects = end.objects.all().cloned().collect();
        let peer = self.peer.clone();
        let address = end.process.address.clone();
        self.states.opened(&self.peer, end);
        if let Some(report) = report {
            if let Some(from) = recovered_from {
                self.report(Observation::Recovered { peer: peer.clone(), disk: report.incarnation, from })
                    .await;
            }
            self.report(Observation::Handshake { peer, address, report: Box::new(report) }).await;
        }
        if self.inbox.send(Input::Connected { peer: self.peer.clone(), level, objects }).await.is_err() {
            return Disconnect::Other("this node is stopping");
        }
        let on_round_trip = |time| {
            let observation = Observation::RoundTrip { peer: self.peer.clone(), time };
            // An overloaded node does without this measurement, so that its messages need not wait.
            let _ = self.inbox.try_send(Input::Observed(observation));
        };
        send_all(stream, queue, level >= Level::PINGS, on_round_trip).await
    }

    /// Returns a connection to a process that has a better claim to the peer's name than the connected one.
    async fn find_owner(&self, mut connected: PeerProcess) -> Connection {
        loop {
            let route = self.route.borrow().clone();
            for address in route.alternatives_to(&connected) {
                let Ok(found) = self.dial(&address).await else { continue };
                if route.prefers(&found.end.process, &connected) {
                    if found.end.process.number.is_none_or(|number| Some(number) != connected.number) {
                        return found;
                    }
                    // The connection already leads to that process, through a proxy or an alias.
                    connected = found.end.process;
                }
            }
            sleep(PeerRoute::OWNER_PROBE_INTERVAL).await;
        }
    }
}

/// Creates the headers of a request that opens a connection from a node to a peer. With the tokens comes the
/// position of the token to use.
pub(crate) fn request(
    address: &str,
    (from, incarnation): (&NodeId, Incarnation),
    to: &NodeId,
    node_tokens: Option<(&NodeTokens, usize)>,
) -> hyper::http::request::Builder {
    let mut request = Request::get(PATH);
    if let Some((node_tokens, token)) = node_tokens {
        request = request.header(AUTHORIZATION, node_tokens.prove(token, from, to));
    }
    request
        .header(HOST, address)
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "raft")
        .header(header::VERSION, frame::VERSION)
        .header(header::FROM, from.as_str())
        .header(header::TO, to.as_str())
        .header(header::INCARNATION, incarnation.to_string())
        .header(header::LEVEL, Level::LATEST.0)
}

/// Connects to a peer, which has this address, and performs the handshake. Resolves the address each time,
/// because it may change.
pub(crate) async fn dial(
    request: Request<Empty<Bytes>>,
    connector: &Connector,
    (peer, given): (&NodeId, &str),
) -> Result<Connection, DialError> {
    let (host, port) = split_address(given).map_err(|error| error.to_string())?;
    let stream = connector.connect(host, port, Some(peer)).await.map_err(|error| DialError::from(&error))?;
    configure(&stream);
    let (mut sender, connection) =
        hyper::client::conn::http1::Builder::new().writev(false).handshake(TokioIo::new(stream)).await?;
    let connection = tokio::spawn(connection.with_upgrades());
    let response = sender.send_request(request).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        let status = response.status();
        let body = Limited::new(response.into_body(), 16 << 10).collect().await;
        connection.abort();
        let body = body.map(http_body_util::Collected::to_bytes).unwrap_or_default();
        return Err(refusal(status, &body));
    }
    let headers = response.headers();
    let level = header::level(headers);
    let report = header::report(headers);
    let incarnation = report.as_ref().map(|report| report.incarnation);
    let process = PeerProcess { address: given.to_owned(), number: header::process(headers), incarnation };
    let objects = header::objects(headers);
    let recovered_from = header::text(headers, header::RECOVERED_FROM);
    let recovered_from = recovered_from.and_then(|text| u128::from_str_radix(text, 16).ok()).map(ClusterId);
    let upgraded = hyper::upgrade::on(response).await?;
    let parts = upgraded.downcast::<TokioIo<Stream>>().map_err(|_| "not a socket".to_owned())?;
    let end = RemotePeer { process, token: 0, level, objects };
    Ok(Connection { stream: parts.io.into_inner(), end, report, recovered_from })
}

fn configure(stream: &Stream) {
    let socket = SockRef::from(stream.socket());
    set_keepalive(&socket, TCP_TIMEOUT, TCP_TIMEOUT / 2, 2);
    set_user_timeout(&socket, TCP_TIMEOUT);
}

fn describe(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::ConnectionRefused => "connection refused: nothing listens there".to_owned(),
        _ => error.to_string(),
    }
}

/// Returns the reason in the body of a refusal, or its status if there is none.
fn refusal(status: StatusCode, body: &[u8]) -> DialError {
    let problem: Option<serde_json::Value> = serde_json::from_slice(body).ok();
    let field = |name: &str| problem.as_ref().and_then(|problem| problem.get(name)?.as_str());
    let detail = field("detail").map_or_else(|| format!("HTTP {status}"), ToOwned::to_owned);
    let reason = problem_reason(field("code").unwrap_or_default(), field("reason"), &detail);
    if reason == Some(FailureReason::TlsRequired) {
        return DialError::new(ConnectFailureKind::Tls, "it speaks TLS only, and this node does not use TLS");
    }
    let is_duplicate = reason == Some(FailureReason::Duplicate);
    let obstacle = if is_duplicate { ConnectFailureKind::Duplicate } else { ConnectFailureKind::Refusal };
    let is_forbidden = status == StatusCode::FORBIDDEN;
    DialError { reason: format!("it refused: {detail}"), obstacle, is_forbidden }
}

//! Accepts incoming connections, with or without TLS.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use raft_core::types::NodeId;
use raft_fork::sync::Mutex;
use rustls::pki_types::CertificateDer;
use tokio::net::TcpStream;
use tokio_rustls::{LazyConfigAcceptor, TlsStream};

use super::diagnostics::{describe_certificate_error, tls_error};
use super::files::{ConfigReloader, NodeTlsConfig, RELOAD_INTERVAL};
use super::handshake_queue::HandshakeQueue;
use super::identity::{common_name, covers_host, nodes_in};
use super::settings::TlsMode;
use super::stream::{Stream, Unvectored};

const LOG_TARGET: &str = "raft_node::network::tls::accept";

/// The first byte of each connection with TLS. No HTTP request begins with it.
const HANDSHAKE_RECORD_TYPE: u8 = 22;

/// How long to wait until the same warning is repeated.
const WARNING_INTERVAL: Duration = Duration::from_hours(24);

/// The shortest interval between two warnings about callers' certificates.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_mins(1);

/// Performs the server's side of TLS handshakes, and verifies peers.
#[derive(Debug, Default)]
pub struct Acceptor {
    /// `None` for a server without TLS.
    files: Option<Arc<ConfigReloader<NodeTlsConfig>>>,
    mode: TlsMode,
    /// When a rejected certificate was last logged.
    rejection_logged: Mutex<Option<Instant>>,
    handshakes: HandshakeQueue,
}

/// The result of accepting a connection.
#[derive(Debug)]
pub enum Accepted {
    /// It can be used.
    Stream(Stream, Caller),
    /// TLS is required, but the client sent plaintext.
    NeedsTls(Stream),
}

/// What TLS proves about a caller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller(Option<Arc<Identity>>);

/// What a caller's verified certificate says.
#[derive(Debug, PartialEq, Eq)]
struct Identity {
    /// The nodes that it names.
    nodes: Vec<String>,
    /// The certificate, if it belongs to whichever member has one of its hosts.
    of_host: Option<CertificateDer<'static>>,
    /// `None` unless clients are identified by it.
    common_name: Option<String>,
}

impl Caller {
    fn of(chain: &[CertificateDer<'static>], config: &NodeTlsConfig) -> Caller {
        Caller(chain.first().map(|certificate| {
            let nodes = nodes_in(certificate);
            let is_of_host = config.rules.by_host && nodes.is_empty() && config.is_server_certificate(chain);
            let common_name = config.rules.by_common_name.then(|| common_name(certificate)).flatten();
            Arc::new(Identity { nodes, of_host: is_of_host.then(|| certificate.clone()), common_name })
        }))
    }

    /// Whether the caller has a certificate.
    pub fn has_certificate(&self) -> bool {
        self.0.is_some()
    }

    /// The common name in the caller's certificate, if the node identifies clients by it.
    pub fn common_name(&self) -> Option<&str> {
        self.0.as_ref()?.common_name.as_deref()
    }

    /// Whether the caller's certificate proves a member by its host instead of its id.
    pub fn is_identified_by_host(&self) -> bool {
        self.0.as_ref().is_some_and(|identity| identity.of_host.is_some())
    }

    /// Whether the caller may act as the member at this `HOST:PORT`.
    pub fn is_member_at(&self, address: &str) -> bool {
        let certificate = self.0.as_ref().and_then(|identity| identity.of_host.as_ref());
        let host = crate::network::address::split(address).ok().map(|(host, _)| host);
        certificate.zip(host).is_some_and(|(certificate, host)| covers_host(certificate, host))
    }
}

impl Acceptor {
    pub(super) fn new(files: Option<Arc<ConfigReloader<NodeTlsConfig>>>, mode: TlsMode) -> Acceptor {
        Acceptor { files, mode, ..Acceptor::default() }
    }

    /// Returns when the node's certificate or that of its CA expires, in seconds since 1970. `None` without
    /// TLS.
    pub fn expires(&self) -> Option<u64> {
        Some(self.files.as_ref()?.current().first_expiry.as_ref()?.0.end)
    }

    /// Describes what is wrong with the node's certificate files: they cannot be used, or others refuse the
    /// certificate.
    pub fn problem(&self) -> Option<String> {
        self.files.as_ref()?.problem()
    }

    /// Reports that the node's certificate or that of its CA is about to expire.
    pub fn expires_soon(&self) -> Option<String> {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let current = self.files.as_ref()?.current();
        let (validity, file) = current.first_expiry.as_ref()?;
        Some(format!("the certificate {} {}", file.display(), validity.warning(now.as_secs())?))
    }

    /// Reloads certificates soon after they appear. Warns once a day of one that others refuse or soon will.
    pub async fn watch_certificates(&self) {
        let mut warned = None;
        while let Some(files) = &self.files {
            files.latest().await;
            if warned.is_none_or(|warned: Instant| warned.elapsed() >= WARNING_INTERVAL)
                && let Some(warning) = self.problem().or_else(|| self.expires_soon())
            {
                tracing::warn!(target: LOG_TARGET, "{warning}. The node reads new files without a restart");
                warned = Some(Instant::now());
            }
            tokio::time::sleep(RELOAD_INTERVAL).await;
        }
    }

    /// Detects whether the client uses TLS, and performs the handshake. A server that would refuse HTTP/2
    /// passes `false`, so that a client that offers both versions can still get an HTTP/1.1 response.
    ///
    /// # Errors
    /// When the handshake fails.
    pub async fn open(&self, stream: TcpStream, prefers_http2: bool) -> io::Result<Accepted> {
        let Some(files) = &self.files else {
            return Ok(Accepted::Stream(Stream::Plain(stream), Caller::default()));
        };
        let mut first = [0];
        if stream.peek(&mut first).await? == 1 && first != [HANDSHAKE_RECORD_TYPE] {
            return Ok(match self.mode {
                TlsMode::Required => Accepted::NeedsTls(Stream::Plain(stream)),
                _ => Accepted::Stream(Stream::Plain(stream), Caller::default()),
            });
        }
        let callers = files.latest().await;
        let address = stream.peer_addr()?;
        let accepted = Box::pin(async {
            let hello = LazyConfigAcceptor::new(Default::default(), Unvectored(stream)).await?;
            let config = callers.servers.select(&hello.client_hello(), prefers_http2);
            self.handshakes.respond(hello, config).await?.await
        });
        let stream = accepted.await.inspect_err(|error| self.log_rejection(address, error, callers.ca()))?;
        callers.check_resumed(stream.get_ref().1).map_err(io::Error::other)?;
        let caller = Caller::of(stream.get_ref().1.peer_certificates().unwrap_or_default(), &callers);
        Ok(Accepted::Stream(Stream::Tls(Box::new(TlsStream::Server(stream))), caller))
    }

    /// Warns if a handshake failed because of the caller's certificate. gRPC clients report only a timeout.
    fn log_rejection(&self, caller: SocketAddr, error: &io::Error, ca: &Path) {
        let Some(error @ rustls::Error::InvalidCertificate(_)) = tls_error(error) else { return };
        let mut logged = self.rejection_logged.lock();
        if logged.is_none_or(|at| at.elapsed() >= REJECTION_LOG_INTERVAL) {
            *logged = Some(Instant::now());
            let reason = describe_certificate_error(error, ca);
            tracing::warn!(
                target: LOG_TARGET, %caller, %error, "rejected a caller's certificate: it {reason}"
            );
        }
    }

    /// Checks whether the caller may act as this node. Returns whether its certificate proves that. Without
    /// TLS, there is no proof.
    ///
    /// # Errors
    /// Why it may not.
    pub fn check_member(&self, caller: Option<&Caller>, node: &NodeId) -> Result<bool, String> {
        let nodes = caller.and_then(|caller| Some(&caller.0.as_ref()?.nodes));
        match (self.mode, nodes) {
            (TlsMode::Off, _) | (TlsMode::Optional, None) => Ok(false),
            (_, Some(nodes)) if nodes.iter().any(|name| name == node.as_str()) => Ok(true),
            (_, None) => Err(format!("only {node} may do this, and must prove it with its certificate")),
            (_, Some(_)) => Err(format!(
                "the caller's certificate does not name {node}: it needs the alternative name URI:{}",
                super::name_of_node(node.as_str())
            )),
        }
    }
}

//! Connects to other servers.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use raft_core::types::NodeId;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::{TlsConnector, TlsStream};

use super::diagnostics::{TlsAdvice, handshake_error};
use super::files::{self, ClientTlsConfig, ConfigReloader, NodeTlsConfig, TlsError};
use super::identity::{covers_host, nodes_in};
use super::settings::ClientTls;
use super::stream::{Stream, Unvectored};
use crate::network::dns::Resolver;
use crate::network::sockets;

const LOG_TARGET: &str = "raft_node::network::tls::dial";

/// The server name in a member's ClientHello. No certificate is checked against it.
pub(super) const MEMBER_SERVER_NAME: &str = "member";
/// How long nodes wait for the addresses of a host.
const DNS_TIMEOUT: Duration = Duration::from_millis(900);
/// How long nodes wait for a TCP connection, which takes one round trip. A new attempt finds a healed network
/// sooner than the kernel's retransmissions do.
const TCP_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// After this time, nodes have tried all addresses of a host.
const ALL_ADDRESSES_TRIED_AFTER: Duration = Duration::from_millis(500);

/// Connects to servers, with or without TLS.
#[derive(Clone, Debug, Default)]
pub struct Connector {
    security: Security,
    resolver: Resolver,
    /// What its errors advise.
    pub advice: TlsAdvice,
    /// Whether it is a client's, and has a certificate.
    pub has_client_certificate: bool,
}

#[derive(Clone, Debug, Default)]
enum Security {
    #[default]
    Plain,
    /// As a client: the certificate must name the host.
    Client(Arc<ConfigReloader<ClientTlsConfig>>),
    /// As a member: the certificate must name the node.
    Member { files: Arc<ConfigReloader<NodeTlsConfig>>, or_plain: bool },
}

impl Connector {
    fn new(security: Security) -> Connector {
        Connector { security, ..Connector::default() }
    }

    /// Returns a node's connector. With `or_plain`, it falls back to plaintext for peers without TLS.
    pub(super) fn for_node(files: Arc<ConfigReloader<NodeTlsConfig>>, or_plain: bool) -> Connector {
        Connector::new(Security::Member { files, or_plain })
    }

    /// Returns a client's connector.
    ///
    /// # Errors
    /// When a file cannot be used.
    pub fn for_client(tls: &ClientTls) -> Result<Connector, TlsError> {
        let security = Security::Client(Arc::new(files::load_client_config(tls)?));
        Ok(Connector { has_client_certificate: tls.identity.is_some(), ..Connector::new(security) })
    }

    /// Whether it can use TLS.
    pub fn has_tls(&self) -> bool {
        !matches!(self.security, Security::Plain)
    }

    /// Connects to a server. A member must be `node`, if that is known.
    ///
    /// # Errors
    /// When there is no connection, or the server does not prove who it is.
    pub async fn connect(&self, host: &str, port: u16, node: Option<&NodeId>) -> io::Result<Stream> {
        let addresses = self.find(host, port, Instant::now() + DNS_TIMEOUT).await?;
        let late =
            |_| io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {TCP_CONNECT_TIMEOUT:?}"));
        let connect = |address| async move {
            let stream = timeout(TCP_CONNECT_TIMEOUT, open(address)).await.map_err(late)??;
            self.secure(stream, address, host, node).await
        };
        sockets::connect(&addresses, ALL_ADDRESSES_TRIED_AFTER, connect).await
    }

    /// Returns the addresses of a host.
    ///
    /// # Errors
    /// When the name has no address, or no name server responded before `end`.
    pub async fn find(&self, host: &str, port: u16, end: Instant) -> io::Result<Vec<SocketAddr>> {
        self.resolver.find(host, port, end).await
    }

    /// As [`Connector::connect`], at the first of these addresses that responds. All have been tried after
    /// `within`. Sets `handshake_began` when the first TCP connection is open.
    ///
    /// # Errors
    /// As [`Connector::connect`].
    pub async fn connect_to(
        &self,
        addresses: &[SocketAddr],
        within: Duration,
        host: &str,
        handshake_began: &OnceLock<Instant>,
    ) -> io::Result<Stream> {
        let connect = |address| async move {
            let stream = open(address).await?;
            handshake_began.get_or_init(Instant::now);
            self.secure(stream, address, host, None).await
        };
        sockets::connect(addresses, within, connect).await
    }

    /// Performs the TLS handshake, if this connector uses TLS.
    async fn secure(
        &self,
        stream: TcpStream,
        address: SocketAddr,
        host: &str,
        node: Option<&NodeId>,
    ) -> io::Result<Stream> {
        match &self.security {
            Security::Plain => Ok(Stream::Plain(stream)),
            Security::Client(files) => {
                let files = files.latest().await;
                let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
                let secured = handshake(&files.config, stream, name).await;
                secured.map_err(|error| handshake_error(&error, host, &files.ca, self.advice))
            }
            Security::Member { files, or_plain } => {
                let files = files.latest().await;
                let name = ServerName::try_from(MEMBER_SERVER_NAME).map_err(io::Error::other)?;
                let advice = TlsAdvice { unknown_ca: "", ..self.advice };
                let server = node.map_or(host, NodeId::as_str);
                let secured = match handshake(&files.client, stream, name).await {
                    Ok(stream) => check(stream, host, node),
                    Err(error) => Err(handshake_error(&error, server, files.ca(), advice)),
                };
                match secured {
                    Err(error) if *or_plain => {
                        tracing::debug!(target: LOG_TARGET, host, %address, %error, "connects without TLS");
                        Ok(Stream::Plain(open(address).await?))
                    }
                    secured => secured,
                }
            }
        }
    }
}

async fn open(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = sockets::connect_to(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

async fn handshake(
    config: &Arc<ClientConfig>,
    stream: TcpStream,
    name: ServerName<'static>,
) -> io::Result<Stream> {
    let stream = TlsConnector::from(Arc::clone(config)).connect(name, Unvectored(stream)).await?;
    Ok(Stream::Tls(Box::new(TlsStream::Client(stream))))
}

/// Checks that the server is this node. If its certificate names no node, it must cover the host.
fn check(stream: Stream, host: &str, node: Option<&NodeId>) -> io::Result<Stream> {
    let Stream::Tls(secured) = &stream else { return Ok(stream) };
    let certificate = secured.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let nodes = certificate.map(nodes_in).unwrap_or_default();
    let refusal = match node {
        _ if nodes.is_empty() && !certificate.is_some_and(|certificate| covers_host(certificate, host)) => {
            format!("the certificate there does not cover {host}")
        }
        Some(node) if !nodes.is_empty() && !nodes.iter().any(|name| name == node.as_str()) => {
            format!("the certificate there belongs to {}, not to {node}", nodes.join(", "))
        }
        _ => return Ok(stream),
    };
    Err(io::Error::other(refusal))
}

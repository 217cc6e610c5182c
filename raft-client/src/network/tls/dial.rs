//! Connects to other servers.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use raft_core::types::NodeId;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::{TlsConnector, TlsStream};

use super::fault;
use super::files::{self, OfClient, OfNode, Reloading, TlsError};
use super::identity::nodes_of;
use super::settings::ClientTls;
use super::stream::{Stream, Unvectored};
use crate::network::lookups::Lookups;
use crate::network::sockets;

const LOG_TARGET: &str = "raft_node::network::tls::dial";

/// How long nodes wait for the addresses of a host. They give up a connection after a second.
const FOUND: Duration = Duration::from_millis(900);
/// After this time, nodes have tried all addresses of a host.
const TRIED: Duration = Duration::from_millis(500);

/// Connects to servers, with or without TLS.
#[derive(Clone, Debug, Default)]
#[doc(hidden)]
pub struct Connector {
    way: Way,
    lookups: Lookups,
}

#[derive(Clone, Debug, Default)]
enum Way {
    #[default]
    Plain,
    /// As a client: the certificate must name the host.
    Client(Arc<Reloading<OfClient>>),
    /// As a member: the certificate must name the node.
    Member { files: Arc<Reloading<OfNode>>, or_plain: bool },
}

impl Connector {
    fn new(way: Way) -> Connector {
        Connector { way, lookups: Lookups::default() }
    }

    /// Returns how a node connects to others. With `or_plain`, it also speaks with those that have no TLS.
    pub(super) fn of_node(files: Arc<Reloading<OfNode>>, or_plain: bool) -> Connector {
        Connector::new(Way::Member { files, or_plain })
    }

    /// Returns how a client connects to nodes.
    ///
    /// # Errors
    /// When a file cannot be used.
    pub(crate) fn of_client(tls: &ClientTls) -> Result<Connector, TlsError> {
        Ok(Connector::new(Way::Client(Arc::new(files::of_client(tls)?))))
    }

    /// Whether it can speak TLS.
    pub fn has_tls(&self) -> bool {
        !matches!(self.way, Way::Plain)
    }

    /// Connects to a server. A member must be `node`, if that is known.
    ///
    /// # Errors
    /// When there is no connection, or the server does not prove who it is.
    pub async fn connect(&self, host: &str, port: u16, node: Option<&NodeId>) -> io::Result<Stream> {
        let addresses = self.find(host, port, Instant::now() + FOUND).await?;
        self.connect_to(&addresses, TRIED, host, node).await
    }

    /// Returns the addresses of a host.
    ///
    /// # Errors
    /// When the name has no address, or no name server answered before `end`.
    pub(crate) async fn find(&self, host: &str, port: u16, end: Instant) -> io::Result<Vec<SocketAddr>> {
        self.lookups.find(host, port, end).await
    }

    /// As [`Connector::connect`], at the first of these addresses that answers. All have been tried after
    /// `within`.
    ///
    /// # Errors
    /// As [`Connector::connect`].
    pub(crate) async fn connect_to(
        &self,
        addresses: &[SocketAddr],
        within: Duration,
        host: &str,
        node: Option<&NodeId>,
    ) -> io::Result<Stream> {
        sockets::connect(addresses, within, |address| self.open(address, host, node)).await
    }

    async fn open(&self, address: SocketAddr, host: &str, node: Option<&NodeId>) -> io::Result<Stream> {
        let stream = open(address).await?;
        match &self.way {
            Way::Plain => Ok(Stream::Plain(stream)),
            Way::Client(files) => {
                let files = files.latest().await;
                let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
                let secured = secure(&files.config, stream, name).await;
                secured.map_err(|error| refused(&error, host, &files.ca, fault::COPY_AUTHORITY))
            }
            Way::Member { files, or_plain } => {
                let files = files.latest().await;
                // The certificate is not checked against this name.
                let name = ServerName::try_from("member").map_err(io::Error::other)?;
                let secured = match secure(&files.client, stream, name).await {
                    Ok(stream) => check(stream, node),
                    Err(error) => Err(refused(&error, node.map_or(host, NodeId::as_str), files.ca(), "")),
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

async fn secure(
    config: &Arc<ClientConfig>,
    stream: TcpStream,
    name: ServerName<'static>,
) -> io::Result<Stream> {
    let stream = TlsConnector::from(Arc::clone(config)).connect(name, Unvectored(stream)).await?;
    Ok(Stream::Tls(Box::new(TlsStream::Client(stream))))
}

/// Explains an error. `advice` follows if the server's certificate comes from another authority.
fn refused(error: &io::Error, server: &str, ca: &Path, advice: &str) -> io::Error {
    let advice = if fault::is_of_another_authority(error) { advice } else { "" };
    io::Error::new(error.kind(), fault::of_connection(error, server, ca) + advice)
}

/// Checks that the server is this node.
fn check(stream: Stream, node: Option<&NodeId>) -> io::Result<Stream> {
    let (Stream::Tls(secured), Some(node)) = (&stream, node) else { return Ok(stream) };
    let nodes = nodes_of(secured.get_ref().1).unwrap_or_default();
    if nodes.iter().any(|name| name == node.as_str()) {
        return Ok(stream);
    }
    Err(io::Error::other(format!("the certificate there belongs to {}, not to {node}", nodes.join(", "))))
}

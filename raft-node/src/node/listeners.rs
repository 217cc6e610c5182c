//! Opens the sockets on which a node listens, and explains why one cannot be opened.

use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::path::Path;

use raft_common::network::sockets;
use raft_platform::net::command_to_find_listener;

use super::listen_address;
use super::port_owner::{describe_other_node, describe_related_process};
use crate::api::error::StartError;
use crate::settings::config::{Config, parse_host, split_address};

/// The sockets on which a node listens.
pub(crate) struct Listeners<T = tokio::net::TcpListener> {
    /// For clients and peers.
    pub(crate) main: Vec<T>,
    /// For health checks and metrics only.
    pub(crate) metrics: Option<T>,
}

impl Listeners<TcpListener> {
    /// Opens the sockets, and returns the address of the first. That is `early`, if the port was chosen.
    pub(super) fn open(
        early: Option<TcpListener>,
        config: &Config,
    ) -> Result<(Self, SocketAddr), StartError> {
        let data_dir = config.storage.directory();
        let main = early.map_or_else(|| listen_for(parse_host(&config.host)?, config.port, data_dir), Ok)?;
        let listens_on = listen_address::check(config, main.local_addr()?)?;
        let listen_at = |address: &String| {
            let (host, port) = split_address(address)?;
            listen(host, port)
        };
        let additional = config.additional_addresses.iter().map(listen_at);
        let main = std::iter::once(Ok(main)).chain(additional).collect::<Result<_, _>>()?;
        let metrics = config.metrics_address.as_ref().map(listen_at).transpose()?;
        Ok((Listeners { main, metrics }, listens_on))
    }

    /// Registers the sockets with the current runtime.
    pub(super) fn register(self) -> std::io::Result<Listeners> {
        let register = tokio::net::TcpListener::from_std;
        let main = self.main.into_iter().map(register).collect::<Result<_, _>>()?;
        Ok(Listeners { main, metrics: self.metrics.map(register).transpose()? })
    }
}

/// Listens on a free port if the configuration names none.
pub(super) fn choose_port(config: &mut Config) -> Result<Option<TcpListener>, StartError> {
    if config.port != 0 {
        return Ok(None);
    }
    let listener = listen(parse_host(&config.host)?, 0)?;
    config.port_chosen(listener.local_addr()?.port());
    Ok(Some(listener))
}

/// Listens on the address. This comes first, so that an occupied port is reported before anything is written.
pub(crate) fn listen(host: &str, port: u16) -> Result<TcpListener, StartError> {
    listen_for(host, port, None)
}

fn listen_for(host: &str, port: u16, data_dir: Option<&Path>) -> Result<TcpListener, StartError> {
    let failed = |reason: String| StartError::Listen { address: format!("{host}:{port}"), reason };
    let addresses = (host, port).to_socket_addrs().map_err(|error| failed(error.to_string()))?;
    let mut last = failed("the name has no address".to_owned());
    for address in addresses {
        match sockets::listen(address) {
            Ok(listener) => return Ok(listener),
            Err(error) => last = failed(explain_bind(&error, address, data_dir)),
        }
    }
    Err(last)
}

fn explain_bind(error: &std::io::Error, address: SocketAddr, data_dir: Option<&Path>) -> String {
    let port = address.port();
    match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            let node = data_dir.and_then(|own| describe_other_node(address, own));
            let holder = node.or_else(|| describe_related_process(address));
            let command = command_to_find_listener(port);
            holder.unwrap_or_else(|| {
                format!("the port is in use; stop what listens there ({command} shows it) or choose another")
            })
        }
        std::io::ErrorKind::AddrNotAvailable => "this host does not have that address".to_owned(),
        std::io::ErrorKind::PermissionDenied => {
            format!("not permitted; ports below 1024 need privileges, and {port} may be reserved")
        }
        _ => error.to_string(),
    }
}

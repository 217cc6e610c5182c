//! The standalone dashboard: a small server on loopback. It asks the given nodes for their state, and passes
//! the page's requests to a node that works. [`StandaloneDashboard::serve`] is in
//! `endpoints::dashboard_proxy`.

use std::net::{Ipv4Addr, TcpListener};

use matchit::InsertError;

use crate::api::error::StartError;
use crate::client::{Client, ClientConfig, ClientError, Credentials};
use crate::node;

const HOST: Ipv4Addr = Ipv4Addr::LOCALHOST;

/// Why the dashboard cannot start.
#[derive(Debug, thiserror::Error)]
pub enum DashboardError {
    /// It cannot listen on its port.
    #[error(transparent)]
    Listen(#[from] StartError),
    /// An endpoint is invalid.
    #[error(transparent)]
    Endpoints(#[from] ClientError),
    /// Never returned. The variant exists for programs that name it.
    #[error("the table of routes contradicts itself: {0}")]
    Routes(#[from] InsertError),
}

/// A dashboard that listens on its port but does not serve yet.
#[derive(Debug)]
pub struct StandaloneDashboard {
    pub(crate) listener: TcpListener,
    port: u16,
    pub(crate) client: Client,
}

impl StandaloneDashboard {
    /// Listens on `port` of 127.0.0.1. `config` names the nodes, which are contacted later.
    ///
    /// # Errors
    /// When the port is not available, or an endpoint is invalid.
    pub fn bind(port: u16, config: ClientConfig) -> Result<StandaloneDashboard, DashboardError> {
        StandaloneDashboard::bind_with(port, config, Credentials::default())
    }

    /// As [`StandaloneDashboard::bind`], with these credentials for the nodes. Everybody who can reach the
    /// port uses them.
    ///
    /// # Errors
    /// As [`StandaloneDashboard::bind`], and when a file for TLS or the token cannot be used.
    pub fn bind_with(
        port: u16,
        config: ClientConfig,
        credentials: Credentials,
    ) -> Result<StandaloneDashboard, DashboardError> {
        let client = Client::with_credentials(config, credentials)?;
        let listener = node::listen(&HOST.to_string(), port)?;
        Ok(StandaloneDashboard { listener, port, client })
    }

    /// Returns the dashboard's URL.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://localhost:{}", self.port)
    }
}

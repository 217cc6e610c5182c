//! The standalone dashboard: a small server on loopback. It asks the given nodes for their state, and passes
//! the page's requests to a node that works. [`StandaloneDashboard::serve`] is in
//! `endpoints::dashboard_proxy`.

use std::net::{Ipv4Addr, TcpListener};

use matchit::InsertError;

use super::PageSecret;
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
    /// `None` if the client has no credentials.
    pub(crate) secret: Option<PageSecret>,
}

impl StandaloneDashboard {
    /// Listens on `port` of 127.0.0.1. `config` names the nodes, which are contacted later.
    ///
    /// # Errors
    /// When the port is not available, or an endpoint is invalid.
    pub fn bind(port: u16, config: ClientConfig) -> Result<StandaloneDashboard, DashboardError> {
        StandaloneDashboard::bind_with(port, config, Credentials::default())
    }

    /// As [`StandaloneDashboard::bind`], with these credentials for the nodes. With a token or a client
    /// certificate, also from the environment, it serves only those who have its
    /// [URL](StandaloneDashboard::url) or that token.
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
        let tokens = client.own_tokens();
        let has_credentials = !tokens.is_empty() || client.has_certificate();
        let secret = has_credentials.then(|| PageSecret::new(tokens)).transpose()?;
        Ok(StandaloneDashboard { listener, port, client, secret })
    }

    /// Returns the dashboard's URL. If the dashboard has credentials, the URL contains a secret.
    #[must_use]
    pub fn url(&self) -> String {
        match &self.secret {
            Some(secret) => secret.url(self.port),
            None => format!("http://localhost:{}", self.port),
        }
    }
}

//! Polls one node for its state over a persistent connection.

use std::time::Duration;

use raft_common::api::http::ApiResponse;
use raft_common::network::tls::Connector;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::api_request::ApiRequest;
use super::connection::Endpoint;
use super::error::ClientError;
use crate::client::Token;

/// Polls one node over a connection of its own, without retries or failover. See
/// [`Client::probes`](super::Client::probes).
#[derive(Debug)]
pub struct Probe(Endpoint);

/// Why a node did not respond.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProbeError {
    /// Whether the time ran out: the node may be running but hang. Otherwise nothing responded at that
    /// address.
    pub timed_out: bool,
    /// The HTTP status, if the node responded with an error.
    pub status: Option<u16>,
    /// The reason.
    pub error: String,
}

impl ProbeError {
    /// Creates the error of a request that got no usable response.
    #[doc(hidden)]
    #[must_use]
    pub fn without_status(timed_out: bool, error: String) -> ProbeError {
        ProbeError { timed_out, status: None, error }
    }
}

impl Probe {
    /// Parses `HOST:PORT` without connecting. If the node refuses one of the tokens, the probe tries the
    /// next.
    ///
    /// # Errors
    /// `InvalidInput`.
    #[doc(hidden)]
    pub fn new(address: &str, connector: &Connector, tokens: Vec<Token>) -> Result<Probe, ClientError> {
        let mut endpoint = Endpoint::parse(address, connector)?;
        endpoint.tokens = tokens;
        Ok(Probe(endpoint))
    }

    /// Creates a probe with the settings of a client's endpoint.
    pub(super) fn of(endpoint: &Endpoint) -> Probe {
        Probe(endpoint.unconnected())
    }

    /// The node's address.
    pub fn address(&self) -> &str {
        &self.0.address
    }

    /// Requests one of the node's JSON reports, such as `/api/status`.
    ///
    /// # Errors
    /// When no readable response arrived in time.
    pub async fn get<T: DeserializeOwned>(&self, target: &str, timeout: Duration) -> Result<T, ProbeError> {
        let end = Instant::now() + timeout;
        let request = ApiRequest::report(target);
        let unreadable = |error: String| ProbeError { timed_out: false, status: None, error };
        let response = exchange(&self.0, &request, end).await?;
        match response.status {
            401 => Err(ProbeError { status: Some(401), ..unreadable(self.0.unauthorized()) }),
            status @ 300.. => Err(ProbeError {
                status: Some(status),
                ..unreadable(format!("it responded with status {status}"))
            }),
            _ => serde_json::from_slice(&response.body)
                .map_err(|error| unreadable(format!("its response cannot be parsed: {error}"))),
        }
    }
}

async fn exchange(
    endpoint: &Endpoint,
    request: &ApiRequest<'_>,
    end: Instant,
) -> Result<ApiResponse, ProbeError> {
    loop {
        let was_pooled = endpoint.pools.current().is_connected();
        match endpoint.exchange(request, end).await {
            Ok(response) => return Ok(response),
            Err(error) => {
                let timed_out = Instant::now() >= end;
                // A pooled connection may have been closed although the node works, so try a new one.
                if timed_out || !was_pooled {
                    return Err(ProbeError { timed_out, status: None, error: error.to_string() });
                }
            }
        }
    }
}

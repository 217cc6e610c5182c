//! Asks one node repeatedly for its state, over a connection that is kept.

use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::ask::Ask;
use super::connection::{Answer, Endpoint, Lost};
use super::error::ClientError;
use crate::client::Token;
use crate::network::tls::Connector;

/// A node to ask.
#[derive(Debug)]
#[doc(hidden)]
pub struct Probe(Endpoint);

/// Why a node did not answer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct Unanswered {
    /// Whether the time ran out: the node may be running but hang. Otherwise nothing answered at that
    /// address.
    pub(crate) timed_out: bool,
    /// Whether the node runs, but refuses the token.
    pub(crate) refused: bool,
    /// The reason.
    pub error: String,
}

impl Probe {
    /// Parses `HOST:PORT` without connecting. If the node refuses one of the tokens, it gets the next.
    ///
    /// # Errors
    /// `InvalidInput`.
    pub fn new(address: &str, connector: &Connector, tokens: Vec<Token>) -> Result<Probe, ClientError> {
        let mut endpoint = Endpoint::parse(address, connector)?;
        endpoint.tokens = tokens;
        Ok(Probe(endpoint))
    }

    /// Asks a node that a client knows, in the same way as that client.
    pub(super) fn of(endpoint: &Endpoint) -> Probe {
        Probe(endpoint.unconnected())
    }

    /// The node's address.
    pub fn address(&self) -> &str {
        &self.0.address
    }

    /// Requests one of the node's reports.
    ///
    /// # Errors
    /// When no readable answer arrived in time.
    pub async fn ask<T: DeserializeOwned>(&self, target: &str, timeout: Duration) -> Result<T, Unanswered> {
        let end = Instant::now() + timeout;
        let ask = Ask::report(target);
        let unreadable = |error: String| Unanswered { timed_out: false, refused: false, error };
        let answer = exchange(&self.0, &ask, end).await?;
        match answer.status {
            401 => Err(Unanswered { refused: true, ..unreadable(self.0.unauthorized()) }),
            status @ 300.. => Err(unreadable(format!("it answered with status {status}"))),
            _ => serde_json::from_slice(&answer.body)
                .map_err(|error| unreadable(format!("its answer cannot be read: {error}"))),
        }
    }
}

async fn exchange(endpoint: &Endpoint, ask: &Ask<'_>, end: Instant) -> Result<Answer, Unanswered> {
    loop {
        let was_kept = endpoint.is_connected();
        match endpoint.exchange(ask, end).await {
            Ok(answer) => return Ok(answer),
            Err(Lost::NotSent(error) | Lost::OnTheWay(error) | Lost::Stranger(error)) => {
                let timed_out = Instant::now() >= end;
                // A kept connection may have been closed although the node works, so try a new one.
                if timed_out || !was_kept {
                    return Err(Unanswered { timed_out, refused: false, error });
                }
            }
        }
    }
}

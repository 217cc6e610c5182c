//! Switches a connection to another protocol, in which the client sends first.

use std::io;
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt as _;
use hyper::header::AUTHORIZATION;
use raft_common::api::protocol::{LIVENESS_PATH, MULTIPLEX_PATH, frames};
use raft_common::network::tls::Stream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, sleep, timeout_at};

use super::connection::Endpoint;
use super::liveness::with_stall_callback;
use crate::client::Token;

/// The maximum number of headers in the response, as in the responses that hyper parses.
const MAX_HEADERS: usize = 100;
/// The initial size of the buffer for the response.
const READ_BUFFER_SIZE: usize = 4 << 10;

/// Why a request for an upgrade got no response.
#[derive(Debug, thiserror::Error)]
pub(super) enum UpgradeError {
    /// Contains the deadline.
    #[error("timed out")]
    TimedOut(Instant),
    #[error("{0}")]
    Failed(String),
}

/// Runs one step of an upgrade, with a time limit of its own.
pub(super) async fn within<T>(
    limit: Duration,
    step: impl Future<Output = Result<T, impl ToString>>,
) -> Result<T, UpgradeError> {
    let deadline = Instant::now() + limit;
    let result = timeout_at(deadline, step).await.map_err(|_| UpgradeError::TimedOut(deadline))?;
    result.map_err(|error| UpgradeError::Failed(error.to_string()))
}

impl Endpoint {
    /// Asks for `protocol`. Returns the status of a response, and its connection. Each step may take
    /// `limit`. The address is avoided if a response takes longer than `stall`.
    pub(super) async fn upgrade(
        &self,
        stream: Stream,
        protocol: &str,
        limit: Duration,
        stall: Duration,
    ) -> Result<(u16, Stream), UpgradeError> {
        let peer = stream.socket().peer_addr().map_err(|error| UpgradeError::Failed(error.to_string()))?;
        let request = |mut stream: Stream, path: &'static str| async move {
            let sent = request_upgrade(&mut stream, path, protocol, &self.address, self.tokens.first());
            let response = Box::pin(within(limit, sent));
            let status = with_stall_callback(response, pin!(sleep(stall)), || self.avoid(Some(peer))).await;
            status.map(|status| (status, stream))
        };
        let mut current = pin!(request(stream, MULTIPLEX_PATH));
        // Nodes up to release 0.12.0 switch at this path.
        let mut older = Box::pin(async {
            let stream = within(limit, self.checked_stream_to(peer, Instant::now() + 2 * limit)).await?;
            request(stream, LIVENESS_PATH).await
        });
        // A proxy may reject an unknown path with any status, close the connection, or never respond. The
        // requests overlap then, because a second timeout would delay the failover from a node that hangs.
        let older_result = tokio::select! {
            biased;
            result = &mut current => match result {
                Ok((101, _)) | Err(UpgradeError::TimedOut(_)) => return result,
                _ => None,
            },
            result = sleep(limit / 2).then(|()| &mut older) => Some(result),
        };
        match older_result {
            None => older.await,
            Some(switched @ Ok((101, _))) => switched,
            // A node that is only slow still switches at the current path.
            Some(Ok(declined)) => {
                Ok(current.await.ok().filter(|(status, _)| *status == 101).unwrap_or(declined))
            }
            Some(Err(_)) => current.await,
        }
    }
}

/// Sends one request for an upgrade. Returns the status of the response.
pub(super) async fn request_upgrade(
    stream: &mut Stream,
    path: &str,
    protocol: &str,
    endpoint: &str,
    token: Option<&Token>,
) -> io::Result<u16> {
    let mut request =
        format!("GET {path} HTTP/1.1\r\nhost: {endpoint}\r\nconnection: upgrade\r\nupgrade: {protocol}\r\n")
            .into_bytes();
    if let Some(token) = token {
        request
            .extend([AUTHORIZATION.as_str().as_bytes(), b": ", token.header().as_bytes(), b"\r\n"].concat());
    }
    request.extend(b"\r\n");
    stream.write_all(&request).await?;
    stream.flush().await?;
    let mut read = Vec::with_capacity(READ_BUFFER_SIZE);
    while stream.read_buf(&mut read).await? > 0 {
        let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut response = httparse::Response::new(&mut headers);
        if response.parse(&read).map_err(|error| frames::invalid(error.to_string()))?.is_complete() {
            return Ok(response.code.unwrap_or_default());
        }
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}

//! Streams responses that are too large for memory: a node's recording, or a backup.

use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http_body_util::BodyExt as _;
use hyper::Response;
use hyper::header::{CONTENT_DISPOSITION, HeaderValue};
use raft_common::api::protocol::RAFT_CLUSTER;
use raft_core::types::NodeId;
use tokio::time::{Instant, sleep, timeout};

use super::api_request::ApiRequest;
use super::classification::refusal;
use super::connection::{Endpoint, StreamedBody, TransportError, read};
use super::failover::send_once;
use super::{Client, ClientError};

/// How often to check a node whose download has not begun, and how long it may take to respond.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// A streamed response.
#[derive(Debug)]
pub struct Download {
    endpoint: String,
    node_id: Option<NodeId>,
    /// The id of the node's cluster, if the response has it.
    pub(super) cluster: Option<HeaderValue>,
    body: StreamedBody,
    /// The time limit for the next part.
    timeout: Duration,
}

impl Client {
    /// Starts to download the recording of the first endpoint that has one. The client's timeout applies to
    /// the start and to each part.
    ///
    /// # Errors
    /// See [`ClientError`]; `Problem` with status 404 if the nodes do not record.
    pub async fn recording(&self) -> Result<Download, ClientError> {
        self.download(&ApiRequest::report("/api/recording"), "/livez").await
    }

    /// Starts a download from the first endpoint that accepts the request. A healthy node may take long to
    /// prepare its response, so a delay is no reason to try another. Instead, this polls the path `check` at
    /// the node, and also tries the next endpoint once that fails.
    pub(super) async fn download(
        &self,
        request: &ApiRequest<'_>,
        check: &str,
    ) -> Result<Download, ClientError> {
        let mut failures = Vec::new();
        let mut refused = None;
        let endpoints = self.shared.endpoints.all();
        if let [only] = &endpoints[..]
            && only.has_several_addresses(Instant::now() + CHECK_TIMEOUT).await
        {
            // This request is sent only for its side effect: the endpoint remembers which of its addresses
            // have failed, and the download tries those last.
            let _ = self.with_timeout(self.timeout.min(3 * CHECK_TIMEOUT)).document(check).await;
        }
        let mut untried = endpoints.iter();
        let mut opening = FuturesUnordered::new();
        while !opening.is_empty() || untried.len() > 0 {
            let newest = untried.next();
            opening.extend(newest.map(|endpoint| open(endpoint, request, self.timeout)));
            let opened = match newest.filter(|_| untried.len() > 0) {
                Some(endpoint) => tokio::select! {
                    opened = opening.select_next_some() => opened,
                    () = check_fails(endpoint, check) => continue,
                },
                None => opening.select_next_some().await,
            };
            match opened {
                Ok(download) => return Ok(download),
                Err(
                    ClientError::Unreachable { failures: more } | ClientError::Timeout { failures: more, .. },
                ) => failures.extend(more),
                // The others would refuse it, too.
                Err(error @ ClientError::Problem { status: 401 | 403, .. }) => return Err(error),
                Err(error) => refused = refused.or(Some(error)),
            }
        }
        Err(refused.unwrap_or(ClientError::Unreachable { failures }))
    }
}

/// Returns once a request for `check` fails at the endpoint.
async fn check_fails(endpoint: &Endpoint, check: &str) {
    sleep(CHECK_INTERVAL).await;
    while send_once(endpoint, &ApiRequest::report(check), CHECK_TIMEOUT).await.is_ok() {
        sleep(CHECK_INTERVAL).await;
    }
}

pub(super) async fn open(
    endpoint: &Endpoint,
    request: &ApiRequest<'_>,
    timeout: Duration,
) -> Result<Download, ClientError> {
    let end = Instant::now() + timeout;
    begin(endpoint, endpoint.open(request.to_request(end), end).await, end, timeout).await
}

/// Starts to read a response. The body of an error has to arrive before `end`.
pub(super) async fn begin(
    endpoint: &Endpoint,
    opened: Result<Response<StreamedBody>, TransportError>,
    end: Instant,
    timeout: Duration,
) -> Result<Download, ClientError> {
    let failed = |error| endpoint.transport_error(error);
    let response = opened.map_err(failed)?;
    if response.status().as_u16() < 300 {
        return Ok(Download {
            endpoint: endpoint.address.clone(),
            node_id: node_id_of(&response),
            cluster: response.headers().get(RAFT_CLUSTER).cloned(),
            body: response.into_body(),
            timeout,
        });
    }
    let response = read(response, &endpoint.address, end).await.map_err(failed)?;
    Err(refusal(endpoint, &response)?)
}

/// Returns the node's id from the file name in the header. The rest of that name is ignored.
fn node_id_of(response: &Response<StreamedBody>) -> Option<NodeId> {
    let text = response.headers().get(CONTENT_DISPOSITION)?.to_str().ok()?;
    let name = text.strip_prefix("attachment; filename=\"")?.strip_suffix(".raftrec\"")?;
    NodeId::new(name).ok()
}

impl Download {
    /// The node that sends the response, as `HOST:PORT`.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// The id of that node, if it gives one.
    #[must_use]
    pub fn node_id(&self) -> Option<&NodeId> {
        self.node_id.as_ref()
    }

    /// Returns the next part, or `None` after the last one.
    ///
    /// # Errors
    /// `Timeout` if the download is interrupted or stalls. The parts received so far are then incomplete.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        loop {
            let frame = match timeout(self.timeout, self.body.frame()).await {
                Ok(Some(Ok(frame))) => frame,
                Ok(None) => return Ok(None),
                Ok(Some(Err(error))) => return Err(self.lost(format!("the response broke off: {error}"))),
                Err(_) => return Err(self.lost("the response has stalled")),
            };
            if let Ok(bytes) = frame.into_data() {
                return Ok(Some(bytes));
            }
        }
    }

    /// The error for a response that has ended early.
    pub(super) fn lost(&self, error: impl Into<String>) -> ClientError {
        ClientError::lost(&self.endpoint, error)
    }

    /// The error for content that a node would not send.
    pub(super) fn invalid(&self, detail: String) -> ClientError {
        ClientError::Protocol { endpoint: self.endpoint.clone(), detail }
    }
}

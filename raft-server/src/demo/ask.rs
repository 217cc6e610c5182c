//! Sends a single HTTP request to one server. Unlike a client, it does not try again.

use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::nodes::Node;
use super::story::not_observed;
use crate::failure::Failure;

/// The time limit for the server.
pub(super) const SERVER: Duration = Duration::from_millis(1000);
/// The time limit for this side. It is longer, so that the server's own answer arrives.
const PATIENCE: Duration = Duration::from_secs(15);

/// The answer of a server.
#[derive(Clone, Debug)]
pub(super) struct Answer {
    /// The HTTP status.
    pub(super) status: u16,
    /// The JSON document.
    pub(super) body: Value,
}

impl Answer {
    /// Whether the server refused the request because it has no leader, or did not finish it in time.
    pub(super) fn is_refusal(&self) -> bool {
        matches!(self.status, 503 | 504)
    }

    /// Returns the status and code, such as `503 no_leader`.
    pub(super) fn brief(&self) -> String {
        match self.body["code"].as_str() {
            Some(code) => format!("{} {code}", self.status),
            None => self.status.to_string(),
        }
    }

    /// Returns the server's explanation.
    pub(super) fn detail(&self) -> &str {
        self.body["detail"].as_str().unwrap_or_default()
    }
}

/// `POST /api/set`.
pub(super) async fn set(node: &Node, key: &str, value: u64) -> Result<Answer, Failure> {
    let target = format!("/api/set?timeout_ms={}", SERVER.as_millis());
    let body = json!({ "key": key, "value": value }).to_string();
    ask(node, Method::POST, &target, body).await
}

/// `GET /api/get/{key}`, with the given consistency.
pub(super) async fn get(node: &Node, key: &str, consistency: &str) -> Result<Answer, Failure> {
    let target = format!("/api/get/{key}?consistency={consistency}&timeout_ms={}", SERVER.as_millis());
    ask(node, Method::GET, &target, String::new()).await
}

async fn ask(node: &Node, method: Method, target: &str, body: String) -> Result<Answer, Failure> {
    let exchange = exchange(&node.address, method, target, body);
    match timeout(PATIENCE, exchange).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => Err(not_observed(format!("{} does not answer: {error}", node.name))),
        Err(_) => Err(not_observed(format!("{} does not answer within {} s", node.name, PATIENCE.as_secs()))),
    }
}

async fn exchange(
    address: &str,
    method: Method,
    target: &str,
    body: String,
) -> Result<Answer, Box<dyn std::error::Error>> {
    let stream = TcpStream::connect(address).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let request = Request::builder()
        .method(method)
        .uri(target)
        .header(HOST, address)
        .header(CONTENT_TYPE, "application/json")
        .body(Full::new(Bytes::from(body)))?;
    let answer = async move {
        let response = sender.send_request(request).await?;
        let status = response.status().as_u16();
        let body = response.into_body().collect().await?.to_bytes();
        Ok(Answer { status, body: serde_json::from_slice(&body)? })
    };
    let mut answer = std::pin::pin!(answer);
    // The connection must run to receive the bytes. It may end before the answer is complete.
    tokio::select! {
        answer = &mut answer => answer,
        _ = connection => answer.await,
    }
}

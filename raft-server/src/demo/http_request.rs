//! Sends a single HTTP request to one server. Unlike a client, it does not retry.

use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::console::not_observed;
use super::nodes::DemoNode;
use crate::failure::Failure;

/// The timeout that the server applies.
pub(super) const SERVER_TIMEOUT: Duration = Duration::from_millis(1000);
/// The client-side timeout. It is longer, so that the server's own error arrives.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(15);

/// The response of a server.
#[derive(Clone, Debug)]
pub(super) struct JsonResponse {
    /// The HTTP status.
    pub(super) status: u16,
    /// The JSON document.
    pub(super) body: Value,
}

impl JsonResponse {
    /// Returns the status and code, such as `503 no_leader`.
    pub(super) fn brief(&self) -> String {
        match self.body["code"].as_str() {
            Some(code) => format!("{} {code}", self.status),
            None => self.status.to_string(),
        }
    }
}

/// `POST /api/set`.
pub(super) async fn set(node: &DemoNode, key: &str, value: u64) -> Result<JsonResponse, Failure> {
    let target = format!("/api/set?timeout_ms={}", SERVER_TIMEOUT.as_millis());
    let body = json!({ "key": key, "value": value }).to_string();
    send(node, Method::POST, &target, body).await
}

/// `GET /api/get/{key}`, with the given consistency.
pub(super) async fn get(node: &DemoNode, key: &str, consistency: &str) -> Result<JsonResponse, Failure> {
    let target =
        format!("/api/get/{key}?consistency={consistency}&timeout_ms={}", SERVER_TIMEOUT.as_millis());
    send(node, Method::GET, &target, String::new()).await
}

async fn send(node: &DemoNode, method: Method, target: &str, body: String) -> Result<JsonResponse, Failure> {
    let exchange = exchange(&node.address, method, target, body);
    let name = &node.name;
    match timeout(CLIENT_TIMEOUT, exchange).await {
        Ok(response) => response.map_err(|error| not_observed(format!("{name} does not respond: {error}"))),
        Err(_) => Err(not_observed(format!("{name} does not respond within {} s", CLIENT_TIMEOUT.as_secs()))),
    }
}

async fn exchange(
    address: &str,
    method: Method,
    target: &str,
    body: String,
) -> Result<JsonResponse, Box<dyn std::error::Error>> {
    let stream = TcpStream::connect(address).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let request = Request::builder()
        .method(method)
        .uri(target)
        .header(HOST, address)
        .header(CONTENT_TYPE, "application/json")
        .body(Full::new(Bytes::from(body)))?;
    let response = async move {
        let response = sender.send_request(request).await?;
        let status = response.status().as_u16();
        let body = response.into_body().collect().await?.to_bytes();
        Ok(JsonResponse { status, body: serde_json::from_slice(&body)? })
    };
    let mut response = std::pin::pin!(response);
    // The connection must run to receive the bytes. It may end before the response is complete.
    tokio::select! {
        response = &mut response => response,
        _ = connection => response.await,
    }
}

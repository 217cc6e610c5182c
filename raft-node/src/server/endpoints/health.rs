//! Endpoints for health checks, metrics and the status of the node.

use std::time::Duration;

use hyper::header::{HeaderValue, VARY};
use raft_platform::process::resident_bytes;
use serde::Serialize;
use utoipa::ToSchema;

use super::dispatch::{Api, RequestContext};
use super::json_request::document;
use super::metrics::MetricsInput;
use super::metrics_format::Format;
use super::openapi::schemas;
use super::request_metrics::RequestMetrics;
use crate::node::{MetricsSource, Node, RequestError, Role, Status, Unready};
use crate::server::http::problem::{Code, Problem};
use crate::server::http::response::{self, Response};

/// How long `/readyz` waits for the node to become ready. Kubernetes waits for a second by default. A longer
/// election timeout replaces it, because a follower's check takes two round trips.
const READY_TIMEOUT: Duration = Duration::from_millis(800);

/// The node can serve requests, and knows a leader.
#[derive(Serialize, ToSchema)]
pub(super) struct Health<'a> {
    status: &'a str,
    node_id: &'a str,
    #[schema(value_type = schemas::Role)]
    state: Role,
    leader_id: &'a str,
    term: u64,
    #[schema(value_type = String)]
    cluster_id: Option<String>,
    /// Always `"true"`. etcd's clients look for it.
    health: &'a str,
}

/// The node works.
#[derive(Serialize, ToSchema)]
pub(super) struct Live {
    status: &'static str,
}

/// `GET /livez`.
pub(super) async fn livez(call: &RequestContext<'_>) -> Result<Response, Problem> {
    match call.node.handle().failure() {
        None => Ok(response::json(document(&Live { status: "ok" })?)),
        Some(failure) => Err(failure.into()),
    }
}

/// `GET /readyz`.
pub(super) async fn readyz(call: &RequestContext<'_>) -> Result<Response, Problem> {
    let checks_objects = call.raw_query().split('&').all(|parameter| parameter != "exclude=objects");
    let election_timeout = Duration::from_millis(call.node.handle().node_metrics().election_timeout_ms.get());
    let timeout = READY_TIMEOUT.max(election_timeout);
    call.node.check_ready(timeout, checks_objects).await.map_err(|unready| match unready {
        Unready::Request(RequestError::Failed { .. }) if !call.node.sees_object_errors() => Problem::new(
            Code::Failed,
            "this node or one of its objects has failed: GET /api/why has the cause",
        ),
        Unready::Request(error) => error.into(),
        Unready::WithoutVote(reason) | Unready::Stuck(reason) => Problem::new(Code::Timeout, reason),
        Unready::DataGone(reason) => Problem::new(Code::Failed, reason),
        Unready::Apart(reason) => Problem::new(Code::SeparateCluster, reason),
    })?;
    health(call).await
}

/// `GET /health`.
pub(super) async fn health(call: &RequestContext<'_>) -> Result<Response, Problem> {
    // etcd's liveness probe. Other parameters, such as its `exclude`, are ignored.
    if call.raw_query().split('&').any(|parameter| parameter == "serializable=true") {
        livez(call).await?;
        return Ok(response::json(r#"{"status":"ok","health":"true"}"#.to_owned()));
    }
    let status = call.node.status_report().await.status;
    let unavailable = call.node.handle().unavailable();
    let (Some(leader_id), None, None) = (&status.leader_id, &status.failed, unavailable) else {
        let code = if status.failed.is_some() { Code::Failed } else { Code::NoLeader };
        return Err(Problem::new(code, call.node.explain().await.summary));
    };
    Ok(response::json(document(&Health {
        status: "ok",
        node_id: status.node_id.as_str(),
        state: status.state,
        leader_id: leader_id.as_str(),
        term: status.term.0,
        cluster_id: status.cluster_id.map(|id| id.to_string()),
        health: "true",
    })?))
}

/// `GET /metrics`.
pub(super) async fn metrics(call: &RequestContext<'_>) -> Result<Response, Problem> {
    let status = call.node.status_report().await.status;
    let text = open_metrics(call.node.handle(), &status, Some(call.api), resident_bytes());
    let format = Format::accepted(call.headers());
    let mut response = response::ok(format.media_type(), format.write(text));
    response.headers_mut().insert(VARY, HeaderValue::from_static("accept"));
    Ok(response)
}

impl Node {
    /// Returns the text of `GET /metrics` in the format of Prometheus, for a program that serves it beside
    /// its own metrics.
    pub async fn metrics(&self) -> String {
        let source = self.metrics_source();
        let status = self.status().await;
        let text = match source {
            Some(source) => source.render(&status),
            None => open_metrics(self, &status, None, None),
        };
        Format::PlainText.write(text)
    }
}

impl MetricsSource for Api {
    fn render(&self, status: &Status) -> String {
        // The program reports its memory itself, and no metric may come twice.
        open_metrics(&self.node, status, Some(self), None)
    }
}

/// Returns the metrics as OpenMetrics. There is no `api` just after the start, and after the end.
fn open_metrics(node: &Node, status: &Status, api: Option<&Api>, resident: Option<u64>) -> String {
    let observed = MetricsInput {
        status,
        limits: &api.map(|api| api.limits(status)).unwrap_or_default(),
        loop_latency: node.loop_latency(),
        metrics: node.node_metrics(),
        requests: if let Some(api) = api { &api.request_metrics } else { &RequestMetrics::new() },
        etcd_calls: &api.map(|api| api.etcd.route_metrics()).unwrap_or_default(),
        connections: api.map_or(0, |api| api.connections.open()),
        history_age: node.history_age(),
        watchers: node.watch_metrics(),
        backlog: node.backlog(),
        expires: node.acceptor().expires(),
        is_refused: node.acceptor().problem().is_some(),
        resident,
    };
    observed.render()
}

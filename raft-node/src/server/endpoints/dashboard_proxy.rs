//! The server of the standalone dashboard. It serves the page, and passes the page's requests to a node.

use std::sync::Arc;
use std::time::Duration;

use hyper::header::{CONTENT_TYPE, ETAG, HeaderMap, HeaderName, HeaderValue, IF_MATCH, IF_NONE_MATCH};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use raft_common::api::http::{ApiResponse, ProxyRequest};
use raft_common::api::protocol::{
    IDEMPOTENCY_ANSWERED_BELOW, IDEMPOTENCY_KEY, IDEMPOTENCY_SEQUENCE, RAFT_REVISION,
};
use tokio::sync::mpsc;
use tokio::sync::watch::Receiver;

use super::route::{Route, RouteFlag, RouteHandler};
use super::router::{self, RouteMatch};
use crate::api::error::StartError;
use crate::client::{Client, ClientError};
use crate::server::dashboard::{
    Dashboard, DashboardError, DashboardResource, MemberSource, PageSecret, StandaloneDashboard,
};
use crate::server::http::body::{self, RequestBody};
use crate::server::http::connections::{Connections, limit_within_rlimit};
use crate::server::http::cors::OriginPolicy;
use crate::server::http::handler::Handler;
use crate::server::http::input;
use crate::server::http::problem::{Code, Problem};
use crate::server::http::query::{Param, Query};
use crate::server::http::request_limits::RequestLimits;
use crate::server::http::response::{self, Body, Response, StreamAborted};
use crate::server::http::server;
use crate::server::http::timeouts::ConnectionState;
use crate::server::memory_budget::{DEFAULT_BUDGET_BYTES, LISTING_BYTES, MemoryBudget, Reservation};
use crate::settings::config::{self, Limits};

/// How long a node may take for the snapshot of a backup, and for each part of it.
const BACKUP_TIMEOUT: Duration = Duration::from_mins(1);

impl StandaloneDashboard {
    /// Serves until `shutdown` becomes true or its sender is dropped. Call it in a tokio runtime with I/O and
    /// time enabled.
    ///
    /// # Errors
    /// When the operating system reports an error.
    pub async fn serve(self, shutdown: Receiver<bool>) -> Result<(), DashboardError> {
        let relay = DashboardProxy {
            dashboard: Dashboard::new(MemberSource::Client(self.client.clone()), shutdown.clone()),
            origins: OriginPolicy::local(),
            requests: MemoryBudget::new(DEFAULT_BUDGET_BYTES),
            responses: MemoryBudget::new(DEFAULT_BUDGET_BYTES),
            client: self.client,
            secret: self.secret,
        };
        let connections =
            Connections::new(limit_within_rlimit(Limits::default().connections), RequestLimits::default());
        let listener = tokio::net::TcpListener::from_std(self.listener).map_err(StartError::System)?;
        server::run(listener, Arc::default(), Arc::new(relay), connections, shutdown).await;
        Ok(())
    }
}

/// Serves the page, and passes requests to the cluster.
struct DashboardProxy {
    dashboard: Dashboard,
    origins: OriginPolicy,
    requests: MemoryBudget,
    responses: MemoryBudget,
    client: Client,
    secret: Option<PageSecret>,
}

/// No path counts as unary: a browser sends few requests, and hyper handles all of them.
impl Handler for DashboardProxy {
    async fn handle(&self, parts: &Parts, body: &mut RequestBody, connection: &ConnectionState) -> Response {
        self.answer(parts, body, connection).await.unwrap_or_else(|problem| problem.response())
    }
}

impl DashboardProxy {
    async fn answer(
        &self,
        parts: &Parts,
        body: &mut RequestBody,
        connection: &ConnectionState,
    ) -> Result<Response, Problem> {
        self.origins.check_request_host(parts)?;
        if parts.method == Method::OPTIONS {
            return router::options(parts.uri.path());
        }
        let RouteMatch { route, named } = router::find(&parts.method, parts.uri.path())?;
        self.check_secret(route, parts)?;
        if let RouteHandler::Page(part) = route.run {
            return self.dashboard.serve(part, named, &parts.uri, None);
        }
        if !route.is(RouteFlag::Relayed) {
            let detail = "this is a dashboard: ask a node, whose address is on the page";
            return Err(Problem::new(Code::NotFound, detail));
        }
        if route.is(RouteFlag::Stream) {
            return self.backup(route, parts).await;
        }
        let relay = self.relay(route, parts, body, connection).await?;
        let page =
            if route.is(RouteFlag::Listing) { Some(self.responses.wait(LISTING_BYTES).await?) } else { None };
        let result = if route.id == "inspect" {
            // It is a read, and may be for one member only.
            let Query { on, node_id, consistency, timeout, .. } =
                Query::parse(parts.uri.query(), route.params)?;
            let client = timeout.map_or_else(|| self.client.clone(), |it| self.client.with_timeout(it));
            let client = client.with_consistency(consistency);
            client.inspect(on.as_deref(), node_id.as_deref(), relay.body).await
        } else {
            self.client.relay(relay).await
        };
        let result = result.map_err(problem)?;
        let reservation = self.responses.fit(page, result.body.len()).await?;
        Ok(response(result, reservation))
    }

    /// Keeps the host's other users from using the client's credentials. The page's files have no data.
    fn check_secret(&self, route: &Route, parts: &Parts) -> Result<(), Problem> {
        let is_file =
            matches!(route.run, RouteHandler::Page(DashboardResource::Document | DashboardResource::File));
        if is_file || self.secret.as_ref().is_none_or(|secret| secret.admits(parts)) {
            return Ok(());
        }
        let detail = "this dashboard has credentials: open the URL that it printed at its start, or give the \
                      token that it was started with";
        Err(Problem::new(Code::Unauthorized, detail))
    }

    /// Passes a backup on while it arrives. A backup that is incomplete or corrupt breaks the response off.
    async fn backup(&self, route: &Route, parts: &Parts) -> Result<Response, Problem> {
        let query = Query::parse(parts.uri.query(), route.params)?;
        let (to, chunks) = mpsc::channel(1);
        if parts.method != Method::HEAD {
            let client = self.client.with_consistency(query.consistency);
            let client = client.with_timeout(query.timeout.unwrap_or(BACKUP_TIMEOUT));
            let mut backup = client.backup().await.map_err(problem)?;
            tokio::spawn(async move {
                while let Ok(Some(chunk)) = backup.next().await {
                    if to.send(Ok(chunk)).await.is_err() {
                        return;
                    }
                }
                if backup.finish().is_err() {
                    drop(to.send(Err(StreamAborted)).await);
                }
            });
        }
        Ok(response::file("backup", chunks))
    }

    /// Creates the request for the node. Checks here what can be checked without a node.
    async fn relay(
        &self,
        route: &Route,
        parts: &Parts,
        body: &mut RequestBody,
        connection: &ConnectionState,
    ) -> Result<ProxyRequest, Problem> {
        let timeout = Query::parse(parts.uri.query(), route.params)?.timeout;
        let mut relay = ProxyRequest {
            // hyper removes the body from the response to a HEAD request.
            method: if parts.method == Method::HEAD { Method::GET } else { parts.method.clone() },
            target: without_timeout(parts.uri.path(), parts.uri.query()),
            content_type: None,
            body: bytes::Bytes::new(),
            write: None,
            timeout,
        };
        if route.takes.is_empty() {
            return Ok(relay);
        }
        if matches!(route.run, RouteHandler::RawPut) {
            input::has_value(&parts.headers, body)?;
        }
        let media = input::media(&parts.headers, route.media())?;
        relay.content_type = Some(media.name());
        let mut write = HeaderMap::from_iter([(IDEMPOTENCY_KEY, write_name(&parts.headers)?)]);
        for name in [IF_MATCH, IF_NONE_MATCH] {
            for value in parts.headers.get_all(&name) {
                write.append(name.clone(), value.clone());
            }
        }
        relay.write = Some(write);
        let (data, _reservation) =
            body::read(body, body::limit(config::MAX_VALUE_BYTES), &self.requests, connection).await?;
        relay.body = data;
        Ok(relay)
    }
}

/// Returns the write's idempotency key, because the client may send the write to several nodes.
fn write_name(headers: &HeaderMap) -> Result<HeaderValue, Problem> {
    if headers.contains_key(IDEMPOTENCY_SEQUENCE) || headers.contains_key(IDEMPOTENCY_ANSWERED_BELOW) {
        return Err(Problem::bad_request("the dashboard has no sessions: send numbered writes to a node"));
    }
    // Check it here, so that an invalid header is not sent to every node.
    input::session_step(headers)?;
    if let Some(key) = headers.get(IDEMPOTENCY_KEY) {
        return Ok(key.clone());
    }
    let name =
        raft_common::session::random_name().map_err(|error| Problem::new(Code::Failed, error.to_string()))?;
    HeaderValue::from_str(&name).map_err(|error| Problem::new(Code::Failed, error.to_string()))
}

/// Returns the path and query without the timeout, because the client tells each node how much time is left.
fn without_timeout(path: &str, query: Option<&str>) -> String {
    let is_timeout = |part: &&str| part.split('=').next() == Some(Param::TimeoutMs.name());
    let parts = query.into_iter().flat_map(|query| query.split('&'));
    let kept: Vec<&str> = parts.filter(|part| !is_timeout(part)).collect();
    if kept.is_empty() { path.to_owned() } else { format!("{path}?{}", kept.join("&")) }
}

/// Turns a node's response into a response.
fn response(result: ApiResponse, reservation: Option<Reservation>) -> Response {
    let mut response = Response::new(Body::from(result.body).holding(reservation));
    *response.status_mut() = StatusCode::from_u16(result.status).unwrap_or(StatusCode::BAD_GATEWAY);
    let headers = response.headers_mut();
    if let Ok(media_type) = HeaderValue::from_str(&result.content_type) {
        headers.insert(CONTENT_TYPE, media_type);
    }
    if let Some(revision) = result.revision {
        headers.insert(RAFT_REVISION, revision.into());
        headers.insert(ETAG, response::etag(revision));
    }
    headers.insert(HeaderName::from_static("x-content-type-options"), HeaderValue::from_static("nosniff"));
    response
}

/// Turns an error of the client into the problem that a node would return.
fn problem(error: ClientError) -> Problem {
    let detail = error.to_string();
    let code = match &error {
        ClientError::InvalidInput(_) => Code::BadRequest,
        ClientError::ConditionFailed { .. } => Code::ConditionFailed,
        // The page would ask for a token, but this server has one of its own, or none.
        ClientError::Problem { status: 401, .. } => Code::Forbidden,
        ClientError::Problem { code, .. } => Code::named(code).unwrap_or(Code::BadRequest),
        ClientError::Unreachable { .. } | ClientError::NoLeader { .. } => Code::NoLeader,
        ClientError::Timeout { .. } | ClientError::Unknown { .. } => Code::Timeout,
        _ => Code::Failed,
    };
    // A 401 has become a 403, to which its reason does not apply.
    let reason = error.reason().filter(|_| code != Code::Forbidden);
    let current = match error {
        ClientError::ConditionFailed { current, .. } => Some(current),
        _ => None,
    };
    Problem { reason, current, ..Problem::new(code, detail) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_parameter_is_removed_from_the_target() {
        for (query, target) in [
            (None, "/p"),
            (Some("timeout_ms=5"), "/p"),
            (Some("limit=1&timeout_ms=5&prefix=timeout_ms%3D"), "/p?limit=1&prefix=timeout_ms%3D"),
            (Some("timeout_ms_=1"), "/p?timeout_ms_=1"),
        ] {
            assert_eq!(without_timeout("/p", query), target);
        }
    }

    #[test]
    fn every_write_has_an_idempotency_key() {
        let mut headers = HeaderMap::new();
        assert_ne!(write_name(&headers).unwrap(), write_name(&headers).unwrap());
        headers.insert(IDEMPOTENCY_KEY, HeaderValue::from_static("mine"));
        assert_eq!(write_name(&headers).unwrap(), "mine");
        headers.insert(IDEMPOTENCY_KEY, HeaderValue::from_static(""));
        assert_eq!(write_name(&headers).unwrap_err().code, Code::BadRequest);
        headers.insert(IDEMPOTENCY_KEY, HeaderValue::from_static("mine"));
        headers.insert(IDEMPOTENCY_SEQUENCE, HeaderValue::from_static("1"));
        assert_eq!(write_name(&headers).unwrap_err().code, Code::BadRequest);
    }

    #[test]
    fn a_lost_response_stays_a_504() {
        let lost = ClientError::Timeout { maybe_happened: true, failures: Vec::new() };
        assert_eq!(problem(lost).code, Code::Timeout);
        let refused = ClientError::problem(413, "too_large", None, "x".into());
        assert_eq!(problem(refused), Problem::new(Code::TooLarge, "x"));
        let unauthorized =
            ClientError::problem(401, "unauthorized", Some(crate::FailureReason::NoToken), "x".into());
        assert_eq!(problem(unauthorized), Problem::new(Code::Forbidden, "x"));
        let reused =
            ClientError::problem(422, "conflict", Some(crate::FailureReason::CommandDiffers), "x".into());
        assert_eq!(problem(reused).status(), 422);
    }
}

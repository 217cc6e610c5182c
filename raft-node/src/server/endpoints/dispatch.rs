//! Dispatches requests: finds the route, authenticates the caller and calls the handler.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::header::HeaderValue;
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Request, StatusCode, Version};
use raft_common::api::protocol::frames::CallHead;
use raft_common::network::tls;
use raft_common::system::text;
use raft_core::types::NodeId;
use tokio::sync::watch::Receiver;

use super::fast_calls::{self, FastCall};
use super::json_request::{JsonRequest, in_path_or_query};
use super::request_metrics::{self, RequestMetrics};
use super::route::{JsonHandler, Route, RouteFlag, RouteHandler};
use super::router::{self, RouteMatch};
use super::routes::ROUTES;
use super::{accept_peer, store};
use crate::node::access::Credentials;
use crate::node::{AuthorizedNode, Key, Node, SessionStep};
use crate::server::dashboard::{self, Dashboard, MemberSource};
use crate::server::etcd::Etcd;
use crate::server::http::body::{self, RequestBody};
use crate::server::http::connections::Connections;
use crate::server::http::cors::{CorsAccess, OriginPolicy};
use crate::server::http::handler::{CallFuture, Handler, requests_upgrade};
use crate::server::http::input::{self, MediaType};
use crate::server::http::problem::{Code, Problem};
use crate::server::http::query::{Param, Query};
use crate::server::http::response::{self, Body, Response};
use crate::server::http::route_metrics;
use crate::server::http::timeouts::ConnectionState;
use crate::server::memory_budget::{MemoryBudgets, Reservation};
use crate::settings::features;

/// Everything that handlers need.
pub(super) struct Api {
    pub(super) node: Node,
    pub(super) budgets: MemoryBudgets,
    pub(super) request_metrics: RequestMetrics,
    pub(super) connections: Arc<Connections>,
    pub(super) max_value: usize,
    /// The paths of the rows with [`RouteFlag::Stream`].
    streams: Vec<&'static str>,
    origins: Arc<OriginPolicy>,
    pub(super) etcd: Etcd,
    dashboard: Dashboard,
}

/// A request that a handler works on.
pub(crate) struct RequestContext<'a> {
    pub(super) api: &'a Api,
    pub(super) node: &'a AuthorizedNode,
    pub(super) route: &'static Route,
    parts: &'a Parts,
    body: &'a mut RequestBody,
    connection: &'a ConnectionState,
    /// The last part of the path: a key, node id or file name, still percent-encoded.
    named: &'a str,
}

impl Api {
    /// Event streams end when `shutdown` becomes true.
    pub(super) fn new(node: Node, connections: Arc<Connections>, shutdown: Receiver<bool>) -> Api {
        let budgets =
            MemoryBudgets::new(node.config().limits.buffer_mib << 20, node.config().request_timeout);
        let origins = Arc::new(OriginPolicy::of_node(node.config()).following(node.subscribe_members()));
        let streams = ROUTES.iter().filter(|route| route.is(RouteFlag::Stream));
        Api {
            etcd: Etcd::new(&node, &origins, &budgets),
            budgets,
            request_metrics: RequestMetrics::new(),
            connections,
            max_value: node.config().max_value_bytes,
            streams: streams.map(|route| route.path).collect(),
            origins,
            dashboard: Dashboard::new(MemberSource::Node(node.clone()), shutdown),
            node,
        }
    }

    /// Calls the handler.
    async fn dispatch(&self, mut call: RequestContext<'_>) -> Result<Response, Problem> {
        match call.route.run {
            RouteHandler::Set => store::set(&mut call).await,
            RouteHandler::Get => store::get(&call).await,
            RouteHandler::RawPut => store::raw_put(&mut call).await,
            RouteHandler::RawGet => store::raw_get(&call).await,
            RouteHandler::Json(handler) => Box::pin(call.run_json_handler(handler)).await,
            RouteHandler::Http(handler) => handler(&mut call).await,
            RouteHandler::Page(_) if !features::DASHBOARD => Err(dashboard::missing()),
            RouteHandler::Page(part) => {
                self.dashboard.serve(part, call.named, &call.parts.uri, Some(call.node))
            }
            RouteHandler::Upgrade => Err(Problem::bad_request(
                "only members of the cluster use this path, with the header `Upgrade: raft`",
            )),
        }
    }

    /// Answers a request without checking its host and its credentials.
    pub(super) async fn handle_unauthenticated(
        &self,
        route: &'static Route,
        parts: &Parts,
        body: &mut RequestBody,
        connection: &ConnectionState,
    ) -> Response {
        let node = &self.node.as_probe();
        let call = RequestContext { api: self, node, route, parts, body, connection, named: "" };
        self.finish(Some(route), parts, self.dispatch(call).await, connection)
    }

    /// Adds the cause of a timeout, if it is known.
    pub(super) fn with_cause(&self, mut problem: Problem) -> Problem {
        if problem.code == Code::Timeout && self.node.is_catching_up() {
            problem.detail += ". This node is still catching up with the cluster: use another member";
        }
        problem
    }

    /// Completes and records the response to a request.
    fn finish(
        &self,
        route: Option<&Route>,
        parts: &Parts,
        result: Result<Response, Problem>,
        connection: &ConnectionState,
    ) -> Response {
        let mut response = result.unwrap_or_else(|problem| {
            let mut problem = self.with_cause(problem);
            problem.detail += Cow::from(self.node.error_suffix(problem.reason));
            connection.bounds().counted(&problem).response()
        });
        let pages = route.map_or(CorsAccess::Own, |route| route.pages);
        self.origins.add_cors_headers(pages, &parts.headers, &mut response);
        self.count(route, response.status(), connection.taken());
        response
    }

    /// Records an answered request.
    pub(super) fn count(&self, route: Option<&Route>, status: StatusCode, took: Duration) {
        let is_long_poll = route.is_some_and(|route| route.is(RouteFlag::LongPoll));
        if is_long_poll {
            return self.request_metrics.count(route, status, None);
        }
        self.request_metrics.count(route, status, Some(took));
        let slow = &self.node.node_metrics().slow;
        route_metrics::log_if_slow(slow, request_metrics::named(route), status.as_u16(), took);
    }
}

impl Handler for Api {
    fn is_unary(&self, path: &str) -> bool {
        !self.streams.iter().any(|stream| path.starts_with(stream)) && !Etcd::is_long(path)
    }

    fn accepts_http2(&self) -> bool {
        self.etcd.accepts_connections()
    }

    async fn until_http2_refused(&self) {
        self.etcd.until_refusing_connections().await;
    }

    fn render_refusal(&self, parts: &Parts, refusal: &Problem) -> Option<Response> {
        Etcd::render_refusal(parts, refusal)
    }

    fn is_exempt_from_connection_limit(&self, path: &str) -> bool {
        ROUTES.iter().any(|route| route.path == path && route.is(RouteFlag::Urgent))
    }

    fn handle_fast_call<'a>(
        &'a self,
        call: &CallHead<'_>,
        body: &Bytes,
        caller: &'a tls::Caller,
        authorization: Option<&'a HeaderValue>,
    ) -> Option<CallFuture<'a>> {
        let call = FastCall::read(call, body)?;
        let route = call.route()?;
        let credentials = Credentials { authorization, certificate: Some(caller) };
        Some(Box::pin(fast_calls::answer(self, call, route, credentials)))
    }

    async fn handle(&self, parts: &Parts, body: &mut RequestBody, connection: &ConnectionState) -> Response {
        if parts.version == Version::HTTP_2 && Etcd::is_grpc(parts) {
            return Box::pin(self.etcd.serve_grpc(parts, body, connection)).await;
        }
        if parts.method == Method::OPTIONS {
            let path = parts.uri.path();
            let pages = |method: &Method| router::pages(method, path).or(Etcd::pages(path));
            let allowed = self.origins.preflight(parts, pages);
            let response = allowed.map_or_else(|| router::options(path), Ok);
            let response = response.unwrap_or_else(|problem| problem.response());
            self.count(None, response.status(), connection.taken());
            return response;
        }
        let RouteMatch { route, named } = match router::find(&parts.method, parts.uri.path()) {
            Ok(found) => found,
            Err(_) if Etcd::has(parts.uri.path()) => {
                return Box::pin(self.etcd.answer(parts, body, connection)).await;
            }
            Err(problem) => return self.finish(None, parts, Err(problem), connection),
        };
        if matches!(route.run, RouteHandler::Upgrade) && requests_upgrade(&parts.headers, "raft") {
            let request = Request::from_parts(parts.clone(), std::mem::take(body));
            let accepted = Box::pin(accept_peer::accept(request, &self.node)).await;
            return accepted.unwrap_or_else(|problem| problem.response());
        }
        let admitted = match self.origins.check_request_host(parts) {
            Ok(()) => self.node.admit(Credentials::of(parts), route.need).await.map_err(Problem::from),
            Err(problem) => Err(problem),
        };
        let response = match admitted {
            Ok(node) => {
                let call = RequestContext { api: self, node: &node, route, parts, body, connection, named };
                self.dispatch(call).await
            }
            Err(problem) => Err(problem),
        };
        self.finish(Some(route), parts, response, connection)
    }
}

impl RequestContext<'_> {
    /// Reads the request for a handler that needs no HTTP, and sends the handler's document.
    async fn run_json_handler(&mut self, handler: JsonHandler) -> Result<Response, Problem> {
        if self.route.is(RouteFlag::Listing) {
            return Box::pin(self.run_listing_handler(handler)).await;
        }
        if self.route.takes.is_empty() && self.parts.method == Method::POST {
            self.api.origins.check_empty_post(self.headers())?;
        }
        let query = self.query()?;
        let session = self.session()?;
        let (body, _reservation) = match self.route.takes[..] {
            [] => (Bytes::new(), None),
            _ => self.body().await.map(|(body, _, reservation)| (body, reservation))?,
        };
        let request = JsonRequest { node: self.node, named: self.named, query, body, session };
        let body = Body::from(handler(request).await?);
        if self.route.is(RouteFlag::Numbered) {
            return Ok(response::json(self.budgeted(body)?));
        }
        // A report may exceed the budget, so it waits for memory.
        let reservation = self.api.budgets.responses.fit(None, body.len()).await?;
        Ok(response::json(body.holding(reservation)))
    }

    /// Reserves memory for a response without waiting: from the budget of results if the route is a write.
    pub(super) fn budgeted(&self, body: Body) -> Result<Body, Problem> {
        let reservation = match self.route.is(RouteFlag::Numbered) {
            true => self.api.budgets.reserve_result(body.len())?,
            false => self.api.budgets.responses.take(body.len())?,
        };
        Ok(body.holding(reservation))
    }

    async fn run_listing_handler(&self, handler: JsonHandler) -> Result<Response, Problem> {
        let node = self.node;
        let named = self.named;
        let read = || async {
            let request =
                JsonRequest { node, named, query: self.query()?, body: Bytes::new(), session: None };
            Ok::<_, Problem>(Body::from(handler(request).await?))
        };
        let (body, reservation) = self.api.budgets.listing(read, Body::len).await?;
        Ok(response::json(body.holding(reservation)))
    }

    /// Parses the query. Parameters that the row does not have are errors.
    pub(super) fn query(&self) -> Result<Query, Problem> {
        Query::parse(self.parts.uri.query(), self.route.params)
    }

    /// Returns the query as the client sent it.
    pub(super) fn raw_query(&self) -> &str {
        self.parts.uri.query().unwrap_or_default()
    }

    /// Reads the headers that make a retried write take effect only once.
    fn session(&self) -> Result<Option<SessionStep>, Problem> {
        if self.route.is(RouteFlag::Numbered) { input::session_step(self.headers()) } else { Ok(None) }
    }

    /// Whether the response has a body. The response to a HEAD request has none.
    pub(super) fn wants_body(&self) -> bool {
        self.parts.method != Method::HEAD
    }

    /// Refuses a caller that claims to be this member, and is not.
    pub(super) async fn check_member(&self, node: &NodeId) -> Result<(), Problem> {
        accept_peer::check_member(self.node.handle(), &self.parts.headers, &self.parts.extensions, node).await
    }

    /// Refuses a raw value without a body.
    pub(super) fn check_has_value(&self) -> Result<(), Problem> {
        input::has_value(self.headers(), self.body)
    }

    /// Returns the headers.
    pub(super) fn headers(&self) -> &HeaderMap {
        &self.parts.headers
    }

    /// Returns the key from the path or the query.
    pub(super) fn key(&self, query: &Query) -> Result<Key, Problem> {
        input::key(&in_path_or_query("key", self.named, Param::Key, query.key.as_deref())?)
    }

    /// Reads a body that has one of the row's media types.
    pub(super) async fn body(&mut self) -> Result<(Bytes, MediaType, Option<Reservation>), Problem> {
        let media = input::media(&self.parts.headers, self.route.media())?;
        let limit = body::limit(self.api.max_value);
        let (data, reservation) =
            body::read(self.body, limit, &self.api.budgets.requests, self.connection).await?;
        Ok((as_utf8(data, media), media, reservation))
    }
}

/// Decodes a JSON body. The parser validates the result, and explains a body that is not text.
pub(super) fn as_utf8(body: Bytes, media: MediaType) -> Bytes {
    // No byte-order mark begins with ASCII, so the usual body is not read twice.
    if media != MediaType::Json || body.first().is_none_or(u8::is_ascii) {
        return body;
    }
    match text::decode(&body) {
        Ok(Cow::Borrowed(text)) => body.slice_ref(text.as_bytes()),
        Ok(Cow::Owned(text)) => text.into(),
        Err(_) => body,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state<F: Future>(
        _: impl FnOnce(&'static Api, &'static Parts, &'static mut RequestBody, &'static ConnectionState) -> F,
    ) -> usize {
        size_of::<F>()
    }

    /// It is copied several times for each request.
    #[test]
    fn the_state_of_a_request_is_small() {
        let size = state(|api, parts, body, connection| api.handle(parts, body, connection));
        assert!(size <= 1200, "{size} bytes: put what is rare into a box");
    }
}

//! Answers requests: finds the route, checks the access and calls the handler.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::header::{AUTHORIZATION, CONNECTION, HeaderValue, UPGRADE};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Request, StatusCode};
use raft_core::access::TokenRole;
use raft_core::types::NodeId;
use tokio::sync::watch::Receiver;

use super::asked::{Asked, in_path_or_query};
use super::quick::{self, Quick};
use super::requests::{self, Requests};
use super::route::{JsonHandler, Mark, Need, Route, Run};
use super::router::{self, Found};
use super::routes::ROUTES;
use super::{accept, store};
use crate::api::protocol::calls::CallHead;
use crate::node::access::Caller;
use crate::node::{Key, Node, SessionStep};
use crate::server::dashboard::{self, Dashboard};
use crate::server::etcd::Etcd;
use crate::server::http::body::{self, RequestBody};
use crate::server::http::budget::{Budgets, Grant, LISTING};
use crate::server::http::connections::Connections;
use crate::server::http::deadlines::Activity;
use crate::server::http::handler::{Answering, Handler, Http2, asks_for};
use crate::server::http::input::{self, Media};
use crate::server::http::origins::{Origins, Pages};
use crate::server::http::problem::Problem;
use crate::server::http::query::{Param, Query};
use crate::server::http::reply::{self, Body, Response};
use crate::server::http::tally;
use crate::settings::features;
use crate::system::text;

/// Everything that handlers need.
pub(super) struct Api {
    pub(super) node: Node,
    pub(super) budgets: Budgets,
    pub(super) answered: Requests,
    pub(super) connections: Arc<Connections>,
    pub(super) max_value: usize,
    /// The paths of the rows with [`Mark::Stream`].
    streams: Vec<&'static str>,
    origins: Arc<Origins>,
    pub(super) etcd: Etcd,
    dashboard: Dashboard,
}

/// A request that a handler works on.
pub(crate) struct Call<'a> {
    pub(super) api: &'a Api,
    /// The node, for what the caller may do.
    pub(super) node: &'a Node,
    pub(super) route: &'static Route,
    parts: &'a Parts,
    body: &'a mut RequestBody,
    activity: &'a Activity,
    /// The last part of the path: a key, node id or file name, still percent-encoded.
    named: &'a str,
}

impl Api {
    /// Event streams end when `shutdown` becomes true.
    pub(super) fn new(node: Node, connections: Arc<Connections>, shutdown: Receiver<bool>) -> Api {
        let budgets = Budgets::new(node.config().limits.buffer_mib << 20);
        let origins = Arc::new(Origins::of_node(node.config()).following(node.subscribe_members()));
        Api {
            etcd: Etcd::new(&node, &origins, &budgets),
            budgets,
            answered: Requests::new(),
            connections,
            max_value: node.config().max_value_bytes,
            streams: ROUTES.iter().filter(|route| route.is(Mark::Stream)).map(|route| route.path).collect(),
            origins,
            dashboard: Dashboard::of_node(&node, shutdown),
            node,
        }
    }

    /// Calls the handler.
    async fn dispatch(&self, mut call: Call<'_>) -> Result<Response, Problem> {
        match call.route.run {
            Run::Set => store::set(&mut call).await,
            Run::Get => store::get(&call).await,
            Run::RawPut => store::raw_put(&mut call).await,
            Run::RawGet => store::raw_get(&call).await,
            Run::Json(handler) => Box::pin(call.answer_json(handler)).await,
            Run::Http(handler) => handler(&mut call).await,
            Run::Page(_) if !features::DASHBOARD => Err(dashboard::missing()),
            Run::Page(part) => self.dashboard.serve(part, call.named, &call.parts.uri, Some(call.node)),
            Run::Upgrade => Err(Problem::bad_request(
                "only members of the cluster use this path, with the header `Upgrade: raft`",
            )),
        }
    }

    /// Checks that a caller with this header `Authorization` has what the endpoint needs. Returns the node
    /// with the caller's rights.
    pub(super) async fn admit(
        &self,
        authorization: Option<&HeaderValue>,
        need: Need,
    ) -> Result<Node, Problem> {
        let (role, is_about_all) = match need {
            Need::Nothing | Need::Member => return Ok(self.node.as_caller(Caller::Nobody)),
            Need::Token(role) => (role, false),
            Need::Backup => (TokenRole::Backup, true),
            Need::Operator => (TokenRole::Admin, true),
        };
        Ok(self.node.admit(authorization, role, is_about_all).await?)
    }

    /// Completes and records the answer to a request.
    fn finish(
        &self,
        route: Option<&Route>,
        parts: &Parts,
        answer: Result<Response, Problem>,
        activity: &Activity,
    ) -> Response {
        let mut response = answer.unwrap_or_else(|problem| activity.bounds().counted(&problem).response());
        self.origins.let_read(route.map_or(Pages::Own, |route| route.pages), &parts.headers, &mut response);
        self.count(route, response.status(), activity.taken());
        response
    }

    /// Records an answered request.
    pub(super) fn count(&self, route: Option<&Route>, status: StatusCode, took: Duration) {
        self.answered.count(route, status, took);
        tally::tell_if_slow(&self.node.figures().slow, || requests::named(route), status.as_u16(), took);
    }
}

impl Handler for Api {
    fn is_short(&self, path: &str) -> bool {
        !self.streams.iter().any(|stream| path.starts_with(stream)) && !Etcd::is_long(path)
    }

    fn http2(&self) -> Option<&dyn Http2> {
        self.etcd.grpc()
    }

    fn always_answers(&self, path: &str) -> bool {
        ROUTES.iter().any(|route| route.path == path && route.is(Mark::Urgent))
    }

    fn answer_call<'a>(
        &'a self,
        call: &CallHead<'_>,
        body: &Bytes,
        authorization: Option<&'a HeaderValue>,
    ) -> Option<Answering<'a>> {
        let call = Quick::read(call, body)?;
        let route = call.route()?;
        Some(Box::pin(quick::answer(self, call, route, authorization)))
    }

    async fn handle(&self, parts: &Parts, body: &mut RequestBody, activity: &Activity) -> Response {
        if parts.method == Method::OPTIONS {
            let path = parts.uri.path();
            let pages = |method: &Method| router::pages(method, path).or(Etcd::pages(path));
            let allowed = self.origins.preflight(parts, pages);
            let answer = allowed.map_or_else(|| router::options(path), Ok);
            let answer = answer.unwrap_or_else(|problem| problem.response());
            self.count(None, answer.status(), activity.taken());
            return answer;
        }
        let Found { route, named } = match router::find(&parts.method, parts.uri.path()) {
            Ok(found) => found,
            Err(_) if Etcd::has(parts.uri.path()) => {
                return Box::pin(self.etcd.answer(parts, body, activity)).await;
            }
            Err(problem) => return self.finish(None, parts, Err(problem), activity),
        };
        if matches!(route.run, Run::Upgrade) && asks_for_stream(&parts.headers) {
            let request = Request::from_parts(parts.clone(), std::mem::take(body));
            return Box::pin(take_over(request, &self.node)).await;
        }
        let admitted = match self.origins.check_name(parts) {
            Ok(()) => self.admit(parts.headers.get(AUTHORIZATION), route.need).await,
            Err(problem) => Err(problem),
        };
        let answer = match admitted {
            Ok(node) => {
                self.dispatch(Call { api: self, node: &node, route, parts, body, activity, named }).await
            }
            Err(problem) => Err(problem),
        };
        self.finish(Some(route), parts, answer, activity)
    }
}

fn asks_for_stream(headers: &HeaderMap) -> bool {
    let named = |name| headers.get_all(name).iter().map(HeaderValue::as_bytes);
    asks_for(b"raft", named(UPGRADE), named(CONNECTION))
}

async fn take_over(request: Request<RequestBody>, node: &Node) -> Response {
    match accept::accept(request, node).await {
        Ok(granted) => granted.map(|()| Body::default()),
        Err(problem) => problem.response(),
    }
}

impl Call<'_> {
    /// Reads the request for a handler that needs no HTTP, and sends the handler's document.
    async fn answer_json(&mut self, handler: JsonHandler) -> Result<Response, Problem> {
        let query = self.query()?;
        let session = self.session()?;
        let (body, _grant) = match self.route.takes[..] {
            [] => (Bytes::new(), None),
            _ => self.body().await.map(|(body, _, grant)| (body, grant))?,
        };
        let answers = &self.api.budgets.answers;
        let page = if self.route.is(Mark::Listing) { Some(answers.wait(LISTING).await?) } else { None };
        let body =
            Body::from(handler(Asked { node: self.node, named: self.named, query, body, session }).await?);
        let grant = answers.fit(page, body.len())?;
        Ok(reply::json(body.holding(grant)))
    }

    /// Parses the query. Parameters that the row does not have are errors.
    pub(super) fn query(&self) -> Result<Query, Problem> {
        Query::parse(self.parts.uri.query(), self.route.params)
    }

    /// Reads the headers that make a repeated write take effect only once.
    fn session(&self) -> Result<Option<SessionStep>, Problem> {
        if self.route.is(Mark::Numbered) { input::session_step(self.headers()) } else { Ok(None) }
    }

    /// Whether the response has a body. The response to a HEAD request has none.
    pub(super) fn wants_body(&self) -> bool {
        self.parts.method != Method::HEAD
    }

    /// Refuses a caller that claims to be this member, and is not.
    pub(super) fn check_member(&self, node: &NodeId) -> Result<(), Problem> {
        accept::check_member(self.node, &self.parts.headers, &self.parts.extensions, node)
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
    pub(super) async fn body(&mut self) -> Result<(Bytes, Media, Option<Grant>), Problem> {
        let media = input::media(&self.parts.headers, self.route.media())?;
        let limit = body::limit(self.api.max_value);
        let (data, grant) = body::read(self.body, limit, &self.api.budgets.requests, self.activity).await?;
        Ok((as_utf8(data, media), media, grant))
    }
}

/// Converts JSON that is in another encoding.
pub(super) fn as_utf8(body: Bytes, media: Media) -> Bytes {
    if media == Media::Json { text::to_utf8(body) } else { body }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state<F: Future>(
        _: impl FnOnce(&'static Api, &'static Parts, &'static mut RequestBody, &'static Activity) -> F,
    ) -> usize {
        size_of::<F>()
    }

    /// It is copied several times for each request.
    #[test]
    fn the_state_of_a_request_is_small() {
        let size = state(|api, parts, body, activity| api.handle(parts, body, activity));
        assert!(size <= 1200, "{size} bytes: put what is rare into a box");
    }
}

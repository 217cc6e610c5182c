//! Serves the requests of the program that embeds the node, without a socket. It uses the routes and handlers
//! of HTTP.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use raft_common::api::http::parts_of;

use super::json_request::{JsonRequest, JsonResult};
use super::route::{Route, RouteFlag, RouteHandler};
use super::router::{self, RouteMatch};
use crate::api::Request;
use crate::api::error::RequestError;
use crate::node::{AuthorizedNode, Consistency, SessionStep};
use crate::server::http::query::{Param, Query};
use crate::server::store_json::operations::OperationSpec;
use crate::server::store_json::{ConditionalWrite, write_if, wrong};

/// A request whose row is known, and whose query is parsed.
pub(crate) struct InProcessRequest<'a> {
    route: &'static Route,
    named: &'a str,
    query: Query,
    body: Bytes,
}

impl<'a> InProcessRequest<'a> {
    /// # Errors
    /// `Invalid` for a bad query, and for an endpoint that does not exist or needs HTTP.
    pub(crate) fn new(request: Request<'a>) -> Result<InProcessRequest<'a>, RequestError> {
        let (method, target, json) = parts_of(request);
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let is_local = |route: &Route| {
            matches!(route.run, RouteHandler::Json(_)) || OperationSpec::at(route.path).is_some()
        };
        let Ok(RouteMatch { route, named }) = router::find(&method, path) else {
            let what = if method == Method::GET { "read".to_owned() } else { format!("write {method}") };
            return Err(wrong(format!("there is no {what} {path}")));
        };
        if !is_local(route) {
            return Err(wrong(format!("{method} {path} is not offered as a request: {}", instead_of(route))));
        }
        // The options of the call have these. Their consistency does not apply to a transaction.
        let may_write = route.is(RouteFlag::Numbered);
        let is_in_call = |param| {
            matches!(param, Param::TimeoutMs | Param::LongTimeoutMs)
                || (!may_write && param == Param::Consistency)
        };
        let known: Vec<Param> = route.params.iter().copied().filter(|param| !is_in_call(*param)).collect();
        let query = Query::parse(Some(query), &known).map_err(|problem| wrong(problem.detail))?;
        Ok(InProcessRequest { route, named, query, body: Bytes::copy_from_slice(json.as_bytes()) })
    }

    /// Whether the request is a write that needs a number in a session, so that it can be repeated.
    pub(crate) fn is_numbered(&self) -> bool {
        self.route.is(RouteFlag::Numbered)
    }

    pub(crate) async fn answer(
        &self,
        node: &AuthorizedNode,
        consistency: Consistency,
        timeout: Option<Duration>,
        session: Option<SessionStep>,
    ) -> JsonResult {
        let consistency = if self.is_numbered() { self.query.consistency } else { consistency };
        let query = Query { consistency, timeout, ..self.query.clone() };
        let request = JsonRequest { node, named: self.named, query, body: self.body.clone(), session };
        if let RouteHandler::Json(handler) = self.route.run {
            return handler(request).await;
        }
        // Over HTTP, the operations of the store also read conditions from headers.
        let operation = OperationSpec::at(self.route.path).expect("`new` accepts no other rows");
        write_if(node, ConditionalWrite::read(&request.body, operation)?, request.write_options()).await
    }
}

/// Says how a program gets the response of an endpoint that needs HTTP.
fn instead_of(route: &Route) -> &'static str {
    match route.path.split('/').nth(2) {
        Some("get" | "raw" | "state_machine") => "use the calls that set and get a key, or GET /api/keys",
        Some("propose" | "query") => "use the calls that propose and query",
        Some("changes") => "use the call that waits for changes",
        Some("watch") => "use the call that watches",
        _ => "send it with an HTTP client",
    }
}

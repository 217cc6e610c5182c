//! Answers the requests of the program in which the node runs, without a socket. The rows and handlers are
//! those of HTTP.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;

use super::asked::{Answer, Asked};
use super::route::{Mark, Route, Run};
use super::router::{self, Found};
use crate::api::Request;
use crate::api::error::RequestError;
use crate::node::{Consistency, Node, SessionStep};
use crate::server::http::query::{Param, Query};
use crate::server::store_json::operations::Described;
use crate::server::store_json::{Conditional, write_if, wrong};

/// A request whose row is known, and whose query is parsed.
pub(crate) struct Local<'a> {
    route: &'static Route,
    named: &'a str,
    query: Query,
    body: Bytes,
}

impl<'a> Local<'a> {
    /// # Errors
    /// `Invalid` for a bad query, and for an endpoint that does not exist or needs HTTP.
    pub(crate) fn new(request: Request<'a>) -> Result<Local<'a>, RequestError> {
        let (method, target, json) = request.parts();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let is_local =
            |route: &Route| matches!(route.run, Run::Json(_)) || Described::at(route.path).is_some();
        let Ok(Found { route, named }) = router::find(&method, path) else {
            let what = if method == Method::GET { "read".to_owned() } else { format!("write {method}") };
            return Err(wrong(format!("there is no {what} {path}")));
        };
        if !is_local(route) {
            return Err(wrong(format!("{method} {path} is not offered as a request: {}", instead_of(route))));
        }
        // The options of the call have these.
        let in_call = [Param::Consistency, Param::TimeoutMs, Param::LongTimeoutMs];
        let known: Vec<Param> =
            route.params.iter().copied().filter(|param| !in_call.contains(param)).collect();
        let query = Query::parse(Some(query), &known).map_err(|problem| wrong(problem.detail))?;
        Ok(Local { route, named, query, body: Bytes::copy_from_slice(json.as_bytes()) })
    }

    /// Whether the request is a write that needs a number in a session, so that it can be repeated.
    pub(crate) fn is_numbered(&self) -> bool {
        self.route.is(Mark::Numbered)
    }

    pub(crate) async fn answer(
        &self,
        node: &Node,
        consistency: Consistency,
        timeout: Option<Duration>,
        session: Option<SessionStep>,
    ) -> Answer {
        let query = Query { consistency, timeout, ..self.query.clone() };
        let asked = Asked { node, named: self.named, query, body: self.body.clone(), session };
        if let Run::Json(handler) = self.route.run {
            return handler(asked).await;
        }
        // Over HTTP, the operations of the store also read conditions from headers.
        let operation = Described::at(self.route.path).expect("`new` accepts no other rows");
        write_if(node, Conditional::read(&asked.body, operation)?, asked.write_options()).await
    }
}

/// Says how a program gets the answer of an endpoint that needs HTTP.
fn instead_of(route: &Route) -> &'static str {
    match route.path.split('/').nth(2) {
        Some("get" | "raw" | "state_machine") => "use the calls that set and get a key, or GET /api/keys",
        Some("propose" | "query") => "use the calls that propose and query",
        Some("watch") => "use the call that watches",
        _ => "send it with an HTTP client",
    }
}

//! Answers the requests of the program in which the node runs, without a socket. The rows and handlers are
//! those of HTTP.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;

use super::asked::{Answer, Asked};
use super::route::{Mark, Route, Run};
use super::router::{self, Found};
use crate::api::Request;
use crate::error::RequestError;
use crate::http::query::{Param, Query};
use crate::node::{Consistency, Node, SessionStep, WriteOptions};
use crate::store_json;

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
        let is_local = |found: &Found<'_>| {
            matches!(found.route.run, Run::Json(_))
                || found.route.is(Mark::Conditional) && method == Method::POST
        };
        let Some(Found { route, named }) = router::find(&method, path).ok().filter(is_local) else {
            let what = if method == Method::GET { "read".to_owned() } else { format!("write {method}") };
            return Err(RequestError::Invalid(format!("there is no {what} {path}")));
        };
        // The options of the call have these.
        let in_call = [Param::Consistency, Param::TimeoutMs, Param::LongTimeoutMs];
        let known: Vec<Param> =
            route.params.iter().copied().filter(|param| !in_call.contains(param)).collect();
        let query = Query::parse(Some(query), &known)
            .map_err(|problem| RequestError::Invalid(problem.detail.into()))?;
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
        let Run::Json(handler) = self.route.run else {
            return store_json::change(
                node,
                &Method::POST,
                self.route.path,
                &self.body,
                WriteOptions { session, timeout },
            )
            .await;
        };
        let query = Query { consistency, timeout, ..self.query.clone() };
        handler(Asked { node, named: self.named, query, body: self.body.clone(), session }).await
    }
}

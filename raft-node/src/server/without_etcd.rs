//! Replaces the module `etcd` in a build without that feature.

use std::sync::Arc;

use hyper::http::request::Parts;

use crate::node::Node;
use crate::server::http::body::RequestBody;
use crate::server::http::cors::{CorsAccess, OriginPolicy};
use crate::server::http::problem::{Code, Problem};
use crate::server::http::response::Response;
use crate::server::http::route_metrics::RouteMetrics;
use crate::server::http::timeouts::ConnectionState;
use crate::server::memory_budget::MemoryBudgets;

/// Tells etcd's clients why they get no responses.
pub(crate) struct Etcd;

impl Etcd {
    pub(crate) fn new(_: &Node, _: &Arc<OriginPolicy>, _: &MemoryBudgets) -> Etcd {
        Etcd
    }

    pub(crate) fn has(path: &str) -> bool {
        path == "/version" || path.starts_with("/v3/") || path.starts_with("/v3beta/")
    }

    pub(crate) fn is_long(_: &str) -> bool {
        false
    }

    pub(crate) fn pages(_: &str) -> Option<CorsAccess> {
        None
    }

    pub(crate) async fn answer(&self, _: &Parts, _: &mut RequestBody, _: &ConnectionState) -> Response {
        Problem::new(Code::NotFound, "this node was built without the feature `etcd`").response()
    }

    pub(crate) fn is_grpc(_: &Parts) -> bool {
        false
    }

    pub(crate) async fn serve_grpc(
        &self,
        parts: &Parts,
        body: &mut RequestBody,
        connection: &ConnectionState,
    ) -> Response {
        self.answer(parts, body, connection).await
    }

    pub(crate) fn render_refusal(_: &Parts, _: &Problem) -> Option<Response> {
        None
    }

    pub(crate) fn accepts_connections(&self) -> bool {
        true
    }

    pub(crate) async fn until_refusing_connections(&self) {
        std::future::pending().await
    }

    pub(crate) fn route_metrics(&self) -> Vec<(&'static str, &RouteMetrics)> {
        Vec::new()
    }
}

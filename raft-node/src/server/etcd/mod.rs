//! etcd's v3 API on the node's own port, over gRPC and as JSON. The crate `raft-etcd` translates the calls.
//! This module gives it the node, and speaks with the clients.
//!
//! | files | do |
//! | --- | --- |
//! | `grpc`, `gateway` | serve a call in gRPC, and in JSON |
//! | `methods` | has the table of all calls, which both use |
//! | `watch`, `leases`, `locks`, `cluster`, `snapshot`, `auth` | answer calls beyond the store |
//! | `call`, `errors` | run a call's commands and queries on the node, and name its errors as etcd does |
//! | `codec` | encodes messages, and passes those of streams |
//! | `request_size` | bounds the memory for decoding a request |
//! | `service` | has what all calls share |

mod auth;
mod call;
mod cluster;
mod codec;
mod errors;
mod gateway;
mod grpc;
mod leases;
mod locks;
mod methods;
mod request_size;
mod service;
mod snapshot;
mod watch;

use std::sync::Arc;

use hyper::http::request::Parts;

use crate::node::Node;
use crate::server::http::body::RequestBody;
use crate::server::http::cors::{CorsAccess, OriginPolicy};
use crate::server::http::problem::Problem;
use crate::server::http::response::Response;
use crate::server::http::route_metrics::RouteMetrics;
use crate::server::http::timeouts::ConnectionState;
use crate::server::memory_budget::MemoryBudgets;
use codec::Format;
use methods::ResolvedMethod;
use service::Service;

/// etcd's API of a node. `without_etcd.rs` has the same functions.
pub(crate) struct Etcd(Arc<Service>);

impl Etcd {
    pub(crate) fn new(node: &Node, origins: &Arc<OriginPolicy>, budgets: &MemoryBudgets) -> Etcd {
        Etcd(Arc::new(Service::new(node.clone(), Arc::clone(origins), budgets.clone())))
    }

    /// Whether this is a path of the JSON gateway.
    pub(crate) fn has(path: &str) -> bool {
        path == "/version" || ["/v3/", "/v3beta/", "/v2/"].iter().any(|prefix| path.starts_with(prefix))
    }

    /// Whether a call to this path is answered with a stream, or after any time.
    pub(crate) fn is_long(path: &str) -> bool {
        if Etcd::has(path) {
            return gateway::find(path).is_long();
        }
        !path.starts_with("/api/") && ResolvedMethod::at(path.as_bytes(), Format::Grpc).is_long()
    }

    /// Returns which web pages may use a path of the gateway.
    pub(crate) fn pages(path: &str) -> Option<CorsAccess> {
        Etcd::has(path).then_some(gateway::PAGES)
    }

    /// Handles a request to a path of the gateway.
    pub(crate) async fn answer(
        &self,
        parts: &Parts,
        body: &mut RequestBody,
        connection: &ConnectionState,
    ) -> Response {
        gateway::answer(&self.0, parts, body, connection).await
    }

    /// Whether a request is a gRPC call.
    pub(crate) fn is_grpc(parts: &Parts) -> bool {
        grpc::is_call(parts)
    }

    /// Handles a gRPC call.
    pub(crate) fn serve_grpc(
        &self,
        parts: &Parts,
        body: &mut RequestBody,
        connection: &ConnectionState,
    ) -> impl Future<Output = Response> {
        grpc::answer(&self.0, parts, body, connection)
    }

    /// Converts the HTTP server's refusal of a request, if that is a gRPC call.
    pub(crate) fn render_refusal(parts: &Parts, refusal: &Problem) -> Option<Response> {
        grpc::is_call(parts).then(|| grpc::refusal(refusal))
    }

    /// Whether gRPC clients should connect to this node. They fail over only if they cannot.
    pub(crate) fn accepts_connections(&self) -> bool {
        self.0.node.is_serving()
    }

    /// Returns once [`Etcd::accepts_connections`] is false.
    pub(crate) async fn until_refusing_connections(&self) {
        self.0.node.until_not_serving().await;
    }

    /// Returns the path and the counts of each call that was used.
    pub(crate) fn route_metrics(&self) -> Vec<(&'static str, &RouteMetrics)> {
        methods::route_metrics(&self.0)
    }
}

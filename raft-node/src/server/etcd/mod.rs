//! etcd's v3 API on the node's own port, over gRPC and as JSON. The crate `raft-etcd` translates the calls.
//! This module gives it the node, and speaks with the clients.
//!
//! | files | do |
//! | --- | --- |
//! | `grpc`, `gateway` | serve a connection of gRPC, and a request in JSON |
//! | `methods` | has the table of all calls, which both use |
//! | `watch`, `keep`, `locks`, `cluster`, `auth` | answer the calls that need more than the store |
//! | `call`, `errors` | run a call's commands and queries on the node, and name its errors as etcd does |
//! | `codec` | encodes messages, and passes those of streams |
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
mod service;
mod watch;

use std::sync::Arc;

use hyper::http::request::Parts;

use crate::node::Node;
use crate::server::http::body::RequestBody;
use crate::server::http::cors::{CorsAccess, OriginPolicy};
use crate::server::http::handler::Http2;
use crate::server::http::memory_budget::MemoryBudgets;
use crate::server::http::response::Response;
use crate::server::http::route_metrics::RouteMetrics;
use crate::server::http::timeouts::ConnectionState;
use service::Service;

/// etcd's API of a node. `without_etcd.rs` has the same functions.
pub(crate) struct Etcd(Arc<Service>);

impl Etcd {
    pub(crate) fn new(node: &Node, origins: &Arc<OriginPolicy>, budgets: &MemoryBudgets) -> Etcd {
        Etcd(Arc::new(Service::new(node.clone(), Arc::clone(origins), budgets.clone())))
    }

    /// Whether this is a path of the JSON gateway.
    pub(crate) fn has(path: &str) -> bool {
        path == "/version" || path.starts_with("/v3/") || path.starts_with("/v3beta/")
    }

    /// Whether the gateway answers this path with a stream, or after any time.
    pub(crate) fn is_long(path: &str) -> bool {
        Etcd::has(path) && gateway::is_long(path)
    }

    /// Returns which web pages may use a path of the gateway.
    pub(crate) fn pages(path: &str) -> Option<CorsAccess> {
        Etcd::has(path).then_some(gateway::PAGES)
    }

    /// Answers a request to a path of the gateway.
    pub(crate) async fn answer(
        &self,
        parts: &Parts,
        body: &mut RequestBody,
        activity: &ConnectionState,
    ) -> Response {
        gateway::answer(&self.0, parts, body, activity).await
    }

    /// Returns what serves connections of gRPC.
    pub(crate) fn grpc(&self) -> Option<&dyn Http2> {
        Some(&self.0)
    }

    /// Returns the path and the counts of each call that was used.
    pub(crate) fn route_metrics(&self) -> Vec<(&'static str, &RouteMetrics)> {
        methods::route_metrics(&self.0)
    }
}

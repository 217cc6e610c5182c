//! Serves health checks and metrics on a port of their own, for probes that have no certificate or token.

use std::sync::Arc;

use hyper::http::request::Parts;
use tokio::net::TcpListener;
use tokio::sync::watch::Receiver;

use super::dispatch::Api;
use super::router;
use crate::server::http::body::RequestBody;
use crate::server::http::connections::Connections;
use crate::server::http::handler::Handler;
use crate::server::http::problem::{Code, Problem};
use crate::server::http::request_limits::RequestLimits;
use crate::server::http::response::Response;
use crate::server::http::server;
use crate::server::http::timeouts::ConnectionState;

const PATHS: [&str; 4] = ["/health", "/livez", "/readyz", "/metrics"];

/// They fit into the file descriptors that the main listener leaves free.
const MAX_CONNECTIONS: usize = 32;

struct MetricsHandler(Arc<Api>);

pub(super) async fn serve(listener: TcpListener, api: Arc<Api>, shutdown: Receiver<bool>) {
    let connections = Connections::new(MAX_CONNECTIONS, RequestLimits::new(&api.node.config().limits, 1));
    server::run(listener, Arc::default(), Arc::new(MetricsHandler(api)), connections, shutdown).await;
}

impl Handler for MetricsHandler {
    async fn handle(&self, parts: &Parts, body: &mut RequestBody, connection: &ConnectionState) -> Response {
        let path = parts.uri.path();
        if !PATHS.contains(&path) {
            let detail = format!("this port serves only {}: use the node's main port", PATHS.join(", "));
            return Problem::new(Code::NotFound, detail).response();
        }
        match router::find(&parts.method, path) {
            Ok(found) => self.0.handle_unauthenticated(found.route, parts, body, connection).await,
            Err(problem) => problem.response(),
        }
    }

    fn is_unary(&self, _: &str) -> bool {
        true
    }

    fn is_exempt_from_connection_limit(&self, path: &str) -> bool {
        PATHS.contains(&path)
    }
}

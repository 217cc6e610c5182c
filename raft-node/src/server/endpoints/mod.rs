//! The HTTP API of a node, on the port that its peers use too.
//!
//! `routes` is the table of all endpoints, and `route` explains its columns. `router` finds the route of a
//! request. `dispatch` authenticates the caller and calls the route's handler, which parses the request,
//! calls the `AuthorizedNode` and writes the response. `fast_calls` serves multiplexed gets and sets.
//! `accept_peer` accepts the connections of peers. `openapi`, `dashboard_proxy` and `in_process` derive the
//! OpenAPI document, the standalone dashboard's server and the API of an embedded node from the table.

pub(crate) mod accept_peer;
mod administration;
mod custom_machine;
mod dashboard_data;
mod dashboard_proxy;
mod dispatch;
mod downloads;
mod duplicate_process;
mod fast_calls;
mod health;
pub(crate) mod in_process;
mod inspection;
mod json_request;
mod leases;
mod limit_metrics;
mod metrics;
mod metrics_format;
mod metrics_listener;
mod openapi;
mod queues;
pub(crate) mod raft_rpc;
mod request_metrics;
mod route;
pub(crate) mod router;
mod routes;
mod scrape;
mod store;
mod tokens;
mod transact;
mod watch;

use std::sync::Arc;

use tokio::sync::watch::Receiver;

use crate::node::{Listeners, Node};
use crate::server::http::connections::Connections;
use crate::server::http::server;

/// Serves clients and peers until `shutdown` becomes true or its sender is dropped. Requests in
/// flight then have a second to finish.
///
/// Call it in a tokio runtime with I/O and time enabled. It spawns a task for each connection.
pub(crate) async fn serve(listeners: Listeners, node: Node, shutdown: Receiver<bool>) {
    let connections = Connections::of_node(node.config());
    let acceptor = Arc::clone(node.acceptor());
    let api = Arc::new(dispatch::Api::new(node, Arc::clone(&connections), shutdown.clone()));
    api.node.set_metrics_source(Arc::<dispatch::Api>::downgrade(&api));
    let metrics = listeners.metrics.map(|it| metrics_listener::serve(it, Arc::clone(&api), shutdown.clone()));
    let main = futures_util::future::join_all(listeners.main.into_iter().map(|listener| {
        server::run(
            listener,
            Arc::clone(&acceptor),
            Arc::clone(&api),
            Arc::clone(&connections),
            shutdown.clone(),
        )
    }));
    futures_util::future::join(main, futures_util::future::OptionFuture::from(metrics)).await;
}

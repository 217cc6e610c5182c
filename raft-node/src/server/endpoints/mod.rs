//! The HTTP API of a node, on the port that its peers use too.
//!
//! `routes` is the table of all endpoints, and `route` explains its columns. `router` finds the row of a
//! request. `api` checks the access and calls the row's handler, which reads the request, calls the [`Node`]
//! and writes the answer. `quick` answers frequent calls without a request. `accept` opens connections of
//! peers. `openapi` describes the table. `gateway` serves the standalone dashboard from it, and `local`
//! the program in which the node runs.

pub(crate) mod accept;
mod administration;
mod api;
mod asked;
mod calls;
mod duplicate;
mod exposition;
mod files;
mod gateway;
mod leases;
mod limits;
pub(crate) mod local;
mod metrics;
mod openapi;
mod own_machine;
mod quick;
mod requests;
mod route;
pub(crate) mod router;
mod routes;
pub(crate) mod rpc;
mod scrape;
mod store;
mod tokens;
mod transact;
mod watch;

use std::sync::Arc;

use tokio::net::TcpListener;
use tokio::sync::watch::Receiver;

use crate::node::Node;
use crate::server::http::connections::Connections;
use crate::server::http::server;

/// Serves clients and peers on `listener` until `shutdown` becomes true or its sender is dropped. Requests
/// under way then have a second to finish.
///
/// Call it in a tokio runtime with I/O and time enabled. It spawns a task for each connection.
pub(crate) async fn serve(listener: TcpListener, node: Node, shutdown: Receiver<bool>) {
    let connections = Connections::of_node(node.config());
    let door = Arc::clone(node.door());
    let api = Arc::new(api::Api::new(node, Arc::clone(&connections), shutdown.clone()));
    api.node.server().get_or_init(|| Arc::<api::Api>::downgrade(&api));
    server::run(listener, door, api, connections, shutdown).await;
}

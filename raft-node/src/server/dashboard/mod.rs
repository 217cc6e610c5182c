//! The dashboard: a web page that shows the state of a cluster and uses its store.
//!
//! Every node serves the page at `/`. [`Alone`] serves it from a process without a node, and gets the
//! addresses of the nodes to show. Both use the same files (`assets`) and the same stream of events (`feed`).
//!
//! While a page is open, its server asks all members for their state several times a second, and sends the
//! answers to all pages (`changes`). If the node that served a page fails, the page uses another node.
//! `http::origins` allows such requests from the page of another member. The page of a standalone server
//! always uses that server, which passes requests to a node that works (`endpoints::gateway`).

mod assets;
mod changes;
mod contents;
mod feed;
mod frame;
mod search;
mod site;
mod standalone;
mod watching;

pub(crate) use contents::{Contents, contents};
pub(crate) use frame::Frame;
// For `raft-server playground`. It may change with any release.
#[doc(hidden)]
pub use site::Site;
pub use standalone::{Alone, DashboardError};

use std::sync::Arc;

use hyper::Uri;
use tokio::sync::mpsc;
use tokio::sync::watch::Receiver;

use crate::client::Client;
use crate::node::Node;
use crate::server::http::problem::{Code, Problem};
use crate::server::http::reply::{self, Response};
use assets::Others;
use feed::Feed;

/// What a browser asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Part {
    /// `GET /`.
    Document,
    /// `GET /dashboard/{file}`.
    File,
    /// `GET /api/dashboard/events`.
    Events,
}

/// The answer of a node that was built without the dashboard.
pub(crate) fn missing() -> Problem {
    let detail = "this node has no dashboard: its program was built without the feature `dashboard` of \
                  raft-node. Use the page of another node, or raft-server dashboard";
    Problem::new(Code::NotFound, detail)
}

/// Serves the page.
#[derive(Debug)]
pub(crate) struct Dashboard {
    feed: Arc<Feed>,
    /// `None` for a standalone dashboard.
    node: Option<Node>,
}

impl Dashboard {
    /// Creates the dashboard of a node. Its streams end when `ended` becomes true.
    pub(crate) fn of_node(node: &Node, ended: Receiver<bool>) -> Dashboard {
        let feed = Feed::new(watching::Source::Node(node.clone()), ended);
        Dashboard { node: Some(node.clone()), feed }
    }

    /// Creates a standalone dashboard, which shows the client's cluster.
    pub(crate) fn of_client(client: Client, ended: Receiver<bool>) -> Dashboard {
        Dashboard { node: None, feed: Feed::new(watching::Source::Client(client), ended) }
    }

    /// Serves a part of the page. Events end when `caller` loses its rights.
    ///
    /// # Errors
    /// 404 for an unknown file; 429 if too many pages are watching.
    pub(crate) fn serve(
        &self,
        part: Part,
        file: &str,
        uri: &Uri,
        caller: Option<&Node>,
    ) -> Result<Response, Problem> {
        match part {
            Part::Document => Ok(self.page()),
            Part::File => assets::asset(file),
            Part::Events => {
                let viewer = self.feed.view(caller.cloned())?;
                let (to, events) = mpsc::channel(1);
                // Older releases ignore the query, and send whole frames. The page reads both.
                tokio::spawn(viewer.pass_on(to, uri.query() == Some("changes")));
                Ok(reply::events(events))
            }
        }
    }

    fn page(&self) -> Response {
        let members = match &self.node {
            Some(node) if node.authenticator().needs_token() => return assets::page(Others::Unnamed),
            Some(node) => node.members().members,
            None => Vec::new(),
        };
        let addresses: Vec<String> = members.into_iter().map(|member| member.address).collect();
        assets::page(Others::Named(&addresses))
    }
}

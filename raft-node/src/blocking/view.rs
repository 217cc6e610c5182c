//! A client of an embedded node, for the C binding.

use std::fmt;
use std::sync::Arc;

use raft_common::wait::Waiter;

use super::{Failure, Node};

/// Calls a node that may be restarted. Like a client, it can be stopped without affecting the node.
#[derive(Clone)]
pub struct NodeView {
    running: Arc<dyn Fn() -> Result<Arc<Node>, Failure> + Send + Sync>,
    waiter: Arc<Waiter>,
}

impl NodeView {
    /// Creates a view of the node that `running` returns at each call.
    pub fn new(
        running: impl Fn() -> Result<Arc<Node>, Failure> + Send + Sync + 'static,
    ) -> Result<NodeView, Failure> {
        // Only a waiter with I/O can be stopped.
        Ok(NodeView { running: Arc::new(running), waiter: Arc::new(Waiter::new(true)?) })
    }

    /// Returns a handle for one call.
    pub fn node(&self) -> Result<Arc<Node>, Failure> {
        self.waiter.check_running()?;
        Ok(Arc::new((self.running)()?.view(&self.waiter)))
    }

    /// Returns the waiter that [`NodeView::stop`] stops.
    pub fn waiter(&self) -> &Arc<Waiter> {
        &self.waiter
    }

    /// As [`Client::stop`](super::Client::stop).
    pub fn stop(&self) {
        self.waiter.stop();
    }
}

impl fmt::Debug for NodeView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeView").finish_non_exhaustive()
    }
}

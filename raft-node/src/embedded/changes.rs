//! Waits for changes of a replicated object.

use std::sync::Arc;

use tokio::sync::watch;

use super::yield_on_failure;
use crate::failure::Failure;
use crate::node::Node;

/// Follows the changes of this node's copy of an [`App`](crate::App). It comes from
/// [`Replicated::changes`](crate::Replicated::changes), and does not keep the node running.
#[derive(Clone, Debug)]
pub struct StateChanges {
    pub(super) node: Node,
    pub(super) object: Arc<str>,
    pub(super) changes: watch::Receiver<()>,
}

impl StateChanges {
    /// Waits until the node applies a command, raises the version or restores a snapshot. If it has done so
    /// since the last call, or since this was created, the call returns at once. So several changes may be
    /// reported as one. Cancel safe.
    ///
    /// # Errors
    /// `ShuttingDown` once the node has stopped, `Failed` if the node or the object has failed, and
    /// `OtherStateMachine` if the object was removed.
    pub async fn changed(&mut self) -> Result<(), Failure> {
        let StateChanges { node, object, changes } = self;
        let changed = async { changes.changed().await.is_ok() };
        yield_on_failure(async { Ok(node.until_changed(object, changed).await?) }).await
    }
}

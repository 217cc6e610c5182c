//! Starts a node together with its HTTP API, and with the task that saves its recording if it fails.

use raft_core::kv::Store;

use crate::api::error::StartError;
use crate::machine::{Machine, MachineSet};
use crate::node::{Node, NodeTasks};
use crate::record;
use crate::server::endpoints;
use crate::settings::NodeBuilder;

impl NodeBuilder {
    /// Starts a node on separate threads. With [`Machine::store`], it has only the key-value store. Objects
    /// must be in their initial state. This blocks while it reads the log, but does not wait for a leader.
    ///
    /// # Errors
    /// See [`StartError`], which converts to a [`Failure`](crate::Failure). Nothing keeps running after an
    /// error.
    pub fn start(&self, machine: impl Into<Machine>) -> Result<Node, StartError> {
        let store = Store::with_history(self.config.history_mib.saturating_mul(1 << 20));
        self.start_machines(MachineSet::new(store, machine.into()))
    }

    pub(crate) fn start_machines(&self, machines: MachineSet) -> Result<Node, StartError> {
        let tasks = NodeTasks {
            serve: |listeners, node, shutdown| Box::pin(endpoints::serve(listeners, node, shutdown)),
            save_failure: |node| Box::pin(record::save_failure(node)),
        };
        Node::start_with_tasks(tasks, self.clone(), machines)
    }
}

//! All state machines that the host program gives to one node.

use std::sync::Arc;

use raft_node::machine::Machine;

use crate::error::CallResult;
use crate::state_machine_adapter::StateMachineAdapter;

/// The objects of a node.
#[derive(Debug, Default)]
pub(crate) struct StateMachineSet {
    pub(crate) default_object: Option<Arc<StateMachineAdapter>>,
    pub(crate) shared: Vec<Arc<StateMachineAdapter>>,
}

impl StateMachineSet {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<StateMachineAdapter>> {
        self.default_object.iter().chain(&self.shared)
    }

    /// Returns the state machines for another start of the node.
    pub(crate) fn run(&self) -> Machine {
        let first = self.default_object.as_ref().map_or_else(Machine::store, StateMachineAdapter::run);
        self.shared.iter().map(StateMachineAdapter::run).fold(first, Machine::and)
    }

    /// Rejects a call from a callback of any of them.
    pub(crate) fn check_not_in_callback(&self) -> CallResult {
        self.iter().try_for_each(|adapter| adapter.check_not_in_callback())
    }

    /// Waits for their callbacks, and destroys them. Called by a callback, it does nothing: they are then
    /// destroyed once the node has ended.
    pub(crate) fn end(&self) {
        if self.check_not_in_callback().is_ok() {
            self.iter().for_each(|adapter| adapter.end());
        }
    }
}

//! All state machines that the host program gives to one node.

use std::sync::Arc;

use raft_node::machine::Machine;

use crate::host::Host;
use crate::problem::Outcome;

/// The objects of a node.
#[derive(Debug, Default)]
pub(crate) struct Hosts {
    pub(crate) founding: Option<Arc<Host>>,
    pub(crate) shared: Vec<Arc<Host>>,
}

impl Hosts {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Host>> {
        self.founding.iter().chain(&self.shared)
    }

    /// Returns the state machines for another start of the node.
    pub(crate) fn run(&self) -> Machine {
        let first = self.founding.as_ref().map_or_else(Machine::store, Host::run);
        self.shared.iter().map(Host::run).fold(first, Machine::and)
    }

    /// Refuses a call from a callback of any of them.
    pub(crate) fn check_outside(&self) -> Outcome {
        self.iter().try_for_each(|host| host.check_outside())
    }

    /// Waits for their callbacks, and destroys them. Called by a callback, it does nothing: they are then
    /// destroyed once the node has ended.
    pub(crate) fn end(&self) {
        if self.check_outside().is_ok() {
            self.iter().for_each(|host| host.end());
        }
    }
}

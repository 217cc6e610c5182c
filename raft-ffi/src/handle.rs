//! What nodes and clients have in common as handles: how C uses and frees them.

use raft_fork::Process;
use raft_node::blocking::queue::Queue;
use raft_node::blocking::{BlockingStore, Failure};

use crate::error::{CallError, CallResult};
use crate::out_params::free;
use crate::thread_pool::ThreadPool;

/// A handle through which the cluster can be used: a node or a client.
pub(crate) trait Handle {
    /// Returns the store, for a call that blocks. Fails in a forked child.
    fn store(&self) -> Result<BlockingStore, CallError>;

    /// Returns the store, and the thread pool for asynchronous calls. Fails in a forked child.
    fn thread_pool(&self) -> Result<(BlockingStore, &ThreadPool), CallError>;

    /// Creates a queue. Fails in a forked child.
    fn queue(&self) -> Result<Queue, CallError>;

    /// Returns the name of the handle in error messages.
    fn name(&self) -> &'static str;
}

/// Frees a node, a client, a watch, a lock or a queue. Does nothing with NULL, and nothing in a forked child,
/// where the parent still uses its threads and connections.
///
/// # Safety
/// As [`free`].
pub(crate) unsafe fn close<T>(object: *mut T, owner: impl FnOnce(&T) -> OwnerProcess) {
    // SAFETY: guaranteed by the caller.
    unsafe {
        if object.as_ref().is_some_and(|object| owner(object).is_here()) {
            free(object);
        }
    }
}

/// The process in which a handle was opened.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnerProcess(Process);

impl OwnerProcess {
    pub(crate) fn current() -> OwnerProcess {
        OwnerProcess(Process::here())
    }

    pub(crate) fn is_here(self) -> bool {
        self.0.is_here()
    }

    /// Rejects the call in a forked child. Otherwise the child might wait forever for a lock that one of the
    /// parent's threads held during the fork.
    pub(crate) fn check(self) -> CallResult {
        if self.is_here() { Ok(()) } else { Err(Failure::forked().into()) }
    }
}

//! Clients of nodes in other processes.

use std::sync::Arc;

use raft_node::blocking::queue::Queue;
use raft_node::blocking::{Client, Cluster, Locks};

use crate::arguments::{self, DisplayName, HandlePtr};
use crate::client_config::raft_client_config;
use crate::error::{CallError, CallResult};
use crate::export_to_c::export_to_c;
use crate::handle::{self, Handle, OwnerProcess};
use crate::out_params::OutParam;
use crate::thread_pool::ThreadPool;

/// A client of a cluster. It discovers the reachable nodes, and fails over when one stops responding. Free it
/// with raft_client_free().
#[derive(Debug)]
pub struct raft_client {
    /// Runs the asynchronous calls. Declared before the client, which they use.
    thread_pool: ThreadPool,
    client: Arc<Client>,
    owner: OwnerProcess,
}

impl DisplayName for raft_client {
    const NAME: &'static str = "the client";
}

impl Handle for raft_client {
    fn cluster(&self) -> Result<Arc<dyn Cluster>, CallError> {
        self.owner.check()?;
        Ok(self.client.clone())
    }

    fn thread_pool(&self) -> Result<(Arc<dyn Cluster>, &ThreadPool), CallError> {
        Ok((self.cluster()?, &self.thread_pool))
    }

    fn locks(&self) -> Result<Arc<dyn Locks>, CallError> {
        self.owner.check()?;
        Ok(self.client.clone())
    }

    fn queue(&self) -> Result<Queue, CallError> {
        self.owner.check()?;
        Ok(Queue::of_client(&self.client)?)
    }

    fn name(&self) -> &'static str {
        Self::NAME
    }
}

export_to_c!(
    /// Creates a client from a copy of a configuration. It does not connect to any node yet.
    ///
    /// `*client` receives the client, or NULL on failure.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; `client` is NULL or may be written to.
    fn raft_client_open(config: *const raft_client_config, client: OutParam<*mut raft_client>) -> CallResult {
        client.require(raft_client::NAME)?;
        // SAFETY: guaranteed by the caller.
        let opened = Arc::new(unsafe { arguments::borrow(config, raft_client_config::NAME) }?.open()?);
        client.set_boxed(raft_client {
            thread_pool: ThreadPool::default(),
            client: opened,
            owner: OwnerProcess::current(),
        });
        Ok(())
    }

    /// Interrupts the calls of the client and of its watches in all threads: they return RAFT_INTERRUPTED,
    /// and a write may then have been executed. Later calls return RAFT_SHUTTING_DOWN. Once the threads have
    /// returned, free the client with raft_client_free().
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `client` is NULL, or came from this library and was not freed.
    fn raft_client_stop(client: HandlePtr<raft_client>) -> CallResult {
        let client = client.get()?;
        client.owner.check()?;
        client.client.stop();
        Ok(())
    }
);

/// Closes the client's connections and frees it. Cancels the calls of raft_client_propose_async() and
/// raft_client_query_async() that are in progress, and returns after their last callback. Does nothing with
/// NULL. In a forked child, the parent's connections stay open.
///
/// Threads: any, once no other thread uses the client; see raft_client_stop().
///
/// # Safety
/// `client` is NULL, or came from this library and was not freed; no other thread uses it.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_client_free(client: *mut raft_client) {
    // SAFETY: guaranteed by the caller.
    unsafe { handle::close(client, |client| client.owner) }
}

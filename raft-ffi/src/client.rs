//! Clients of nodes in other processes.

use std::sync::Arc;

use raft_node::blocking::queue::Queue;
use raft_node::blocking::{Client, Cluster, Locks};

use crate::background::Background;
use crate::client_config::raft_client_config;
use crate::exported::exported;
use crate::handle::{self, Handle, Home};
use crate::input::{self, Named, Object};
use crate::output::Out;
use crate::problem::{Outcome, Problem};

/// A client of a cluster. It finds the nodes that answer, and switches to others when one fails. Free it with
/// raft_client_free().
#[derive(Debug)]
pub struct raft_client {
    /// Carries out the calls that return at once. Declared before the client, which they use.
    background: Background,
    client: Arc<Client>,
    home: Home,
}

impl Named for raft_client {
    const NAME: &'static str = "the client";
}

impl Handle for raft_client {
    fn cluster(&self) -> Result<Arc<dyn Cluster>, Problem> {
        self.home.check()?;
        Ok(self.client.clone())
    }

    fn background(&self) -> Result<(Arc<dyn Cluster>, &Background), Problem> {
        Ok((self.cluster()?, &self.background))
    }

    fn locks(&self) -> Result<Arc<dyn Locks>, Problem> {
        self.home.check()?;
        Ok(self.client.clone())
    }

    fn queue(&self) -> Result<Queue, Problem> {
        self.home.check()?;
        Ok(Queue::of_client(&self.client)?)
    }

    fn name(&self) -> &'static str {
        Self::NAME
    }
}

exported!(
    /// Creates a client from a copy of a configuration. It does not connect to any node yet.
    ///
    /// `*client` receives the client, or NULL on failure.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `config` is NULL, or came from this library and was not freed; `client` is NULL or may be written to.
    fn raft_client_open(config: *const raft_client_config, client: Out<*mut raft_client>) -> Outcome {
        client.require(raft_client::NAME)?;
        // SAFETY: guaranteed by the caller.
        let opened = Arc::new(unsafe { input::borrow(config, raft_client_config::NAME) }?.open()?);
        client.give(raft_client { background: Background::default(), client: opened, home: Home::here() });
        Ok(())
    }

    /// Ends the calls of the client and of its watches in all threads: they return RAFT_INTERRUPTED, and a
    /// write may then have been executed. Later calls return RAFT_SHUTTING_DOWN. Once the threads have
    /// returned, free the client with raft_client_free().
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `client` is NULL, or came from this library and was not freed.
    fn raft_client_stop(client: Object<raft_client>) -> Outcome {
        let client = client.get()?;
        client.home.check()?;
        client.client.stop();
        Ok(())
    }
);

/// Closes the client's connections and frees it. Gives up the calls of raft_client_propose_async() and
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
    unsafe { handle::close(client, |client| client.home) }
}

//! The superseded methods of the blocking node, and the traits that it shares with the blocking client.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::wait::Waiter;
use super::{
    AdministrationByRequests, Call, Cluster, Deleted, Failure, Item, Leader, Lock, LockOptions, Locks, Node,
    Request, Requests, Store, Value, WatchRequest, Watcher, Written,
};
use crate::machine::{Hosted, Machine};
use crate::node;
use crate::server::store_json;
use crate::settings::NodeBuilder;
use crate::settings::config::Config;
use crate::store::Watch;

/// Reads a watch as the HTTP API has it: `/api/watch`, with its query parameters.
/// [`Watcher::next_json`](super::Watcher::next_json) then returns the changes in JSON.
///
/// # Errors
/// `BadRequest` if the query is invalid.
pub fn watch_request(path: &str) -> Result<WatchRequest, Failure> {
    Ok(store_json::watch_request(path)?)
}

impl Requests for Node {
    fn request(&self, request: Request<'_>, call: Call<'_>) -> Result<String, Failure> {
        Requests::request(&self.store(), request, call)
    }
}

impl AdministrationByRequests for Node {}

impl Cluster for Node {
    fn propose(&self, command: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.propose(command, call)
    }

    fn query(&self, query: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.query(query, call)
    }

    fn propose_on(&self, on: Option<&str>, command: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.propose_on(on, command, call)
    }

    fn query_on(&self, on: Option<&str>, query: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.query_on(on, query, call)
    }

    fn time_limit(&self) -> Duration {
        self.inner().config().request_timeout
    }
}

impl Locks for Node {
    fn campaign(
        &self,
        name: &str,
        value: Value,
        options: LockOptions,
        call: Call<'_>,
    ) -> Result<Lock, Failure> {
        self.store().campaign_with(name, value, options.fail_fast(), call)
    }

    fn election_leader(&self, name: &str, call: Call<'_>) -> Result<Option<Leader>, Failure> {
        self.store().call(call, async |store| store.election_leader(name).await)
    }
}

impl Store for Node {
    fn set(&self, key: &str, value: Value, call: Call<'_>) -> Result<Written, Failure> {
        self.store.call(call, async |store| store.set(key, value).await)
    }

    fn get(&self, key: &str, call: Call<'_>) -> Result<Option<Item>, Failure> {
        self.store.call(call, async |store| store.get(key).await)
    }

    fn delete(&self, key: &str, call: Call<'_>) -> Result<Deleted, Failure> {
        self.store.call(call, async |store| store.delete(key).await)
    }

    fn keys(&self, prefix: &str, call: Call<'_>) -> Result<Vec<String>, Failure> {
        self.store.call(call, async |store| store.keys(prefix).await)
    }

    fn watch(&self, request: WatchRequest, call: Call<'_>) -> Result<Watcher, Failure> {
        let watcher = self.waiter.wait(call, self.calls.watcher(request, call.options()))?;
        Ok(Watcher::new(Watch::new(watcher), Arc::clone(&self.waiter)))
    }

    fn status(&self, call: Call<'_>) -> Result<String, Failure> {
        self.store().call(call, async |store| store.status_json().await)
    }

    fn explain(&self, call: Call<'_>) -> Result<String, Failure> {
        self.store().call(call, async |store| store.explain_json().await)
    }
}

impl Node {
    /// Superseded by [`NodeBuilder::start_blocking`].
    #[doc(hidden)]
    pub fn start(config: Config) -> Result<Node, Failure> {
        let waiter = Waiter::new(false)?;
        Ok(Node::of(node::Node::start(config)?, waiter))
    }

    /// Superseded by [`NodeBuilder::start_blocking`].
    #[doc(hidden)]
    pub fn start_by(config: Config, call: Call<'_>) -> Result<Node, Failure> {
        Node::start_with(config, Machine::store(), call)
    }

    /// Superseded by [`NodeBuilder::start_blocking`].
    #[doc(hidden)]
    pub fn start_with(config: Config, machine: impl Into<Machine>, call: Call<'_>) -> Result<Node, Failure> {
        NodeBuilder::new(config).start_blocking(machine, call)
    }

    /// Superseded by [`NodeBuilder::start_blocking`].
    #[doc(hidden)]
    pub fn start_with_options(
        config: Config,
        options: &crate::ServerOptions,
        machine: impl Into<Machine>,
        call: Call<'_>,
    ) -> Result<Node, Failure> {
        NodeBuilder { options: options.clone(), ..NodeBuilder::new(config) }.start_blocking(machine, call)
    }

    /// Superseded by [`NodeBuilder::start_blocking`].
    #[doc(hidden)]
    pub fn start_hosting(config: Config, machine: Box<dyn Hosted>, call: Call<'_>) -> Result<Node, Failure> {
        Node::start_with(config, machine, call)
    }

    /// Superseded by [`BlockingStore::propose`](super::BlockingStore::propose).
    /// Proposes a command to the state machine that the cluster was founded with, and returns its answer. The
    /// node's own retries apply the command only once.
    #[doc(hidden)]
    pub fn propose(&self, command: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.propose_on(None, command, call)
    }

    /// Superseded by [`BlockingStore::propose`](super::BlockingStore::propose).
    /// As [`Node::propose`], to the object of this name. `None` stands for the default object.
    #[doc(hidden)]
    pub fn propose_on(&self, on: Option<&str>, command: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.store.call(call, async |store| store.propose(on, command).await)
    }

    /// Superseded by [`BlockingStore::query`](super::BlockingStore::query).
    /// Asks the state machine that the cluster was founded with.
    #[doc(hidden)]
    pub fn query(&self, query: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.query_on(None, query, call)
    }

    /// Superseded by [`BlockingStore::query`](super::BlockingStore::query).
    /// As [`Node::query`], but asks the object of this name. `None` stands for the default object.
    #[doc(hidden)]
    pub fn query_on(&self, on: Option<&str>, query: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.store.call(call, async |store| store.query(on, query).await)
    }
}

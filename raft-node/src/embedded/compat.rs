//! Adapters from released names to the typed store. They get no new methods.

use std::time::Duration;

use bytes::Bytes;
use raft_client::leases::keep_alive::Keep;

use crate::api::Request;
use crate::api::error::StartError;
use crate::failure::Failure;
use crate::lock::{Leader, Lock, LockOptions};
use crate::machine::Machine;
use crate::node::{Consistency, Deleted, Item, Node, Value, Written};
use crate::settings::config::Config;
use crate::settings::{NodeBuilder, ServerOptions};
use crate::store::Store;

/// Superseded by [`Store`], from [`Node::store`]. A session neither stops its node nor keeps it running.
#[derive(Clone, Debug)]
pub struct Session {
    pub(super) node: Node,
    pub(super) store: Store,
}

impl Session {
    /// Superseded by [`Node::store`].
    #[must_use]
    pub fn new(node: Node) -> Session {
        Session { store: node.store(), node }
    }

    /// Returns the store, with this session's timeout and consistency.
    #[must_use]
    pub fn store(&self) -> Store {
        self.store.clone()
    }

    /// Returns the node.
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// As [`Store::with_timeout`].
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Session {
        Session { node: self.node.clone(), store: self.store.with_timeout(timeout) }
    }

    /// As [`Store::with_consistency`].
    #[must_use]
    pub fn with_consistency(&self, consistency: Consistency) -> Session {
        Session { node: self.node.clone(), store: self.store.with_consistency(consistency) }
    }

    /// As [`Store::propose`].
    pub async fn propose_on(&self, on: Option<&str>, command: Bytes) -> Result<Bytes, Failure> {
        self.store.propose(on, command).await
    }

    /// As [`Store::query`].
    pub async fn query_on(&self, on: Option<&str>, query: Bytes) -> Result<Bytes, Failure> {
        self.store.query(on, query).await
    }

    /// As [`Store::set`].
    pub async fn set(&self, key: &str, value: Value) -> Result<Written, Failure> {
        self.store.set(key, value).await
    }

    /// As [`Store::get`].
    pub async fn get(&self, key: &str) -> Result<Option<Item>, Failure> {
        self.store.get(key).await
    }

    /// As [`Store::delete`].
    pub async fn delete(&self, key: &str) -> Result<Deleted, Failure> {
        self.store.delete(key).await
    }

    /// As [`Store::keys`].
    pub async fn keys(&self, prefix: &str) -> Result<Vec<String>, Failure> {
        self.store.keys(prefix).await
    }

    /// As [`Store::request`].
    pub async fn request(&self, request: Request<'_>) -> Result<String, Failure> {
        self.store.request(request).await
    }

    /// As [`Store::lock`], with [`LockOptions::fail_fast`].
    pub async fn lock(&self, name: &str, options: LockOptions) -> Result<Lock, Failure> {
        self.store.lock(name, options.fail_fast()).await
    }

    /// As [`Store::campaign`], with [`LockOptions::fail_fast`].
    pub async fn campaign(&self, name: &str, value: Value, options: LockOptions) -> Result<Lock, Failure> {
        self.store.campaign(name, value, options.fail_fast()).await
    }

    /// As [`Store::election_leader`].
    pub async fn election_leader(&self, name: &str) -> Result<Option<Leader>, Failure> {
        self.store.election_leader(name).await
    }
}

impl Keep for Node {
    async fn keep(&self, lease: u64, limit: Duration) -> Result<(), Failure> {
        self.store().keep(lease, limit).await
    }

    async fn revoke(&self, lease: u64, limit: Duration) -> Result<(), Failure> {
        self.store().revoke(lease, limit).await
    }

    async fn is_key_lost(&self, key: &str, lease: u64, limit: Duration) -> bool {
        self.store().is_key_lost(key, lease, limit).await
    }
}

impl Node {
    /// Superseded by [`NodeBuilder::start`].
    #[doc(hidden)]
    pub fn start(config: Config) -> Result<Node, StartError> {
        Node::start_with(config, Machine::store())
    }

    /// Superseded by [`NodeBuilder::start`].
    #[doc(hidden)]
    pub fn start_with(config: Config, machine: impl Into<Machine>) -> Result<Node, StartError> {
        NodeBuilder::new(config).start(machine)
    }

    /// Superseded by [`NodeBuilder::start`].
    #[doc(hidden)]
    pub fn start_with_options(
        config: Config,
        options: &ServerOptions,
        machine: impl Into<Machine>,
    ) -> Result<Node, StartError> {
        NodeBuilder { options: options.clone(), ..NodeBuilder::new(config) }.start(machine)
    }
}

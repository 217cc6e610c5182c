//! Adapters from released names to the typed store.

use std::time::Duration;

use raft_client::leases::keep_alive::Keep;

use super::Session;
use crate::api::Value;
use crate::failure::Failure;
use crate::lock::{Leader, Lock, LockOptions};
use crate::node::Node;

impl Session {
    /// As [`Store::lock`](crate::store::Store::lock), with [`LockOptions::fail_fast`].
    pub async fn lock(&self, name: &str, options: LockOptions) -> Result<Lock, Failure> {
        self.store().lock(name, options.fail_fast()).await
    }

    /// As [`Store::campaign`](crate::store::Store::campaign), with [`LockOptions::fail_fast`].
    pub async fn campaign(&self, name: &str, value: Value, options: LockOptions) -> Result<Lock, Failure> {
        self.store().campaign(name, value, options.fail_fast()).await
    }

    /// As [`Store::election_leader`](crate::store::Store::election_leader).
    pub async fn election_leader(&self, name: &str) -> Result<Option<Leader>, Failure> {
        self.store().election_leader(name).await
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

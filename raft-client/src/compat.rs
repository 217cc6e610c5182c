//! Adapters from released names to the typed store.

use std::time::Duration;

use crate::api::Value;
use crate::client::Client;
use crate::failure::Failure;
use crate::leases::keep_alive::Keep;
use crate::lock::{Leader, Lock, LockOptions};

impl Client {
    /// As [`Store::lock`](crate::store::Store::lock), with [`LockOptions::fail_fast`].
    #[doc(hidden)]
    pub async fn lock(&self, name: &str, options: LockOptions) -> Result<Lock, Failure> {
        self.store().lock(name, options.fail_fast()).await
    }

    /// As [`Store::campaign`](crate::store::Store::campaign), with [`LockOptions::fail_fast`].
    #[doc(hidden)]
    pub async fn campaign(&self, name: &str, value: Value, options: LockOptions) -> Result<Lock, Failure> {
        self.store().campaign(name, value, options.fail_fast()).await
    }

    /// As [`Store::election_leader`](crate::store::Store::election_leader).
    #[doc(hidden)]
    pub async fn election_leader(&self, name: &str) -> Result<Option<Leader>, Failure> {
        self.store().election_leader(name).await
    }

    /// As [`Store::campaign_until`](crate::store::Store::campaign_until), with [`LockOptions::fail_fast`].
    #[doc(hidden)]
    pub async fn campaign_until(
        &self,
        name: &str,
        value: Value,
        options: LockOptions,
        cancel: impl Future<Output = ()>,
    ) -> Result<Lock, Failure> {
        self.store().campaign_until(name, value, options.fail_fast(), cancel).await
    }
}

impl Keep for Client {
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

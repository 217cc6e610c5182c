//! The blocking mirror of the typed store.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft_common::backend::Backend;
use raft_common::call::Options;
use raft_common::lock::holder::lock_value;
use raft_common::wait::{ProcessLocal, Waiter};
use serde::de::DeserializeOwned;

use super::lock::wait_for_background;
use super::{Call, Failure, Leader, Lease, Lock, LockOptions, Queue, QueueOptions, Watcher};
use crate::client::Readiness;
use crate::store::{
    Compare, Consistency, Deleted, IntoKeys, IntoValue, Item, KeyValue, LeaseId, LeaseInfo, Op,
    OperationResult, Range, RangeResponse, Request, Revision, SetOptions, Store, Ttl, Txn, TxnResponse,
    Value, Watch, WatchRequest, Written,
};

/// A [`Store`] that needs no async runtime, from the `store()` of a blocking client or node. Clones are
/// cheap, and threads may share one.
pub struct BlockingStore {
    store: ProcessLocal<Store>,
    waiter: Arc<Waiter>,
}

/// Defines methods that wait for those of [`Store`].
macro_rules! mirror {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {$(
        #[doc = concat!("As [`Store::", stringify!($name), "`].")]
        pub fn $name(&self, $($argument: $type),*) -> Result<$output, Failure> {
            self.wait(self.store.$name($($argument),*))
        }
    )*};
}

impl BlockingStore {
    /// For an embedded node, whose calls share its `waiter`.
    #[doc(hidden)]
    pub fn new(store: Store, waiter: Arc<Waiter>) -> BlockingStore {
        BlockingStore { store: ProcessLocal::new(store), waiter }
    }

    /// Returns the async store, for the calls of a binding that do not wait.
    #[doc(hidden)]
    pub fn inner(&self) -> Result<&Store, Failure> {
        if self.waiter.is_owning_process() { Ok(&self.store) } else { Err(Failure::forked()) }
    }

    /// As [`Store::with_timeout`].
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> BlockingStore {
        self.with(self.store.with_timeout(timeout))
    }

    /// As [`Store::with_consistency`].
    #[must_use]
    pub fn with_consistency(&self, consistency: Consistency) -> BlockingStore {
        self.with(self.store.with_consistency(consistency))
    }

    /// As [`Store::timeout`].
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.store.timeout()
    }

    mirror! {
        fn get(key: &str) -> Option<Item>;
        fn entry(key: impl AsRef<[u8]>) -> Option<KeyValue>;
        fn range(range: impl Into<Range>) -> RangeResponse;
        fn set(key: &str, value: impl IntoValue) -> Written;
        fn set_with(key: &str, value: impl IntoValue, options: SetOptions) -> Written;
        fn delete(key: &str) -> Deleted;
        fn delete_range(keys: impl IntoKeys) -> u64;
        fn increment(key: &str, by: i64) -> i64;
        fn increment_with_ttl(key: &str, by: i64, ttl: Duration) -> i64;
        fn ttl(key: impl AsRef<[u8]>) -> Ttl;
        fn set_ttl(key: impl AsRef<[u8]>, ttl: Option<Duration>) -> bool;
        fn write_if(conditions: Vec<Compare>, operation: Op) -> (OperationResult, Revision);
        fn txn(txn: Txn) -> TxnResponse;
        fn grant_lease(ttl: Duration) -> LeaseId;
        fn grant_lease_with_id(lease: LeaseId, ttl: Duration) -> LeaseId;
        fn renew_lease(lease: LeaseId) -> Duration;
        fn revoke_lease(lease: LeaseId) -> u64;
        fn lease_info(lease: LeaseId) -> Option<LeaseInfo>;
        fn list_leases() -> Vec<LeaseInfo>;
        fn election_leader(name: &str) -> Option<Leader>;
        fn propose(object: Option<&str>, command: Bytes) -> Bytes;
        fn query(object: Option<&str>, query: Bytes) -> Bytes;
        fn changes(object: Option<&str>, after: Option<Revision>, wait: Duration) -> Revision;
        fn request(request: Request<'_>) -> String;
        fn readiness() -> Option<Readiness>;
    }

    /// As [`Store::get_json`].
    pub fn get_json<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, Failure> {
        self.wait(self.store.get_json(key))
    }

    /// As [`Store::watch`].
    pub fn watch(&self, keys: impl IntoKeys) -> Result<Watcher, Failure> {
        self.watcher(self.store.watch(keys))
    }

    /// As [`Store::watch_since`].
    pub fn watch_since(&self, keys: impl IntoKeys, revision: Revision) -> Result<Watcher, Failure> {
        self.watcher(self.store.watch_since(keys, revision))
    }

    /// As [`Store::watch_with`].
    pub fn watch_with(&self, request: WatchRequest) -> Result<Watcher, Failure> {
        self.watcher(self.store.watch_with(request))
    }

    /// As [`Store::lease`]. A background thread renews it.
    pub fn lease(&self, ttl: Duration) -> Result<Lease, Failure> {
        self.wait(self.store.lease(ttl)).map(|lease| Lease::new(Arc::new(lease)))
    }

    /// As [`Store::lock`].
    pub fn lock(&self, name: &str, options: LockOptions) -> Result<Lock, Failure> {
        self.campaign(name, lock_value(), options)
    }

    /// As [`Store::campaign`].
    pub fn campaign(&self, name: &str, value: impl IntoValue, options: LockOptions) -> Result<Lock, Failure> {
        self.campaign_with(name, value.into_value()?, options, Call::default())
    }

    /// As [`Store::campaign`], until `call` is interrupted or times out.
    pub fn campaign_with(
        &self,
        name: &str,
        value: Value,
        options: LockOptions,
        call: Call<'_>,
    ) -> Result<Lock, Failure> {
        Lock::campaign(&self.waiter, &self.store, name, value, options, call)
    }

    /// As [`Store::queue`].
    #[must_use]
    pub fn queue(&self, name: &str, options: QueueOptions) -> Queue {
        Queue::new(self.store.queue(name, options), &self.waiter)
    }

    /// As [`Store::release_all`]. It also works after the client was stopped.
    pub fn release_all(&self) -> Result<(), Failure> {
        wait_for_background(self.waiter.is_owning_process(), Call::default(), self.store.release_all())
    }

    /// Blocks until `work` is done, or `call` is interrupted. It gets a store with the options of `call`.
    pub fn call<T>(
        &self,
        call: Call<'_>,
        work: impl AsyncFnOnce(Store) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.waiter.wait(call, work(self.store.with(Options::from_call(call))))
    }

    /// As [`Store::watch_raw`], with the options of `call`.
    #[doc(hidden)]
    pub fn watch_raw(&self, request: WatchRequest, call: Call<'_>) -> Result<Watcher, Failure> {
        let watch = self.call(call, async |store| store.watch_raw(request).await)?;
        Ok(Watcher::new(watch, Arc::clone(&self.waiter)))
    }

    pub(super) fn backend(&self) -> &dyn Backend {
        &*self.store.backend
    }

    fn with(&self, store: Store) -> BlockingStore {
        BlockingStore { store: ProcessLocal::new(store), waiter: Arc::clone(&self.waiter) }
    }

    fn wait<T>(&self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        self.waiter.wait(Call::default(), work)
    }

    fn watcher(&self, open: impl Future<Output = Result<Watch, Failure>>) -> Result<Watcher, Failure> {
        Ok(Watcher::new(self.wait(open)?, Arc::clone(&self.waiter)))
    }
}

impl Clone for BlockingStore {
    fn clone(&self) -> BlockingStore {
        self.with(self.store.clone())
    }
}

impl fmt::Debug for BlockingStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BlockingStore").field(&*self.store).finish()
    }
}

//! Distributed locks and leader elections, with fencing tokens.
//!
//! ```no_run
//! use raft_client::client::{Client, ClientConfig};
//! use raft_client::lock::LockOptions;
//!
//! # async fn write_report(_token: u64) {}
//! # async fn run() -> Result<(), raft_client::Failure> {
//! let store = Client::new(ClientConfig::default())?.store();
//! let lock = store.lock("locks/report", LockOptions::default()).await?;
//! tokio::select! {
//!     () = write_report(lock.token()) => lock.release().await,
//!     failure = lock.lost() => Err(failure),
//! }
//! # }
//! ```
//!
//! Contenders get a lock in the order of their arrival. An election is a lock whose holder publishes a value.
//! Locks and elections of the same name exclude each other in Rust, C, Python, the CLI and etcd's clients.

mod joining;
mod lease;
mod observer;
mod queue;
mod waiter;

use std::fmt;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;

use crate::store::{Compare, Comparison, IntoValue, KeyValue, Revision, SetOptions, Store, Value, validated};
#[doc(hidden)]
pub use joining::Joined;
pub use lease::Lease;
pub use observer::ElectionObserver;
pub(crate) use observer::next_leader;
use raft_common::failure::{Failure, FailureCode};
use raft_common::lock::check_name;
use raft_common::lock::holder::{Holder, lock_value};

/// The [`Leader::value`] of a lock that is not an election.
const NO_VALUE: Value = Value::Json(Bytes::from_static(b"null"));

type OutageCallback = Arc<dyn Fn(&Failure) + Send + Sync>;

/// How to acquire a lock. The default has a TTL of 10 seconds and no timeout.
#[derive(Clone)]
#[must_use]
pub struct LockOptions {
    ttl: Duration,
    pub(crate) timeout: Duration,
    on_outage: Option<OutageCallback>,
    fail_fast: bool,
}

impl Default for LockOptions {
    fn default() -> LockOptions {
        LockOptions {
            ttl: Duration::from_secs(10),
            timeout: Duration::MAX,
            on_outage: None,
            fail_fast: false,
        }
    }
}

impl LockOptions {
    /// Sets how long the lock outlasts a holder that has crashed or is partitioned. At least a millisecond.
    pub fn ttl(self, ttl: Duration) -> LockOptions {
        LockOptions { ttl, ..self }
    }

    /// Sets how long to wait for the lock. Zero tries once. Each request still gets up to a second.
    pub fn timeout(self, timeout: Duration) -> LockOptions {
        LockOptions { timeout, ..self }
    }

    /// Fails like any write if the cluster is unavailable before the caller has joined the queue. By default,
    /// the caller waits for the cluster.
    pub fn fail_fast(self) -> LockOptions {
        LockOptions { fail_fast: true, ..self }
    }

    /// Calls `report` once for each outage of the cluster during the wait. It runs on the thread that renews
    /// leases, so it must not block.
    pub fn on_outage(self, report: impl Fn(&Failure) + Send + Sync + 'static) -> LockOptions {
        LockOptions { on_outage: Some(Arc::new(report)), ..self }
    }
}

impl fmt::Debug for LockOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockOptions")
            .field("ttl", &self.ttl)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

/// The leader of an election, or the holder of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// The value that it publishes. The holder of a lock publishes `null`.
    pub value: Value,
    /// Its fencing token.
    pub token: u64,
}

impl Leader {
    /// Describes a leader, such as one that the program has stored.
    #[must_use]
    pub fn new(value: Value, token: u64) -> Leader {
        Leader { value, token }
    }

    /// Reads the key of the oldest contender.
    fn of(first: KeyValue) -> Leader {
        let published = first.value.filter(|value| Holder::parse(value).is_none());
        Leader::new(published.unwrap_or(NO_VALUE), first.created.0)
    }
}

/// An acquired lock, or the leadership of an election. A background thread renews its lease. Dropping it
/// releases it in the background; before the program exits, call [`Lock::release`].
#[derive(Debug)]
#[must_use = "dropping the lock releases it"]
pub struct Lock {
    pub(crate) lease: Arc<Lease>,
    key: String,
    token: u64,
}

impl Lock {
    fn new(lease: Lease, key: String, created: Revision) -> Lock {
        // The lease counts as lost once it no longer has this key.
        lease.state().require_key(key.clone());
        Lock { lease: Arc::new(lease), key, token: created.0 }
    }

    /// Returns the fencing token, which is higher than that of every earlier holder. A paused process can
    /// lose its lock at any moment, so the protected resource should reject writes with an older token.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Returns the holder's key in the store.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the fence to add to each write that the lock protects. Without the lock, a write fails with
    /// `LeaseNotFound`, and neither branch of a [transaction](Store::txn) writes.
    pub fn fence(&self) -> Compare {
        Compare::fence(&self.key, Revision(self.token), self.lease.id())
    }

    /// Returns a condition in JSON that is true only while the lock is held, for the `if` of a raw
    /// transaction. Unlike [`Lock::fence`], it does not keep the `else` branch from writing.
    #[must_use]
    pub fn guard(&self) -> String {
        json!({ "key": self.key, "created": self.token, "lease": self.lease.id() }).to_string()
    }

    /// Returns how long the lock lasts at least without another renewal. Zero once it is lost or released.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.lease.remaining()
    }

    /// Whether the lock is neither lost nor released. It becomes false before the lease can expire, and about
    /// a second after somebody deletes the key or revokes the lease. It then stays false.
    #[must_use]
    pub fn is_held(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// Waits until the lock is no longer held. Returns `LeaseNotFound` if it was lost, and `Interrupted` if
    /// it was released. Cancel safe.
    pub async fn lost(&self) -> Failure {
        self.lease.lost().await
    }

    /// Publishes another value without a new election.
    ///
    /// # Errors
    /// `LeaseNotFound` if the lock is no longer held. Otherwise see [`FailureCode`].
    pub async fn proclaim(&self, value: Value) -> Result<(), Failure> {
        self.proclaim_within(value, self.lease.store().timeout()).await
    }

    pub(crate) async fn proclaim_within(&self, value: Value, timeout: Duration) -> Result<(), Failure> {
        let value = validated(value)?;
        if !self.is_held() {
            return Err(self.lease.loss());
        }
        let is_own_key = Compare::created(&self.key, Comparison::Equal, Revision(self.token));
        let options = SetOptions::default().lease(self.lease.id()).when(is_own_key);
        match self.lease.store().with_timeout(timeout).set_with(&self.key, value, options).await {
            Err(Failure { code: FailureCode::ConditionFailed | FailureCode::LeaseNotFound, .. }) => {
                self.lease.state().lose();
                Err(self.lease.loss())
            }
            written => written.map(drop),
        }
    }

    /// Releases the lock, or resigns from the election. It is no longer held, whatever the result.
    ///
    /// # Errors
    /// `LeaseNotFound` if the lock was lost before, so that another process may have held it meanwhile. If
    /// the cluster is unavailable, the release is retried in the background, and by the next call.
    pub async fn release(&self) -> Result<(), Failure> {
        self.lease.release().await
    }
}

impl Store {
    /// Waits for a lock. The caller keeps its position in the queue through outages, and queues again if its
    /// key is deleted. Dropping the future leaves the queue in the background. Locks are not reentrant.
    ///
    /// # Errors
    /// `Conflict` if another contender still holds the lock at the timeout in `options`, or the error of an
    /// outage that lasts until then. `LeaseNotFound` if the TTL is too short to acquire the lock.
    /// `ShuttingDown` if the embedded node stops. After an error, the lock is not held.
    pub async fn lock(&self, name: &str, options: LockOptions) -> Result<Lock, Failure> {
        self.campaign(name, lock_value(), options).await
    }

    /// Waits to become the leader of an election. Others read `value` with [`Store::election_leader`].
    ///
    /// # Errors
    /// As [`Store::lock`].
    pub async fn campaign(
        &self,
        name: &str,
        value: impl IntoValue,
        options: LockOptions,
    ) -> Result<Lock, Failure> {
        self.campaign_until(name, value, options, pending()).await
    }

    /// As [`Store::campaign`], until `cancel` is ready. It then leaves the queue before it returns, which a
    /// program needs if it is about to exit.
    ///
    /// # Errors
    /// As [`Store::lock`]; `Interrupted` after `cancel`.
    pub async fn campaign_until(
        &self,
        name: &str,
        value: impl IntoValue,
        options: LockOptions,
        cancel: impl Future<Output = ()>,
    ) -> Result<Lock, Failure> {
        queue::acquire(self, name, validated(value)?, options, cancel).await
    }

    /// Returns the leader of an election or the holder of a lock, if there is one. The read is linearizable.
    pub async fn election_leader(&self, name: &str) -> Result<Option<Leader>, Failure> {
        Ok(self.contenders(name).await?.into_iter().next().map(Leader::of))
    }

    /// Returns the keys in the queue of a lock or an election, the holder's first. The read is linearizable.
    pub async fn contenders(&self, name: &str) -> Result<Vec<KeyValue>, Failure> {
        check_name(name)?;
        Ok(waiter::contenders(self, name, true).await?.0)
    }
}

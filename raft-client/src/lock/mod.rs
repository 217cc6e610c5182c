//! Distributed locks and leader elections, with fencing tokens.
//!
//! ```no_run
//! use raft_client::client::{Client, ClientConfig};
//! use raft_client::lock::LockOptions;
//!
//! # async fn write_report(_token: u64) {}
//! # async fn run() -> Result<(), raft_client::Failure> {
//! let client = Client::new(ClientConfig::default())?;
//! let lock = client.lock("locks/report", LockOptions::default()).await?;
//! tokio::select! {
//!     () = write_report(lock.token()) => lock.release().await,
//!     failure = lock.lost() => Err(failure),
//! }
//! # }
//! ```
//!
//! Contenders get a lock in the order of their arrival. An election is a lock whose holder publishes a value.
//! Locks and elections of the same name exclude each other in Rust, C, Python, the CLI and etcd's clients.
//!
//! `raft_node::Session` has the same calls for an embedded node, and
//! [`blocking::Locks`](crate::blocking::Locks) for programs without an async runtime.

#[doc(hidden)]
pub mod backend;
#[doc(hidden)]
pub mod keep_alive;
mod lease;
#[doc(hidden)]
pub mod queue;

use std::fmt;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use crate::api::{Request, Value};
use crate::client::Client;
use crate::failure::{Failure, FailureCode};
use lease::Lease;

/// The value of a lock that is not an election.
#[doc(hidden)]
pub const NO_VALUE: Value = Value::Json(Bytes::from_static(b"null"));

type OutageCallback = Arc<dyn Fn(&Failure) + Send + Sync>;

/// How to acquire a lock. The default has a TTL of 10 seconds and no timeout.
#[derive(Clone)]
#[must_use]
pub struct LockOptions {
    ttl: Duration,
    pub(crate) timeout: Duration,
    on_outage: Option<OutageCallback>,
}

impl Default for LockOptions {
    fn default() -> LockOptions {
        LockOptions { ttl: Duration::from_secs(10), timeout: Duration::MAX, on_outage: None }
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

    /// Calls `report` once for each outage of the cluster during the wait. It must not block.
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
    /// The value that it publishes.
    pub value: Value,
    /// Its fencing token.
    pub token: u64,
}

/// An acquired lock, or the leadership of an election. A task of the runtime that acquired it renews its
/// lease. Dropping it releases it in the background; before the runtime ends, call [`Lock::release`].
#[derive(Debug)]
#[must_use = "dropping the lock releases it"]
pub struct Lock {
    lease: Lease,
    name: String,
    key: String,
    token: u64,
    released: OnceCell<Result<(), Failure>>,
}

impl Lock {
    fn new(lease: Lease, name: &str, key: String, token: u64) -> Lock {
        lease.kept.require_key(key.clone());
        Lock { lease, name: name.to_owned(), key, token, released: OnceCell::new() }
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

    /// Returns a condition in JSON for the `if` of a transaction. It is true only while the lock is held.
    #[must_use]
    pub fn guard(&self) -> String {
        json!({ "key": self.key, "created": self.token, "lease": self.lease.kept.id() }).to_string()
    }

    /// Returns how long the lock lasts at least without another renewal. Zero once it is lost or released.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.lease.kept.left()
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
        let kept = &self.lease.kept;
        while self.is_held() {
            // Timers stop while the host is suspended, and the lease's clock does not.
            let _ = timeout(self.remaining().min(kept.ttl() / 20), kept.ended()).await;
        }
        if kept.end() {
            Failure::new(FailureCode::Interrupted, format!("the lock {} was released", self.name))
        } else {
            self.loss()
        }
    }

    /// Publishes another value without a new election.
    ///
    /// # Errors
    /// `LeaseNotFound` if the lock is no longer held. Otherwise see [`FailureCode`].
    pub async fn proclaim(&self, value: Value) -> Result<(), Failure> {
        self.proclaim_within(value, self.request_timeout()).await
    }

    pub(crate) async fn proclaim_within(&self, value: Value, timeout: Duration) -> Result<(), Failure> {
        let value = queue::encode(&value)?;
        if !self.is_held() {
            return Err(self.loss());
        }
        match queue::put(&self.lease, &self.key, &value, self.token, timeout).await {
            Err(Failure { code: FailureCode::ConditionFailed | FailureCode::LeaseNotFound, .. }) => {
                self.lease.kept.lose();
                Err(self.loss())
            }
            written => written.map(drop),
        }
    }

    /// Releases the lock, or resigns from the election. Further calls return the same result.
    ///
    /// # Errors
    /// `LeaseNotFound` if the lock was lost before, so that another process may have held it meanwhile. After
    /// any other error, the lock is no longer renewed and expires.
    pub async fn release(&self) -> Result<(), Failure> {
        self.release_within(self.request_timeout()).await
    }

    pub(crate) async fn release_within(&self, timeout: Duration) -> Result<(), Failure> {
        let release = || async {
            let was_held = self.lease.kept.end();
            let had_key = self.lease.revoke(timeout).await;
            if matches!(had_key, Ok(false)) {
                self.delete_detached_key(timeout).await;
            }
            if was_held && had_key? { Ok(()) } else { Err(self.loss()) }
        };
        self.released.get_or_init(release).await.clone()
    }

    /// An overwritten key outlasts its lease, and would block etcd's clients.
    async fn delete_detached_key(&self, timeout: Duration) {
        let json = json!({ "key": self.key, "if": { "created": self.token } }).to_string();
        // The condition fails if the key is gone. The caller reports the loss in any case.
        let _ = self.lease.backend.execute(Request::Post { path: "/api/delete", json: &json }, timeout).await;
    }

    pub(crate) fn request_timeout(&self) -> Duration {
        self.lease.backend.request_timeout()
    }

    fn loss(&self) -> Failure {
        let cause = "the cluster did not answer in time, or the lock's key was deleted";
        Failure::new(
            FailureCode::LeaseNotFound,
            format!("{} may be held by somebody else now: {cause}", self.name),
        )
    }
}

impl Client {
    /// Waits for a lock. Once queued, the caller keeps its position through outages, and queues again if its
    /// key is deleted. Dropping the future leaves the queue in the background. Locks are not reentrant.
    ///
    /// # Errors
    /// `Conflict` if another contender still holds the lock at the timeout. `LeaseNotFound` if the TTL is too
    /// short to acquire it. The error of an outage if the caller cannot join the queue within the client's
    /// timeout, or if the outage lasts until the timeout in `options`. After an error, the lock is not held.
    pub async fn lock(&self, name: &str, options: LockOptions) -> Result<Lock, Failure> {
        self.campaign(name, NO_VALUE, options).await
    }

    /// Waits to become the leader of an election. Others read `value` with [`Client::election_leader`].
    ///
    /// # Errors
    /// As [`Client::lock`].
    pub async fn campaign(&self, name: &str, value: Value, options: LockOptions) -> Result<Lock, Failure> {
        self.campaign_until(name, value, options, pending()).await
    }

    /// As [`Client::campaign`], until `cancel` is ready. It then leaves the queue before it returns, which a
    /// program needs if it is about to exit.
    ///
    /// # Errors
    /// As [`Client::lock`]; `Interrupted` after `cancel`.
    pub async fn campaign_until(
        &self,
        name: &str,
        value: Value,
        options: LockOptions,
        cancel: impl Future<Output = ()>,
    ) -> Result<Lock, Failure> {
        queue::acquire(Arc::new(self.clone()), name, value, options, cancel).await
    }

    /// Returns the leader of an election or the holder of a lock, if there is one. The read is linearizable.
    ///
    /// # Errors
    /// See [`FailureCode`].
    pub async fn election_leader(&self, name: &str) -> Result<Option<Leader>, Failure> {
        queue::leader(self, name, self.timeout()).await
    }
}

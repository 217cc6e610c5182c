//! Tracks the leases of a client or node until they are revoked.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use raft_core::kv::LeaseId;
use raft_core::types::LogIndex;
use raft_fork::sync::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout_at};

use super::batch::RenewalBatcher;
use super::keep_alive::LeaseState;
use crate::failure::{Failure, FailureCode};

/// How long a shutdown waits for the cluster to revoke its leases.
pub const REVOKE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_CONCURRENT_REVOCATIONS: usize = 256;
const MAX_CONCURRENT_WAITER_READS: usize = 32;

/// The leases of the lock holders, waiters and `Lease` objects of one client or node.
#[derive(Debug)]
pub struct LeaseRegistry {
    state: Mutex<State>,
    /// Combines the renewals that are due together.
    pub renewals: RenewalBatcher,
    /// Limits the concurrent reads of lock waiters, each of which may take a connection. Only background
    /// tasks hold its permits.
    pub waiter_reads: Semaphore,
}

impl Default for LeaseRegistry {
    fn default() -> LeaseRegistry {
        let (state, renewals) = Default::default();
        LeaseRegistry { state, renewals, waiter_reads: Semaphore::new(MAX_CONCURRENT_WAITER_READS) }
    }
}

#[derive(Debug, Default)]
struct State {
    leases: BTreeMap<LeaseId, Arc<Registration>>,
    is_closed: bool,
}

/// A lease that may exist in the cluster.
#[derive(Debug)]
pub struct Registration {
    /// Its local state.
    pub state: LeaseState,
    /// The number of attempts to revoke it.
    attempts: AtomicU64,
    is_revoked: AtomicBool,
    /// The key of the lock that it holds, and the revision that created it.
    lock_key: OnceLock<(String, LogIndex)>,
}

impl Registration {
    /// Returns the ID by which the cluster knows the lease.
    pub fn id(&self) -> LeaseId {
        LeaseId(self.state.id())
    }

    /// Whether the lease needs no further revocation.
    pub fn is_revoked(&self) -> bool {
        self.is_revoked.load(Ordering::SeqCst)
    }

    /// Records that the lease needs no further revocation.
    pub fn set_revoked(&self) {
        self.is_revoked.store(true, Ordering::SeqCst);
    }

    /// Stops the renewal of an adopted lease that has ended with its key, and so needs no revocation.
    pub fn forget(&self) {
        self.set_revoked();
        self.state.end();
    }

    /// Makes a release delete this key even if it was detached from the lease. Only the first call counts.
    pub fn set_lock_key(&self, key: &str, created: LogIndex) {
        let _ = self.lock_key.set((key.to_owned(), created));
    }

    /// Returns the key of the lock that the lease holds, and the revision that created it.
    pub fn lock_key(&self) -> Option<&(String, LogIndex)> {
        self.lock_key.get()
    }

    /// Whether another attempt of this process can be the reason that the lease was not found.
    pub fn has_several_attempts(&self) -> bool {
        self.attempts.load(Ordering::SeqCst) > 1
    }

    /// Runs `request` unless the lease is already revoked. Returns the number of deleted keys, or `None` if
    /// the lease no longer existed.
    pub async fn revoke(
        &self,
        request: impl Future<Output = Result<u64, Failure>>,
    ) -> Result<Option<u64>, Failure> {
        self.attempts.fetch_add(1, Ordering::SeqCst);
        if self.is_revoked() {
            return Ok(None);
        }
        let keys = match request.await {
            Err(failure) if failure.code == FailureCode::LeaseNotFound => None,
            revoked => Some(revoked?),
        };
        self.set_revoked();
        Ok(keys)
    }
}

impl LeaseRegistry {
    /// Tracks a lease. Fails with `ShuttingDown` once the registry is closed.
    pub fn register(&self, lease: LeaseState) -> Result<Arc<Registration>, Failure> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(Failure::new(FailureCode::ShuttingDown, "the node was stopped"));
        }
        let lease = Arc::new(Registration {
            state: lease,
            attempts: 0.into(),
            is_revoked: false.into(),
            lock_key: OnceLock::new(),
        });
        state.leases.insert(lease.id(), Arc::clone(&lease));
        Ok(lease)
    }

    /// Stops tracking a lease.
    pub fn remove(&self, lease: LeaseId) {
        self.state.lock().leases.remove(&lease);
    }

    /// Whether it refuses new leases.
    pub fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }

    /// Ends all leases locally. Only then may they be revoked, or a lock could have two holders.
    pub fn end_all(&self) -> Revocations {
        let mut leases: Vec<_> = self.state.lock().leases.values().cloned().collect();
        leases.iter().for_each(|lease| lease.state.close());
        leases.retain(|lease| !lease.is_revoked());
        Revocations(leases)
    }

    /// As [`LeaseRegistry::close`], but a later call does not return these leases again.
    pub fn drain(&self) -> Revocations {
        let revocations = self.close();
        self.state.lock().leases.clear();
        revocations
    }

    /// Ends all leases locally, and refuses new ones.
    pub fn close(&self) -> Revocations {
        self.state.lock().is_closed = true;
        self.end_all()
    }
}

/// Leases that have ended locally, and still have to be revoked.
#[derive(Debug)]
#[must_use]
pub struct Revocations(Vec<Arc<Registration>>);

impl Revocations {
    /// Whether there is nothing to revoke.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Calls `revoke` for each lease, and retries during an outage, for `limit` at most. Each request gets
    /// the remaining time as its timeout, because a stopping node waits for its requests.
    pub async fn run<F>(self, limit: Duration, revoke: impl Fn(LeaseId, Duration) -> F) -> Result<(), Failure>
    where
        F: Future<Output = Result<u64, Failure>>,
    {
        let leases = &self.0;
        let revoke = &revoke;
        let deadline = Instant::now() + limit;
        let timed_out = move || {
            let message = format!("not all leases were revoked within {limit:?}: the rest will expire");
            Failure::new(FailureCode::OutcomeUnknown, message)
        };
        let attempts = stream::iter(0..leases.len()).map(|position| async move {
            let lease = &leases[position];
            while let Some(remaining) = deadline.checked_duration_since(Instant::now()) {
                match lease.revoke(revoke(lease.id(), remaining)).await {
                    Err(failure) if failure.code.is_outage() => sleep(RETRY_DELAY).await,
                    revoked => return revoked.map(drop),
                }
            }
            Err(timed_out())
        });
        let results = attempts.buffer_unordered(MAX_CONCURRENT_REVOCATIONS).collect::<Vec<_>>();
        let results = timeout_at(deadline, results).await.map_err(|_| timed_out())?;
        results.into_iter().collect()
    }
}

//! Tracks the leases of a client or node until they are revoked.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use raft_core::kv::{LeaseId, LockWaiters};
use raft_core::types::LogIndex;
use raft_fork::sync::Mutex;
use tokio::sync::{RwLock, Semaphore};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::batch::RenewalBatcher;
use super::keep_alive::LeaseState;
use crate::failure::{Failure, FailureCode};

/// How long a shutdown waits for the cluster to revoke its leases.
pub const REVOKE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// A request needs a timeout above zero.
const MIN_TIMEOUT: Duration = Duration::from_millis(1);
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
    /// What those waiters know about their queues.
    pub lock_waiters: Mutex<LockWaiters>,
}

impl Default for LeaseRegistry {
    fn default() -> LeaseRegistry {
        let (state, renewals, lock_waiters) = Default::default();
        LeaseRegistry {
            state,
            renewals,
            lock_waiters,
            waiter_reads: Semaphore::new(MAX_CONCURRENT_WAITER_READS),
        }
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
    /// A background task has write access while it grants the lease.
    granting: RwLock<()>,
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

    /// Runs the write that creates the lease, unless the lease has already ended. The future must be polled
    /// to its end, because revocations wait for it.
    pub async fn grant<T>(&self, write: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        let _granting = self.granting.write().await;
        // A lease ends locally before it is revoked. So a revocation that has not seen this grant stops it.
        let granted = if self.state.is_over() {
            let message = format!("lease {} was released before it was granted", self.id());
            Err(Failure::new(FailureCode::LeaseNotFound, message))
        } else {
            write.await
        };
        if granted.as_ref().is_err_and(|failure| !failure.maybe_happened()) {
            self.set_revoked();
        }
        granted
    }

    /// Revokes a lease that has ended locally, unless that is already done. `request` gets its timeout, which
    /// is what remains of `limit`. Returns the number of deleted keys, or `None` if there was no such lease.
    ///
    /// A request can overtake the grant, whose key would then hold a lock for the whole TTL. So it is sent
    /// again after the grant.
    pub async fn revoke<F>(
        &self,
        limit: Duration,
        request: impl Fn(Duration) -> F,
    ) -> Result<Option<u64>, Failure>
    where
        F: Future<Output = Result<u64, Failure>>,
    {
        self.attempts.fetch_add(1, Ordering::SeqCst);
        let began = Instant::now();
        let remaining = || limit.saturating_sub(began.elapsed()).max(MIN_TIMEOUT);
        while !self.is_revoked() {
            let may_overtake_grant = self.granting.try_read().is_err();
            let keys = match request(remaining()).await {
                Err(failure) if failure.code == FailureCode::LeaseNotFound => None,
                revoked => Some(revoked?),
            };
            if keys.is_some() || !may_overtake_grant {
                self.set_revoked();
                return Ok(keys);
            }
            if timeout(remaining(), self.granting.read()).await.is_err() {
                let message = format!("lease {} was still being granted after {limit:?}: retry", self.id());
                return Err(Failure::new(FailureCode::OutcomeUnknown, message));
            }
        }
        Ok(None)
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
            granting: RwLock::new(()),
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

    /// Lets the leases expire instead. Nothing revokes them later either.
    pub fn abandon(self) {
        self.0.iter().for_each(|lease| lease.set_revoked());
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
                match lease.revoke(remaining, |timeout| revoke(lease.id(), timeout)).await {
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

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    const LIMIT: Duration = Duration::from_secs(10);
    const GRANT_DELAY: Duration = Duration::from_secs(1);

    /// A client with one lease, and whether its cluster has that lease.
    struct Fixture {
        registry: LeaseRegistry,
        lease: Arc<Registration>,
        exists: AtomicBool,
    }

    impl Fixture {
        fn new() -> Fixture {
            let registry = LeaseRegistry::default();
            let lease = registry.register(LeaseState::new(1, LIMIT, Duration::ZERO)).unwrap();
            Fixture { registry, lease, exists: false.into() }
        }

        /// The cluster applies the write after a delay, and the client then gets `response`.
        async fn grant(&self, response: Result<(), Failure>) -> Result<(), Failure> {
            let write = async {
                sleep(GRANT_DELAY).await;
                self.exists.store(true, Ordering::SeqCst);
                response
            };
            self.lease.grant(write).await
        }

        fn revocation(&self) -> impl Future<Output = Result<u64, Failure>> + use<> {
            let existed = self.exists.swap(false, Ordering::SeqCst);
            ready(if existed { Ok(1) } else { Err(Failure::new(FailureCode::LeaseNotFound, "no lease")) })
        }

        async fn release(&self, limit: Duration) -> Result<Option<u64>, Failure> {
            self.lease.state.end();
            self.lease.revoke(limit, |_| self.revocation()).await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_revocation_that_overtakes_the_grant_is_sent_again() {
        for response in [Ok(()), Err(Failure::new(FailureCode::OutcomeUnknown, "no response"))] {
            let it = Fixture::new();
            let (_, revoked) = tokio::join!(biased; it.grant(response), it.release(LIMIT));
            assert_eq!(revoked, Ok(Some(1)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn closing_waits_for_a_grant() {
        let it = Fixture::new();
        let close = async { it.registry.close().run(LIMIT, |_, _| it.revocation()).await };
        assert_eq!(tokio::join!(biased; it.grant(Ok(())), close), (Ok(()), Ok(())));
        assert!(!it.exists.into_inner());
    }

    #[tokio::test(start_paused = true)]
    async fn a_revocation_that_cannot_wait_for_the_grant_can_be_retried() {
        let it = Fixture::new();
        let (_, revoked) = tokio::join!(biased; it.grant(Ok(())), it.release(GRANT_DELAY / 2));
        assert!(revoked.unwrap_err().is_retryable());
        assert_eq!(it.release(LIMIT).await, Ok(Some(1)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_revocation_that_finds_the_lease_does_not_wait_for_the_response_to_its_grant() {
        let it = Fixture::new();
        it.exists.store(true, Ordering::SeqCst);
        tokio::select! {
            biased;
            _ = it.lease.grant::<()>(pending()) => unreachable!(),
            revoked = it.release(LIMIT) => assert_eq!(revoked, Ok(Some(1))),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_revoked_lease_is_not_granted() {
        let it = Fixture::new();
        assert_eq!(it.release(LIMIT).await, Ok(None));
        assert_eq!(it.grant(Ok(())).await.unwrap_err().code, FailureCode::LeaseNotFound);
        assert!(!it.exists.into_inner());
    }
}

//! Requests on leases by their IDs.

use std::time::Duration;

use raft_common::api::protocol::{MAX_LEASE, MAX_LEASES_PER_PAGE};
use raft_common::failure::{Failure, FailureCode};
use raft_common::leases::keep_alive::LeaseBackend;
use raft_common::leases::{REVOKE_TIMEOUT, Revocations};
use raft_common::system::background::ActiveRuntime;
use tokio::time::{Instant, timeout};

use super::{Consistency, LeaseId, LeaseInfo, Range, Store};

impl Store {
    /// Creates a lease that the caller has to renew. [`Store::lease`] renews it automatically.
    pub async fn grant_lease(&self, ttl: Duration) -> Result<LeaseId, Failure> {
        self.backend.grant_lease(None, millis(ttl)?, self.options).await
    }

    /// As [`Store::grant_lease`], with an ID from 1 to `i64::MAX`.
    ///
    /// # Errors
    /// `Conflict` if the ID is in use.
    pub async fn grant_lease_with_id(&self, lease: LeaseId, ttl: Duration) -> Result<LeaseId, Failure> {
        self.backend.grant_lease(Some(check_lease(lease)?), millis(ttl)?, self.options).await
    }

    /// Restarts the TTL of a lease, and returns it.
    ///
    /// # Errors
    /// `LeaseNotFound` if the lease has ended.
    pub async fn renew_lease(&self, lease: LeaseId) -> Result<Duration, Failure> {
        self.backend.renew_lease(check_lease(lease)?, self.options).await
    }

    /// Ends a lease and deletes its keys. Returns their number.
    ///
    /// # Errors
    /// `LeaseNotFound` if the lease has ended.
    pub async fn revoke_lease(&self, lease: LeaseId) -> Result<u64, Failure> {
        self.backend.revoke_lease(check_lease(lease)?, self.options).await
    }

    /// Returns the TTL and the keys of a lease, or `None` if it has ended.
    pub async fn lease_info(&self, lease: LeaseId) -> Result<Option<LeaseInfo>, Failure> {
        self.backend.lease_info(check_lease(lease)?, self.options).await
    }

    /// Lists all leases in the order of their IDs, without their keys.
    pub async fn list_leases(&self) -> Result<Vec<LeaseInfo>, Failure> {
        let mut leases: Vec<LeaseInfo> = Vec::new();
        loop {
            let after = leases.last().map_or(LeaseId(0), |last| last.lease);
            let page = self.backend.lease_page(after, self.options).await?;
            let is_last = page.len() < MAX_LEASES_PER_PAGE as usize;
            leases.extend(page);
            if is_last {
                return Ok(leases);
            }
        }
    }

    /// Releases all locks, jobs and automatically renewed leases of this client or node, including those that
    /// were just dropped. Holders lose their locks, and waiters get `Interrupted`. Call it before a client's
    /// program exits. Stopping a node does the same.
    ///
    /// # Errors
    /// `OutcomeUnknown` if the cluster is unavailable for 2 seconds. The leases then expire.
    pub async fn release_all(&self) -> Result<(), Failure> {
        let store = self.clone();
        self.spawn(
            async move { store.revoke_all(store.backend.lease_registry().end_all(), REVOKE_TIMEOUT).await },
        )
        .await
    }

    async fn revoke_all(&self, leases: Revocations, limit: Duration) -> Result<(), Failure> {
        // A revocation would count the attempt of a job that is on its way back to its queue.
        let began = Instant::now();
        let _ = timeout(limit / 2, self.backend.job_waits().writes_ended()).await;
        leases
            .run(limit - began.elapsed().min(limit / 2), |lease, timeout| async move {
                self.with_timeout(timeout).revoke_lease(lease).await
            })
            .await
    }

    /// Returns the runtime for locks and leases.
    pub(crate) fn background(&self) -> Result<ActiveRuntime, Failure> {
        self.backend.background().activate().map_err(|error| {
            Failure::new(FailureCode::System, format!("cannot start the thread that renews leases: {error}"))
        })
    }

    /// Runs `work` in the background. It continues if the caller suspends or drops the future.
    pub(crate) async fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Failure>> + Send + 'static,
    ) -> Result<T, Failure> {
        let failed =
            |error| Failure::new(FailureCode::Failed, format!("a background task has failed: {error}"));
        self.background()?.spawn(work).await.map_err(failed)?
    }

    /// As [`Store::release_all`], but refuses new leases, and gives up after `limit`. The leases end locally
    /// before this returns.
    #[doc(hidden)]
    pub fn close_leases(&self, limit: Duration) -> impl Future<Output = ()> + Send + use<> {
        let store = self.clone();
        let revocations = self.backend.lease_registry().drain();
        // The leases that are not revoked in time expire.
        async move { drop(store.revoke_all(revocations, limit).await) }
    }

    /// As [`Store::close_leases`], but lets the leases expire, as after a crash. For tests.
    #[doc(hidden)]
    pub fn abandon_leases(&self) {
        self.backend.lease_registry().drain().abandon();
    }

    /// Renews a lease together with the others that are due.
    async fn renew_in_batch(&self, lease: LeaseId) -> Result<(), Failure> {
        let send = |leases: Vec<LeaseId>, timeout| async move {
            if leases.len() == 1 {
                return Ok(Vec::new());
            }
            self.backend.renew_leases(leases, self.with_timeout(timeout).options).await
        };
        match self.backend.lease_registry().renewals.renew(lease, self.timeout(), send).await {
            Ok(true) => Ok(()),
            Err(failure) if failure.code.is_outage() => Err(failure),
            // The lease is alone, or was refused and needs its own error, or the node is too old for batches.
            Ok(false) | Err(_) => self.renew_lease(lease).await.map(drop),
        }
    }
}

/// Sends the requests that keep a lease alive through a store.
pub(crate) struct LeaseRequests<'a>(pub(crate) &'a Store);

impl LeaseBackend for LeaseRequests<'_> {
    async fn keep(&self, lease: u64, limit: Duration) -> Result<(), Failure> {
        // The request times out first, so that a client notices an unresponsive endpoint.
        let store = self.0.with_timeout(limit - limit / 10);
        match timeout(limit, store.renew_in_batch(LeaseId(lease))).await {
            Ok(Err(failure)) if self.0.backend.is_stopped() => {
                Err(Failure::new(FailureCode::LeaseNotFound, failure.message))
            }
            Ok(renewed) => renewed,
            Err(_) => {
                Err(Failure::new(FailureCode::Timeout, format!("lease {lease} was not renewed in time")))
            }
        }
    }

    async fn revoke(&self, lease: u64, limit: Duration) -> Result<(), Failure> {
        self.0.with_timeout(limit).revoke_lease(LeaseId(lease)).await.map(drop)
    }

    async fn is_key_lost(&self, key: &str, lease: u64, limit: Duration) -> bool {
        let store = self.0.with_timeout(limit).with_consistency(Consistency::Linearizable);
        match store.range(Range::new(key).keys_only()).await {
            Ok(found) => found.items.iter().all(|item| item.lease != Some(LeaseId(lease))),
            Err(_) => self.0.backend.is_stopped(),
        }
    }
}

pub(super) fn check_lease(lease: LeaseId) -> Result<LeaseId, Failure> {
    if (1..=MAX_LEASE).contains(&lease.0) {
        return Ok(lease);
    }
    Err(Failure::bad_request(format!("{} cannot be a lease: it must be from 1 to {MAX_LEASE}", lease.0)))
}

pub(crate) fn millis(ttl: Duration) -> Result<u64, Failure> {
    match ttl.as_millis() {
        0 => Err(Failure::bad_request(format!("the TTL is {ttl:?}: it must be at least 1 ms"))),
        millis => Ok(u64::try_from(millis).unwrap_or(u64::MAX)),
    }
}

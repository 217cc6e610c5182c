//! The lease of one contender.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::json;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

use super::backend::{Backend, LeaseRenewer};
use super::keep_alive::{Kept, now};
use crate::api::Request;
use crate::failure::{Failure, FailureCode};

/// A lease that a task renews. Dropping it revokes it in the background.
#[derive(Debug)]
pub(super) struct Lease {
    pub(super) kept: Arc<Kept>,
    pub(super) backend: Arc<dyn Backend>,
    runtime: Handle,
    is_revoked: AtomicBool,
}

impl Lease {
    pub(super) async fn grant(
        backend: Arc<dyn Backend>,
        ttl: Duration,
        timeout: Duration,
    ) -> Result<Lease, Failure> {
        let began = now();
        // The cluster would choose a log index, which a new cluster at the same address gives to another
        // lease. Every JSON parser can represent 53 bits.
        let id = (RandomState::new().hash_one(()) >> 12) | (1 << 52);
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        let json = json!({ "lease": id, "ttl_ms": ttl_ms }).to_string();
        backend.execute(Request::Post { path: "/api/leases", json: &json }, timeout).await?;
        let kept = Arc::new(Kept::new(id, Duration::from_millis(ttl_ms), now() - began));
        let renewed = Arc::clone(&kept);
        let renewer = LeaseRenewer(Arc::clone(&backend));
        // More often than other leases, so that a holder has time to stop its work before the expiry.
        tokio::spawn(async move { renewed.keep(&renewer, ttl / 4).await });
        Ok(Lease { kept, backend, runtime: Handle::current(), is_revoked: AtomicBool::new(false) })
    }

    /// Revokes the lease. Returns whether it still had a key.
    pub(super) async fn revoke(&self, timeout: Duration) -> Result<bool, Failure> {
        self.kept.end();
        let keys = match self.backend.revoke_lease(self.kept.id(), timeout).await {
            Err(failure) if failure.code == FailureCode::LeaseNotFound => 0,
            revoked => revoked?,
        };
        self.is_revoked.store(true, Ordering::Relaxed);
        Ok(keys > 0)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.kept.end();
        if *self.is_revoked.get_mut() {
            return;
        }
        let id = self.kept.id();
        let ttl = self.kept.ttl();
        let backend = Arc::clone(&self.backend);
        let revoke = async move {
            while let Err(failure) = backend.revoke_lease(id, backend.request_timeout()).await
                && backend.is_retryable(&failure)
            {
                sleep(ttl / 20).await;
            }
        };
        // If no attempt succeeds, the lease expires.
        self.runtime.spawn(async move { timeout(ttl, revoke).await });
    }
}

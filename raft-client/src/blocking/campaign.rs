//! Acquires a blocking lock without blocking a thread, for the event loops of other languages.

use std::pin::pin;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::leases::GOODBYE;
use super::lock::LockWorker;
use super::{Failure, FailureCode, Lock, LockOptions, Value};
use crate::lock;
use crate::store::Store;

/// One contender. Its requests run on the thread that renews the leases, so the lock can outlive the caller's
/// runtime.
#[derive(Debug)]
pub struct Campaign {
    worker: Arc<LockWorker>,
    store: Store,
}

/// Observes and releases a [`Lock`] that the program owns.
#[derive(Debug)]
pub struct LockMonitor {
    lease: Arc<lock::Lease>,
    worker: Arc<LockWorker>,
}

impl Campaign {
    pub(super) fn new(worker: Arc<LockWorker>, store: Store) -> Campaign {
        Campaign { worker, store }
    }

    /// As [`Store::campaign_until`]. Once the lock is no longer held, dropping it does not block.
    pub async fn acquire(
        self,
        name: String,
        value: Value,
        options: LockOptions,
        cancel: impl Future<Output = ()>,
    ) -> Result<(Lock, LockMonitor), Failure> {
        let Campaign { worker, store } = self;
        let (sender, cancelled) = oneshot::channel::<()>();
        let cancelled = async { _ = cancelled.await };
        let mut task =
            pin!(worker.spawn(async move { store.campaign_until(&name, value, options, cancelled).await }));
        let monitor_of =
            |lock: &lock::Lock| LockMonitor { lease: Arc::clone(&lock.lease), worker: Arc::clone(&worker) };
        let lock = tokio::select! {
            biased;
            () = cancel => {
                drop(sender);
                // The task may just have succeeded.
                return Err(monitor_of(&task.await?).release().await);
            }
            lock = &mut task => lock?,
        };
        let monitor = monitor_of(&lock);
        Ok((Lock::new(lock, Arc::clone(&worker)).monitored(), monitor))
    }
}

impl LockMonitor {
    /// As [`lock::Lock::lost`].
    pub async fn lost(&self) -> Failure {
        self.lease.lost().await
    }

    /// Releases the lock. Returns `Interrupted`, or why that has failed.
    pub async fn release(&self) -> Failure {
        let lease = Arc::clone(&self.lease);
        let released = self.worker.spawn(async move { lease.release_within(GOODBYE).await }).await;
        released.err().unwrap_or_else(|| Failure::new(FailureCode::Interrupted, "the lock was released"))
    }
}

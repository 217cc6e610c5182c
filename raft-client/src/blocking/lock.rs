//! Blocking locks, elections and leases. They run the async ones on a thread that renews them.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use raft_fork::sync::Mutex;
use tokio::sync::oneshot;
use tokio::task::JoinError;
use tokio::time::timeout;

use super::leases::{GOODBYE, Keeper};
use super::wait::{self, ProcessLocal, Waiter};
use super::{Call, Failure, FailureCode, Value};
use crate::lock::{self, LockOptions};
use crate::store::{Compare, LeaseId, Store};

/// A blocking [`lock::Lock`]. Threads may share it. It stays held if its client is stopped or dropped, and is
/// lost if its node stops. Dropping it releases it, and waits up to 2 seconds for the cluster.
#[must_use = "dropping the lock releases it"]
pub struct Lock {
    lock: ProcessLocal<Arc<lock::Lock>>,
    lease: Lease,
}

// The released API has this implementation. Dropping `lease` releases the lock.
impl Drop for Lock {
    fn drop(&mut self) {}
}

impl Lock {
    pub(super) fn new(lock: lock::Lock, worker: Arc<LockWorker>) -> Lock {
        let lease = Lease { lease: ProcessLocal::new(Arc::clone(&lock.lease)), worker, is_monitored: false };
        Lock { lock: ProcessLocal::new(Arc::new(lock)), lease }
    }

    pub(super) fn monitored(mut self) -> Lock {
        self.lease.is_monitored = true;
        self
    }

    /// As [`lock::Lock::token`].
    #[must_use]
    pub fn token(&self) -> u64 {
        self.lock.token()
    }

    /// As [`lock::Lock::key`].
    #[must_use]
    pub fn key(&self) -> &str {
        self.lock.key()
    }

    /// As [`lock::Lock::fence`].
    pub fn fence(&self) -> Compare {
        self.lock.fence()
    }

    /// As [`lock::Lock::guard`].
    #[must_use]
    pub fn guard(&self) -> String {
        self.lock.guard()
    }

    /// As [`lock::Lock::remaining`].
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.lock.remaining()
    }

    /// As [`lock::Lock::is_held`]. False in a forked child.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.lock.is_held()
    }

    /// Waits until the lock is lost. Returns false if it is still held at the call's timeout. By default
    /// there is no timeout.
    ///
    /// # Errors
    /// `Interrupted` once the lock was released, also by another thread.
    pub fn wait_lost(&self, call: Call<'_>) -> Result<bool, Failure> {
        self.lease.wait_lost(call)
    }

    /// Publishes another value without a new election.
    ///
    /// # Errors
    /// As [`lock::Lock::proclaim`].
    pub fn proclaim(&self, value: Value, call: Call<'_>) -> Result<(), Failure> {
        let limit = call.time(self.lock.lease.store().timeout())?;
        let lock = Arc::clone(&self.lock);
        self.lease.worker.run(call, async move { lock.proclaim_within(value, limit).await })
    }

    /// Releases the lock, or resigns from the election.
    ///
    /// # Errors
    /// As [`lock::Lock::release`].
    pub fn release(&self, call: Call<'_>) -> Result<(), Failure> {
        self.lease.release(call)
    }
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (*self.lock).fmt(f)
    }
}

/// A blocking [`lock::Lease`]. Dropping it releases it, and waits up to 2 seconds for the cluster.
#[must_use = "dropping the lease deletes its keys"]
pub struct Lease {
    lease: ProcessLocal<Arc<lock::Lease>>,
    worker: Arc<LockWorker>,
    /// Whether an event loop owns it, which must not wait for the revocation of a lease that has ended.
    is_monitored: bool,
}

impl Lease {
    /// As [`lock::Lease::id`].
    #[must_use]
    pub fn id(&self) -> LeaseId {
        self.lease.id()
    }

    /// As [`lock::Lease::remaining`].
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.lease.remaining()
    }

    /// As [`lock::Lease::is_held`]. False in a forked child.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.lease.is_held()
    }

    /// As [`Lock::wait_lost`].
    pub fn wait_lost(&self, call: Call<'_>) -> Result<bool, Failure> {
        self.worker.waiter.wait(call, async {
            match timeout(call.timeout.unwrap_or(Duration::MAX), self.lease.lost()).await {
                Ok(released) if released.code == FailureCode::Interrupted => Err(released),
                lost => Ok(lost.is_ok()),
            }
        })
    }

    /// As [`lock::Lease::release`].
    pub fn release(&self, call: Call<'_>) -> Result<(), Failure> {
        let limit = call.time(self.lease.store().timeout())?;
        let lease = Arc::clone(&self.lease);
        self.worker.run(call, async move { lease.release_within(limit).await })
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (*self.lease).fmt(f)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if self.is_monitored && !self.is_held() {
            return;
        }
        // If this fails, the lease expires.
        let _ = self.release(Call { timeout: Some(GOODBYE), ..Call::default() });
    }
}

/// The thread for all locks of a node or client.
#[derive(Debug)]
pub(super) struct LockWorker {
    store: ProcessLocal<Store>,
    keeper: Keeper,
    /// Not the client's, so that a lock can be released after the client was stopped.
    waiter: Waiter,
}

impl LockWorker {
    fn start(store: &Store) -> Result<LockWorker, Failure> {
        let keeper = Keeper::start()?;
        let store = {
            let _inside = keeper.runtime().enter();
            store.backend.for_current_runtime()
        };
        Ok(LockWorker { store: ProcessLocal::new(store), keeper, waiter: Waiter::new(false)? })
    }

    pub(super) async fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Failure>> + Send + 'static,
    ) -> Result<T, Failure> {
        self.keeper.runtime().spawn(work).await.map_err(panicked)?
    }

    fn run(
        &self,
        call: Call<'_>,
        work: impl Future<Output = Result<(), Failure>> + Send + 'static,
    ) -> Result<(), Failure> {
        self.waiter.wait(call, self.spawn(work))
    }
}

fn panicked(error: JoinError) -> Failure {
    Failure::new(FailureCode::Failed, format!("the task of a lock has failed: {error}"))
}

/// Acquires the locks of a node or client. The first one starts the thread.
#[derive(Debug, Default)]
pub(super) struct Locker(Mutex<Option<Arc<LockWorker>>>);

impl Locker {
    /// Returns the thread, and its equivalent of `store`.
    pub(super) fn worker(&self, waiter: &Waiter, store: &Store) -> Result<(Arc<LockWorker>, Store), Failure> {
        if !waiter.is_owning_process() {
            return Err(Failure::forked());
        }
        wait::check()?;
        let mut worker = self.0.lock();
        let worker = match &mut *worker {
            Some(worker) => worker,
            none => none.insert(Arc::new(LockWorker::start(store)?)),
        };
        Ok((Arc::clone(worker), worker.store.with(store.options)))
    }

    pub(super) fn lease(&self, waiter: &Waiter, store: &Store, ttl: Duration) -> Result<Lease, Failure> {
        let (worker, store) = self.worker(waiter, store)?;
        let grant = async move { store.lease(ttl).await };
        let lease = waiter.wait(Call::default(), worker.spawn(grant))?;
        Ok(Lease { lease: ProcessLocal::new(Arc::new(lease)), worker, is_monitored: false })
    }

    pub(super) fn release_all(&self, waiter: &Waiter, store: &Store) -> Result<(), Failure> {
        let (worker, store) = self.worker(waiter, store)?;
        worker.run(Call::default(), async move { store.release_all().await })
    }

    /// `waiter` is that of the node or client, so that stopping a client ends the wait.
    pub(super) fn campaign(
        &self,
        waiter: &Waiter,
        store: &Store,
        name: &str,
        value: Value,
        mut options: LockOptions,
        call: Call<'_>,
    ) -> Result<Lock, Failure> {
        let (worker, store) = self.worker(waiter, store)?;
        waiter.check_running()?;
        options.timeout = options.timeout.min(call.timeout.unwrap_or(Duration::MAX));
        let name = name.to_owned();
        let (cancel, cancelled) = oneshot::channel::<()>();
        let cancelled = async { _ = cancelled.await };
        let acquire = async move { store.campaign_until(&name, value, options, cancelled).await };
        let mut task = worker.keeper.runtime().spawn(acquire);
        match waiter.wait(call, async { Ok((&mut task).await) }) {
            Ok(acquired) => Ok(Lock::new(acquired.map_err(panicked)??, worker)),
            Err(interrupted) => {
                // The program may be about to exit, so leave the queue now. The task may just have succeeded.
                drop(cancel);
                let leave = async { task.await.map_err(panicked)??.lease.release_within(GOODBYE).await };
                let _ = worker.run(Call::default(), leave);
                Err(interrupted)
            }
        }
    }
}

//! Blocking locks and elections. They run the async ones on a thread that renews their leases.

use std::sync::Arc;
use std::time::Duration;

use raft_fork::sync::Mutex;
use tokio::sync::oneshot;
use tokio::task::JoinError;
use tokio::time::timeout;

use super::leases::{GOODBYE, Keeper};
use super::wait::{self, ProcessLocal, Waiter};
use super::{Call, Failure, FailureCode, Value};
use crate::lock::backend::Backend;
use crate::lock::{self, Leader, LockOptions, NO_VALUE, queue};

/// [Locks and elections](crate::lock), through a node or a client.
pub trait Locks {
    /// As the async [`Client::lock`](crate::client::Client::lock). The wait ends at the timeout of `options`
    /// or of `call`, whichever is shorter. By default it has none.
    ///
    /// # Errors
    /// As for the async client; also see [`Call::interrupted`].
    fn lock(&self, name: &str, options: LockOptions, call: Call<'_>) -> Result<Lock, Failure> {
        self.campaign(name, NO_VALUE, options, call)
    }

    /// Waits to become the leader of an election. Others read `value` with [`Locks::election_leader`].
    ///
    /// # Errors
    /// As [`Locks::lock`].
    fn campaign(
        &self,
        name: &str,
        value: Value,
        options: LockOptions,
        call: Call<'_>,
    ) -> Result<Lock, Failure>;

    /// Returns the leader of an election or the holder of a lock, if there is one. The read is linearizable.
    ///
    /// # Errors
    /// See [`FailureCode`].
    fn election_leader(&self, name: &str, call: Call<'_>) -> Result<Option<Leader>, Failure>;
}

/// A blocking [`lock::Lock`]. Threads may share it. It stays held if its client is stopped or dropped, and is
/// lost if its node stops. Dropping it releases it, and waits up to 2 seconds for the cluster.
#[derive(Debug)]
#[must_use = "dropping the lock releases it"]
pub struct Lock {
    lock: ProcessLocal<Arc<lock::Lock>>,
    worker: Arc<LockWorker>,
}

impl Lock {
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
        self.worker.waiter.wait(call, async {
            match timeout(call.timeout.unwrap_or(Duration::MAX), self.lock.lost()).await {
                Ok(released) if released.code == FailureCode::Interrupted => Err(released),
                lost => Ok(lost.is_ok()),
            }
        })
    }

    /// Publishes another value without a new election.
    ///
    /// # Errors
    /// As [`lock::Lock::proclaim`].
    pub fn proclaim(&self, value: Value, call: Call<'_>) -> Result<(), Failure> {
        let limit = call.time(self.lock.request_timeout())?;
        let lock = Arc::clone(&self.lock);
        self.worker.run(call, async move { lock.proclaim_within(value, limit).await })
    }

    /// Releases the lock, or resigns from the election.
    ///
    /// # Errors
    /// As [`lock::Lock::release`].
    pub fn release(&self, call: Call<'_>) -> Result<(), Failure> {
        let limit = call.time(self.lock.request_timeout())?;
        let lock = Arc::clone(&self.lock);
        self.worker.run(call, async move { lock.release_within(limit).await })
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // If this fails, the lease expires.
        let _ = self.release(Call { timeout: Some(GOODBYE), ..Call::default() });
    }
}

/// The thread for all locks of a node or client.
#[derive(Debug)]
struct LockWorker {
    backend: ProcessLocal<Arc<dyn Backend>>,
    keeper: Keeper,
    /// Not the client's, so that a lock can be released after the client was stopped.
    waiter: Waiter,
}

impl LockWorker {
    fn run(
        &self,
        call: Call<'_>,
        work: impl Future<Output = Result<(), Failure>> + Send + 'static,
    ) -> Result<(), Failure> {
        self.waiter.wait(call, async { self.keeper.runtime().spawn(work).await.map_err(panicked)? })
    }
}

fn panicked(error: JoinError) -> Failure {
    Failure::new(FailureCode::Failed, format!("the task of a lock has failed: {error}"))
}

/// Acquires the locks of a node or client. The first one starts the thread.
#[derive(Debug, Default)]
#[doc(hidden)]
pub struct Locker(Mutex<Option<Arc<LockWorker>>>);

impl Locker {
    fn worker(&self, connect: impl FnOnce(&Keeper) -> Arc<dyn Backend>) -> Result<Arc<LockWorker>, Failure> {
        let mut worker = self.0.lock();
        if let Some(worker) = &*worker {
            return Ok(Arc::clone(worker));
        }
        let keeper = Keeper::start()?;
        let started =
            LockWorker { backend: ProcessLocal::new(connect(&keeper)), keeper, waiter: Waiter::new(false)? };
        Ok(Arc::clone(worker.insert(Arc::new(started))))
    }

    /// `waiter` is that of the node or client, so that stopping a client ends the wait.
    pub fn campaign(
        &self,
        waiter: &Waiter,
        connect: impl FnOnce(&Keeper) -> Arc<dyn Backend>,
        name: &str,
        value: Value,
        mut options: LockOptions,
        call: Call<'_>,
    ) -> Result<Lock, Failure> {
        if !waiter.is_owning_process() {
            return Err(Failure::forked());
        }
        waiter.check_running()?;
        wait::check()?;
        options.timeout = options.timeout.min(call.timeout.unwrap_or(Duration::MAX));
        let worker = self.worker(connect)?;
        let backend = Arc::clone(&*worker.backend);
        let name = name.to_owned();
        let (cancel, cancelled) = oneshot::channel::<()>();
        let cancelled = async { _ = cancelled.await };
        let acquire = async move { queue::acquire(backend, &name, value, options, cancelled).await };
        let mut task = worker.keeper.runtime().spawn(acquire);
        match waiter.wait(call, async { Ok((&mut task).await) }) {
            Ok(acquired) => {
                Ok(Lock { lock: ProcessLocal::new(Arc::new(acquired.map_err(panicked)??)), worker })
            }
            Err(interrupted) => {
                // The program may be about to exit, so leave the queue now. The task may just have succeeded.
                drop(cancel);
                let leave = async { task.await.map_err(panicked)??.release_within(GOODBYE).await };
                let _ = worker.run(Call::default(), leave);
                Err(interrupted)
            }
        }
    }
}

//! Lease keep-alives, which run on native threads. Python's own threads do not always run: gevent and
//! eventlet replace them.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use pyo3::prelude::*;
use raft_fork::sync::Mutex;
use raft_node::blocking::Failure;
use raft_node::blocking::leases::{self, Keeper};
use raft_node::store::Store;
use raft_node::threads;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::blocking_calls::{self, is_exiting};
use crate::errors::to_py_err;
use crate::interpreter_exit;

/// What Python calls when a lease is lost. Its argument says whether the node or client was closed.
type LossCallback = Arc<Mutex<Option<Py<PyAny>>>>;

/// A lease with a running keep-alive.
#[pyclass(frozen, name = "Kept", module = "raft_py._native")]
pub(crate) struct KeptLease {
    pub(crate) lease: Arc<leases::Kept>,
    lost: LossCallback,
}

#[pymethods]
impl KeptLease {
    /// Returns for how many seconds the lease certainly lasts.
    fn left(&self) -> f64 {
        self.lease.left().as_secs_f64()
    }

    /// Relies on the lease from now on. Returns false if it may have expired.
    fn rely(&self) -> bool {
        self.lease.rely()
    }

    /// Treats the lease as lost once this key is no longer attached to it.
    fn require_key(&self, key: String) {
        self.lease.require_key(key);
    }

    /// Whether the keep-alive has stopped.
    #[getter]
    fn is_over(&self) -> bool {
        self.lease.is_over()
    }

    /// Whether the lease has ended with its node or client.
    #[getter]
    fn is_closed(&self) -> bool {
        self.lease.is_closed()
    }

    /// Stops the keep-alive. Returns whether it was in time.
    fn end(&self) -> bool {
        let in_time = self.lease.end();
        if in_time {
            drop(self.lost.lock().take());
        }
        in_time
    }
}

/// A lease as Python describes it: its ID, its TTL, and how long ago it was requested.
pub(crate) type LeaseGrant = (u64, f64, f64);

impl KeptLease {
    pub(crate) fn new((id, ttl, ago): LeaseGrant, lost: Py<PyAny>) -> KeptLease {
        let time = |seconds| Duration::try_from_secs_f64(seconds).unwrap_or_default();
        let lease = Arc::new(leases::Kept::new(id, time(ttl), time(ago)));
        KeptLease { lease, lost: Arc::new(Mutex::new(Some(lost))) }
    }

    /// Returns the callback for the end of the keep-alive.
    pub(crate) fn over(&self) -> impl FnOnce() + Send + use<> {
        let lease = Arc::clone(&self.lease);
        let lost = Arc::clone(&self.lost);
        move || {
            if lease.lose() {
                notify_lost(lost, lease.is_closed());
            }
        }
    }
}

/// Renews the leases of a node or client.
pub(crate) struct LeaseKeeper(Mutex<KeeperState>);

enum KeeperState {
    /// There was no lease yet.
    NotStarted,
    /// The thread that renews them, and how it reaches the cluster.
    Running(Keeper, Store),
    Closed,
}

impl Default for LeaseKeeper {
    fn default() -> LeaseKeeper {
        LeaseKeeper(Mutex::new(KeeperState::NotStarted))
    }
}

impl LeaseKeeper {
    /// Starts a keep-alive. Calls `lost` if it is lost while the program relies on it.
    pub(crate) fn keep(
        &self,
        py: Python<'_>,
        granted: LeaseGrant,
        lost: Py<PyAny>,
        cluster: impl FnOnce(&Keeper) -> Store,
    ) -> PyResult<KeptLease> {
        let kept = KeptLease::new(granted, lost);
        // `raised` runs Python, and so maybe another thread that wants the lock.
        self.begin(&kept, cluster).map_err(|failure| to_py_err(py, failure))?;
        Ok(kept)
    }

    fn begin(&self, kept: &KeptLease, cluster: impl FnOnce(&Keeper) -> Store) -> Result<(), Failure> {
        let mut state = self.0.lock();
        if matches!(*state, KeeperState::NotStarted) {
            let keeper = Keeper::start()?;
            let cluster = cluster(&keeper);
            *state = KeeperState::Running(keeper, cluster);
        }
        let KeeperState::Running(keeper, cluster) = &*state else {
            return Err(blocking_calls::closed("the node or client of this lease"));
        };
        keeper.keep(Arc::clone(&kept.lease), cluster.clone(), kept.over());
        Ok(())
    }

    /// Revokes a lease in the background, once the cluster is available.
    pub(crate) fn revoke_later(&self, lease: u64) {
        if let KeeperState::Running(keeper, cluster) = &*self.0.lock() {
            keeper.revoke(lease, cluster.clone());
        }
    }

    /// Revokes all leases, and accepts no new ones. Waits for the cluster for `limit` at most.
    pub(crate) fn close(&self, py: Python<'_>, limit: Duration) {
        let state = std::mem::replace(&mut *self.0.lock(), KeeperState::Closed);
        if let KeeperState::Running(keeper, _cluster) = state {
            py.detach(|| keeper.close(limit));
        }
    }
}

/// Invokes the callback on a new thread. The keep-alive thread must not wait for the GIL.
fn notify_lost(lost: LossCallback, is_closed: bool) {
    let call = move |py: Python<'_>| {
        let call = lost.lock().take();
        if let Some(call) = call.filter(|_| !is_exiting())
            && let Err(error) = call.call1(py, (is_closed,))
        {
            error.write_unraisable(py, None);
        }
    };
    // Without a thread, the program still sees that the lease is lost.
    let _ = threads::spawn("raft-lost", move || interpreter_exit::attach(call));
}

/// Waits until an event loop is closed while a lease is still queued for a lock, which would then have no
/// owner. A lease that the program relies on outlasts the loop.
pub(crate) async fn abandoned(lease: Arc<leases::Kept>, event_loop: Py<PyAny>) {
    /// One thread at a time, because the program may hold the GIL for long.
    static GIL_REQUESTS: Semaphore = Semaphore::const_new(1);
    let event_loop = Arc::new(event_loop);
    loop {
        sleep(lease.ttl()).await;
        if lease.is_relied_on() {
            return pending().await;
        }
        let _alone = GIL_REQUESTS.acquire().await;
        let asked = Arc::clone(&event_loop);
        let is_closed = move |py: Python<'_>| asked.call_method0(py, "is_closed")?.extract::<bool>(py);
        let answer = threads::unblocked(move || Ok(interpreter_exit::attach(is_closed))).await;
        if matches!(answer, Ok(Some(Ok(true)))) && !lease.is_relied_on() {
            return;
        }
    }
}

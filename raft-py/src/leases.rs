//! Leases that threads of Rust keep. Python's own threads do not always run: gevent and eventlet replace
//! them.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use pyo3::prelude::*;
use raft_fork::sync::Mutex;
use raft_node::blocking::Failure;
use raft_node::blocking::leases::{self, Keep, Keeper};
use raft_node::threads;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::calls::{self, is_leaving};
use crate::ending;
use crate::errors::raised;

/// What Python calls when a lease is lost. Its argument says whether the node or client was closed.
type Lost = Arc<Mutex<Option<Py<PyAny>>>>;

/// A lease that is kept.
#[pyclass(frozen, module = "raft_py._native")]
pub(crate) struct Kept {
    pub(crate) lease: Arc<leases::Kept>,
    lost: Lost,
}

#[pymethods]
impl Kept {
    /// Returns for how many seconds the lease certainly lasts.
    fn left(&self) -> f64 {
        self.lease.left().as_secs_f64()
    }

    /// Relies on the lease from now on. Returns false if it may be over already.
    fn rely(&self) -> bool {
        self.lease.rely()
    }

    /// Treats the lease as lost once this key is no longer attached to it.
    fn require_key(&self, key: String) {
        self.lease.require_key(key);
    }

    /// Whether nobody keeps the lease any more.
    #[getter]
    fn is_over(&self) -> bool {
        self.lease.is_over()
    }

    /// Whether the lease has ended with its node or client.
    #[getter]
    fn is_closed(&self) -> bool {
        self.lease.is_closed()
    }

    /// Stops keeping the lease. Returns whether it was in time.
    fn end(&self) -> bool {
        let in_time = self.lease.end();
        if in_time {
            drop(self.lost.lock().take());
        }
        in_time
    }
}

/// A lease as Python describes it: its id, its time, and how long ago it was requested.
pub(crate) type Granted = (u64, f64, f64);

impl Kept {
    pub(crate) fn new((id, ttl, ago): Granted, lost: Py<PyAny>) -> Kept {
        let time = |seconds| Duration::try_from_secs_f64(seconds).unwrap_or_default();
        let lease = Arc::new(leases::Kept::new(id, time(ttl), time(ago)));
        Kept { lease, lost: Arc::new(Mutex::new(Some(lost))) }
    }

    /// Returns what to call once nobody keeps the lease any more.
    pub(crate) fn over(&self) -> impl FnOnce() + Send + use<> {
        let lease = Arc::clone(&self.lease);
        let lost = Arc::clone(&self.lost);
        move || {
            if lease.lose() {
                tell(lost, lease.is_closed());
            }
        }
    }
}

/// Keeps the leases of a node or client.
pub(crate) struct Keeping<C>(Mutex<Keeps<C>>);

enum Keeps<C> {
    /// There was no lease yet.
    None,
    /// The thread that keeps them, and how it reaches the cluster.
    By(Keeper, C),
    Closed,
}

impl<C> Default for Keeping<C> {
    fn default() -> Keeping<C> {
        Keeping(Mutex::new(Keeps::None))
    }
}

impl<C: Keep + Clone> Keeping<C> {
    /// Keeps a lease. Calls `lost` if it is lost while the program relies on it.
    pub(crate) fn keep(
        &self,
        py: Python<'_>,
        granted: Granted,
        lost: Py<PyAny>,
        cluster: impl FnOnce(&Keeper) -> C,
    ) -> PyResult<Kept> {
        let kept = Kept::new(granted, lost);
        // `raised` runs Python, and so maybe another thread that wants the lock.
        self.begin(&kept, cluster).map_err(|failure| raised(py, failure))?;
        Ok(kept)
    }

    fn begin(&self, kept: &Kept, cluster: impl FnOnce(&Keeper) -> C) -> Result<(), Failure> {
        let mut keeps = self.0.lock();
        if matches!(*keeps, Keeps::None) {
            let keeper = Keeper::start()?;
            let cluster = cluster(&keeper);
            *keeps = Keeps::By(keeper, cluster);
        }
        let Keeps::By(keeper, cluster) = &*keeps else {
            return Err(calls::closed("the node or client of this lease"));
        };
        keeper.keep(Arc::clone(&kept.lease), cluster.clone(), kept.over());
        Ok(())
    }

    /// Ends a lease in the background, once the cluster answers.
    pub(crate) fn revoke_later(&self, lease: u64) {
        if let Keeps::By(keeper, cluster) = &*self.0.lock() {
            keeper.revoke(lease, cluster.clone());
        }
    }

    /// Ends all leases, and keeps no others. Waits for the cluster for `limit` at most.
    pub(crate) fn close(&self, py: Python<'_>, limit: Duration) {
        let keeps = std::mem::replace(&mut *self.0.lock(), Keeps::Closed);
        if let Keeps::By(keeper, _cluster) = keeps {
            py.detach(|| keeper.close(limit));
        }
    }
}

/// Calls what Python wants to hear. The thread that keeps leases must not wait for the GIL.
fn tell(lost: Lost, is_closed: bool) {
    let call = move |py: Python<'_>| {
        let call = lost.lock().take();
        if let Some(call) = call.filter(|_| !is_leaving())
            && let Err(error) = call.call1(py, (is_closed,))
        {
            error.write_unraisable(py, None);
        }
    };
    // Without a thread, the program still sees that the lease is lost.
    let _ = threads::spawn("raft-lost", move || ending::attach(call));
}

/// Waits until an event loop is closed while a lease only waits there for its turn. That turn would have no
/// owner. A lease that the program relies on outlasts the loop.
pub(crate) async fn abandoned(lease: Arc<leases::Kept>, event_loop: Py<PyAny>) {
    /// One thread at a time, because the program may hold the GIL for long.
    static ASKING: Semaphore = Semaphore::const_new(1);
    let event_loop = Arc::new(event_loop);
    loop {
        sleep(lease.ttl()).await;
        if lease.is_relied_on() {
            return pending().await;
        }
        let _alone = ASKING.acquire().await;
        let asked = Arc::clone(&event_loop);
        let is_closed = move |py: Python<'_>| asked.call_method0(py, "is_closed")?.extract::<bool>(py);
        let answer = threads::unblocked(move || Ok(ending::attach(is_closed))).await;
        if matches!(answer, Ok(Some(Ok(true)))) && !lease.is_relied_on() {
            return;
        }
    }
}

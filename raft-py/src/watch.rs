//! Watchers of the store: a blocking one, and one for asyncio.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use pyo3::prelude::*;
use raft_fork::sync;
use raft_node::blocking::wait::ProcessLocal;
use raft_node::blocking::{self, BlockingStore, Changes, Failure};
use raft_node::store::{Watch, WatchRequest};
use tokio::sync::Mutex;

use crate::blocking_calls::{Options, blocking_while, closed, options, while_wanted};
use crate::errors::to_py_err;
use crate::values::read;

/// Follows the changes of some keys.
#[pyclass(frozen, module = "raft_py._native")]
pub(crate) struct Watcher {
    /// `None` after it was closed.
    watcher: sync::Mutex<Option<Arc<blocking::Watcher>>>,
    /// What it had reached when it was closed.
    reached: AtomicU64,
    /// Whether the program has closed the client of this watcher.
    is_closed: Arc<AtomicBool>,
    /// Returns false once the program no longer waits.
    wanted: Option<Py<PyAny>>,
}

impl Watcher {
    fn open(&self) -> Result<Arc<blocking::Watcher>, Failure> {
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(closed("the client of this watch"));
        }
        self.watcher.lock().clone().ok_or_else(|| closed("this watch"))
    }
}

#[pymethods]
impl Watcher {
    /// Waits for the next changes. Returns `None` if the timeout expired.
    #[pyo3(signature = (timeout=None))]
    fn next<'py>(&self, py: Python<'py>, timeout: Option<f64>) -> PyResult<Option<Bound<'py, PyAny>>> {
        let watcher = self.open().map_err(|failure| to_py_err(py, failure))?;
        let is_wanted = while_wanted(self.wanted.as_ref());
        let check = |py: Python<'_>| match self.open() {
            Err(failure) => Err(to_py_err(py, failure)),
            Ok(_) => is_wanted(py),
        };
        let options = options(py, timeout, None)?;
        let text = blocking_while(py, options, check, |call| watcher.next_json(call))?;
        text.map(|text| changes(py, &text)).transpose()
    }

    /// Ends the watch, and the calls that wait for it.
    fn close(&self) {
        let watcher = self.watcher.lock().take();
        if let Some(watcher) = watcher {
            self.reached.store(watcher.revision().0, Ordering::Relaxed);
        }
    }

    /// The revision up to which all changes were returned.
    #[getter]
    fn revision(&self) -> u64 {
        let watcher = self.watcher.lock().clone();
        watcher.map_or_else(|| self.reached.load(Ordering::Relaxed), |watcher| watcher.revision().0)
    }
}

/// Begins a watch. It ends once `is_closed` is true, or `wanted` returns false.
pub(crate) fn watch(
    py: Python<'_>,
    store: &BlockingStore,
    request: WatchRequest,
    options: Options,
    is_closed: Arc<AtomicBool>,
    wanted: Option<Py<PyAny>>,
) -> PyResult<Watcher> {
    let check = while_wanted(wanted.as_ref());
    let watcher = blocking_while(py, options, check, |call| store.watch_raw(request, call))?;
    let watcher = sync::Mutex::new(Some(Arc::new(watcher)));
    Ok(Watcher { watcher, reached: AtomicU64::default(), is_closed, wanted })
}

/// Follows the changes of some keys, for asyncio. `Cluster.next_changes` waits for them.
#[pyclass(frozen, module = "raft_py._native")]
pub(crate) struct AsyncWatcher {
    /// `None` after it was closed.
    watcher: sync::Mutex<Option<SharedWatcher>>,
    /// The revision at which the watch began.
    #[pyo3(get)]
    began: u64,
}

impl From<Watch> for AsyncWatcher {
    fn from(watcher: Watch) -> AsyncWatcher {
        let began = watcher.revision().0;
        let watcher = ProcessLocal::new(Mutex::new(RedeliveringWatcher { watcher, last: None }));
        AsyncWatcher { began, watcher: sync::Mutex::new(Some(Arc::new(watcher))) }
    }
}

impl AsyncWatcher {
    pub(crate) fn open(&self) -> Result<SharedWatcher, Failure> {
        self.watcher.lock().clone().ok_or_else(|| closed("this watch"))
    }
}

#[pymethods]
impl AsyncWatcher {
    /// Ends the watch once no call waits for it, even if a traceback still refers to this object.
    fn close(&self) {
        self.watcher.lock().take();
    }
}

type SharedWatcher = Arc<ProcessLocal<Mutex<RedeliveringWatcher>>>;

/// A watcher that redelivers its last changes until Python has taken them. An event loop may end before that.
pub(crate) struct RedeliveringWatcher {
    watcher: Watch,
    last: Option<Arc<Changes>>,
}

impl RedeliveringWatcher {
    /// Returns the changes that follow a revision.
    pub(crate) async fn next(&mut self, after: u64) -> Result<Arc<Changes>, Failure> {
        let changes = match self.last.take().filter(|last| last.revision.0 > after) {
            Some(last) => last,
            None => Arc::new(poll_fn(|context| self.watcher.poll_change(context)).await?),
        };
        Ok(Arc::clone(self.last.insert(changes)))
    }
}

/// Converts the JSON of changes to Python objects.
pub(crate) fn changes<'py>(py: Python<'py>, text: &str) -> PyResult<Bound<'py, PyAny>> {
    read(py, text, || "a change".to_owned())
}

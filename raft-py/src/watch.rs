//! Watchers of the store: a blocking one, and one for asyncio.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use pyo3::prelude::*;
use raft_common::api::rows::changes_to_json;
use raft_common::wait::ProcessLocal;
use raft_fork::sync;
use raft_node::blocking::{self, BlockingStore, Changes, Failure};
use raft_node::store::{Changed, Watch, WatchRequest};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use crate::blocking_calls::{Options, blocking, blocking_while, closed, options, while_wanted};
use crate::errors::to_py_err;
use crate::values::read;

/// An async watch stops reading ahead after so many bytes of changes, until Python has taken them.
const READ_AHEAD_BYTES: usize = 1 << 20;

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

    /// Returns the next changes if they have arrived.
    fn poll<'py>(&self, py: Python<'py>) -> PyResult<Option<Bound<'py, PyAny>>> {
        let watcher = self.open().map_err(|failure| to_py_err(py, failure))?;
        while_wanted(self.wanted.as_ref())(py)?;
        let text = blocking(py, Options::default(), |call| {
            Ok(watcher.try_next(call)?.as_ref().map(changes_to_json))
        })?;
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

/// Follows the changes of some keys, for asyncio. `Cluster.wait_for_changes` waits for them.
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
        let watcher = ProcessLocal::new(BufferedWatcher {
            watch: Arc::new(Mutex::new(watcher)),
            received: Arc::default(),
            read_ahead: Mutex::default(),
            idle_revision: AtomicU64::default(),
        });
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

    /// All changes up to this revision have arrived. It rises during a wait, also if only other keys change.
    #[getter]
    fn idle_revision(&self) -> u64 {
        self.open().map_or(self.began, |watcher| watcher.idle_revision.load(Ordering::Acquire))
    }
}

type SharedWatcher = Arc<ProcessLocal<BufferedWatcher>>;

/// A watcher that reads ahead, because each wait costs Python several iterations of its event loop.
pub(crate) struct BufferedWatcher {
    watch: Arc<Mutex<Watch>>,
    /// Changes stay here until Python asks for later ones. An event loop may end before it has taken them.
    received: Arc<sync::Mutex<VecDeque<Arc<Changes>>>>,
    /// At most one task. Dropping the set ends it.
    read_ahead: Mutex<JoinSet<()>>,
    /// The watch's revision when a wait last found no change. At other times, that of the watch can include
    /// changes that are not yet in `received`.
    idle_revision: AtomicU64,
}

impl BufferedWatcher {
    /// Returns the changes that follow a revision if they have arrived, and drops the earlier ones.
    pub(crate) fn received_after(&self, revision: u64) -> Option<Arc<Changes>> {
        let mut received = self.received.lock();
        while received.pop_front_if(|changes| changes.revision.0 <= revision).is_some() {}
        received.front().cloned()
    }

    /// Waits for the changes that follow a revision, and then reads ahead in the background.
    pub(crate) async fn wait(&self, after: u64) -> Result<(), Failure> {
        let mut read_ahead = self.read_ahead.lock().await;
        read_ahead.shutdown().await;
        let mut watch = Arc::clone(&self.watch).lock_owned().await;
        if self.received_after(after).is_none() {
            let changes = poll_fn(|context| {
                let polled = watch.poll_change(context);
                if polled.is_pending() {
                    self.idle_revision.store(watch.revision().0, Ordering::Release);
                }
                polled
            })
            .await?;
            self.received.lock().push_back(Arc::new(changes));
        }
        let received = Arc::clone(&self.received);
        let cost = |it: &Changes| it.changes.iter().map(Changed::cost).sum::<usize>();
        let mut bytes: usize = received.lock().iter().map(|changes| cost(changes)).sum();
        read_ahead.spawn(async move {
            // An error is dropped, because an outage may end before the next wait. One that lasts recurs.
            while bytes < READ_AHEAD_BYTES
                && let Ok(changes) = poll_fn(|context| watch.poll_change(context)).await
            {
                bytes += cost(&changes);
                received.lock().push_back(Arc::new(changes));
            }
        });
        Ok(())
    }
}

/// Converts the JSON of changes to Python objects.
pub(crate) fn changes<'py>(py: Python<'py>, text: &str) -> PyResult<Bound<'py, PyAny>> {
    read(py, text, || "a change".to_owned())
}

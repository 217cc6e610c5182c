//! The jobs that a call of a queue has claimed or removed.

use std::sync::Arc;
use std::time::Duration;

use pyo3::prelude::*;
use raft_common::api::job_queue::ITEMS;
use raft_fork::sync::Mutex;
use raft_node::queue::{self, QueueOptions, QueueWarning};
use raft_node::store::Value;

use crate::values::from_value;

/// Converts seconds that Python has checked. It rounds up, so that a short delay does not become none.
pub(crate) fn duration(seconds: f64) -> Duration {
    let exact = Duration::try_from_secs_f64(seconds).unwrap_or_default();
    Duration::from_millis(u64::try_from(exact.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX))
}

/// Collects a queue's warnings for Python to log, because only a process with a node forwards Rust's log.
#[derive(Clone, Default)]
pub(crate) struct Warnings(Arc<Mutex<Vec<QueueWarning>>>);

impl Warnings {
    /// Makes the queue with these options report here.
    pub(crate) fn attach(&self, options: QueueOptions) -> QueueOptions {
        let warnings = self.clone();
        options.on_warning(Arc::new(move |warning| warnings.0.lock().push(warning)))
    }

    /// Takes the IDs of the jobs that have become failed ones.
    pub(crate) fn take_failed_ids(&self) -> Vec<String> {
        let failed_id = |warning| match warning {
            QueueWarning::Failed { id } => Some(id),
            QueueWarning::IgnoredKey(_) => None,
        };
        self.0.lock().drain(..).filter_map(failed_id).collect()
    }

    /// Takes the key of an item that is no job.
    pub(crate) fn take_ignored_key(&self) -> Option<String> {
        self.0.lock().drain(..).find_map(|warning| match warning {
            QueueWarning::IgnoredKey(key) => Some(key),
            QueueWarning::Failed { .. } => None,
        })
    }
}

/// A claimed job. Until Python marks it as delivered, dropping it returns it without counting the attempt.
#[pyclass(frozen, module = "raft_py._native")]
pub(crate) struct Job {
    #[pyo3(get)]
    id: String,
    /// The key of its value.
    #[pyo3(get)]
    key: String,
    #[pyo3(get)]
    attempt: u64,
    #[pyo3(get)]
    token: u64,
    #[pyo3(get)]
    created: u64,
    stored: Value,
    pub(crate) warnings: Warnings,
    /// `None` after [`Job::end`], so that a job which the program keeps does not keep its client.
    claim: Mutex<Option<Arc<queue::Job>>>,
}

impl Job {
    /// Wraps jobs that a killed greenlet or a cancelled task may never receive.
    pub(crate) fn undelivered(jobs: Vec<queue::Job>, warnings: &Warnings) -> Vec<Job> {
        let wrap = |job: queue::Job| {
            job.set_delivered(false);
            Job {
                id: job.id().to_owned(),
                key: [job.queue_name(), ITEMS, job.id()].concat(),
                attempt: job.attempt(),
                token: job.token(),
                created: job.created(),
                stored: job.value().clone(),
                warnings: warnings.clone(),
                claim: Mutex::new(Some(Arc::new(job))),
            }
        };
        jobs.into_iter().map(wrap).collect()
    }

    fn claim(&self) -> Option<Arc<queue::Job>> {
        self.claim.lock().clone()
    }

    /// Returns `None` if it has ended, or belongs to the parent of this process.
    pub(crate) fn held(&self) -> Option<Arc<queue::Job>> {
        self.claim().filter(|job| !job.has_ended())
    }
}

#[pymethods]
impl Job {
    /// Decodes the stored value.
    fn value(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        from_value(py, &self.key, &self.stored)
    }

    /// Returns for how many seconds the claim certainly lasts.
    fn left(&self) -> f64 {
        self.held().map_or(0.0, |job| job.remaining().as_secs_f64())
    }

    /// Sets whether dropping or ending it counts as an attempt.
    fn set_delivered(&self, is_delivered: bool) {
        self.claim().inspect(|job| job.set_delivered(is_delivered));
    }

    /// Returns the operation for `POST /api/txn` that returns the job without counting the attempt.
    fn undo_json(&self) -> String {
        self.claim().map_or_else(|| r#"{"txn":{"then":[]}}"#.to_owned(), |job| job.undo_json())
    }

    /// Stops the renewal, and writes nothing.
    fn forget(&self) {
        self.claim().inspect(|job| job.forget());
    }

    /// Releases the job in the background, unless its claim has ended.
    fn end(&self) {
        let claim = self.claim.lock().take();
        drop(claim);
    }
}

/// A job that was removed from its queue. Dropping it puts it back, unless it was kept.
#[pyclass(frozen, module = "raft_py._native")]
pub(crate) struct RemovedJob(pub(crate) Arc<queue::RemovedJob>);

impl From<queue::RemovedJob> for RemovedJob {
    fn from(job: queue::RemovedJob) -> RemovedJob {
        RemovedJob(Arc::new(job))
    }
}

#[pymethods]
impl RemovedJob {
    #[getter]
    fn id(&self) -> &str {
        self.0.id()
    }

    /// Decodes the stored value. An error names this key.
    fn value(&self, py: Python<'_>, key: &str) -> PyResult<Py<PyAny>> {
        from_value(py, key, self.0.value())
    }

    fn keep(&self) {
        self.0.keep();
    }
}

/// How `QueueCall.settle` ends a claim. Its constructors are the variants of [`queue::Settlement`].
#[pyclass(frozen, module = "raft_py._native")]
pub(crate) struct Settlement(pub(crate) queue::Settlement);

#[pymethods]
impl Settlement {
    #[staticmethod]
    fn remove() -> Settlement {
        Settlement(queue::Settlement::Remove)
    }

    #[staticmethod]
    fn requeue() -> Settlement {
        Settlement(queue::Settlement::Requeue)
    }

    #[staticmethod]
    fn postpone(delay: f64) -> Settlement {
        Settlement(queue::Settlement::Postpone(duration(delay)))
    }

    #[staticmethod]
    fn move_to_end(priority: u8) -> Settlement {
        Settlement(queue::Settlement::MoveToEnd { priority })
    }

    #[staticmethod]
    fn fail(error: String, hide_if_full: f64) -> Settlement {
        Settlement(queue::Settlement::Fail { error, hide_if_full: duration(hide_if_full) })
    }
}

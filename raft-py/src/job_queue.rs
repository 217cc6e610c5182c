//! The parts of job queues that Python shares with the CLI and the dashboard.

use pyo3::prelude::*;
use raft_common::api::{Value, job_queue};

use crate::errors::to_py_err;

/// The parts of a queue's keys.
#[pyclass(frozen, module = "raft_py._native")]
pub(crate) struct QueueLayout;

#[pymethods]
impl QueueLayout {
    #[classattr]
    const ITEMS: &'static str = job_queue::ITEMS;
    #[classattr]
    const CLAIMS: &'static str = job_queue::CLAIMS;
    #[classattr]
    const ATTEMPTS: &'static str = job_queue::ATTEMPTS;
    #[classattr]
    const FAILED: &'static str = job_queue::FAILED;
    #[classattr]
    const ERRORS: &'static str = job_queue::ERRORS;
    #[classattr]
    const LAST: &'static str = job_queue::LAST;
    #[classattr]
    const DELAYED: &'static str = job_queue::DELAYED;
    #[classattr]
    const ID_DIGITS: usize = job_queue::ID_DIGITS;
    #[classattr]
    const ID_START: &'static str = job_queue::ID_START;
    #[classattr]
    const FAILED_JOBS_PER_WRITE: usize = job_queue::FAILED_JOBS_PER_WRITE;
    #[classattr]
    const FAILED_BYTES_PER_WRITE: usize = job_queue::FAILED_BYTES_PER_WRITE;

    /// Whether the rest of a key among the failed jobs is the ID of one.
    #[staticmethod]
    fn is_failed_job(job: &[u8]) -> bool {
        job_queue::is_failed_job(job)
    }

    /// Returns the transaction that retries or discards a failed job. It contains the JSON of `retry_value`
    /// unchanged.
    #[staticmethod]
    fn resolve_failed_job(
        py: Python<'_>,
        queue: &str,
        job: &str,
        revision: u64,
        retry_value: Option<String>,
    ) -> PyResult<String> {
        let value = retry_value.map(|json| Value::Json(json.into()));
        job_queue::resolve_failed_job(queue, job, revision, value)
            .map_err(|error| to_py_err(py, error.into()))
    }
}

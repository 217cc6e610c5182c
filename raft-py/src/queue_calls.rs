//! The calls of job queues. Python first prepares one as a [`QueueCall`], and then passes it to a node or
//! client, which makes it in a blocking or an awaited way.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use pyo3::IntoPyObjectExt as _;
use pyo3::prelude::*;
use raft_common::api::job_queue;
use raft_fork::sync::Mutex;
use raft_node::blocking::{Failure, parse_transaction};
use raft_node::core::kv::Transaction;
use raft_node::queue::{FailedJob, JobInfo, PutOptions, Queue, QueueOptions};
use raft_node::store::{KeyValue, Store, Value};

use crate::completion_queue::ToPyResult;
use crate::jobs::{Job, RemovedJob, Settlement, Warnings, duration};
use crate::keys;
use crate::text::Text;
use crate::values::{from_value, to_value};

type Work = Box<dyn FnOnce(Store) -> BoxFuture<'static, Result<ToPyResult, Failure>> + Send>;

/// The TTL in milliseconds, `max_attempts`, the retry delay in seconds, and `renews_through_outages`.
type ClaimOptions = (u64, Option<u32>, f64, bool);

/// The encoded arguments of a put.
#[pyclass(frozen, module = "raft_py._native")]
pub(crate) struct NewJob {
    value: Value,
    options: PutOptions,
}

#[pymethods]
impl NewJob {
    #[new]
    fn new(value: &Bound<'_, PyAny>, delay: f64, priority: u8) -> PyResult<NewJob> {
        let options = PutOptions::default().delay(duration(delay)).priority(priority);
        Ok(NewJob { value: to_value(value)?, options })
    }

    /// The bytes of its value.
    #[getter]
    fn size(&self) -> usize {
        self.value.len()
    }
}

impl NewJob {
    fn parts(&self) -> (Value, PutOptions) {
        (self.value.clone(), self.options)
    }
}

/// A call that can be made once.
#[pyclass(frozen, module = "raft_py._native")]
pub(crate) struct QueueCall {
    work: Mutex<Option<Work>>,
    /// Whether it can leave leases or background writes, which the close of its node or client must end.
    pub(crate) takes_jobs: bool,
}

impl QueueCall {
    /// `convert` makes a Python object of the result.
    pub(crate) fn new<T: Send + 'static, F: Future<Output = Result<T, Failure>> + Send + 'static>(
        work: impl FnOnce(Store) -> F + Send + 'static,
        convert: impl FnOnce(Python<'_>, T) -> PyResult<Py<PyAny>> + Send + 'static,
    ) -> QueueCall {
        let work: Work = Box::new(move |store| {
            Box::pin(async move {
                let result = work(store).await?;
                Ok(Box::new(move |py: Python<'_>| convert(py, result)) as ToPyResult)
            })
        });
        QueueCall { work: Mutex::new(Some(work)), takes_jobs: false }
    }

    /// For a result that Python can convert by itself.
    pub(crate) fn plain<T, F>(work: impl FnOnce(Store) -> F + Send + 'static) -> QueueCall
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        QueueCall::new(work, |py, result| result.into_py_any(py))
    }

    pub(crate) fn take(&self) -> Result<Work, Failure> {
        self.work.lock().take().ok_or_else(|| Failure::bad_request("a queue's call can be made only once"))
    }
}

pub(crate) fn open(store: &Store, name: &Text) -> Queue {
    store.queue(&name.0, QueueOptions::default())
}

#[pymethods]
impl QueueCall {
    #[classattr]
    const ITEMS: &'static str = job_queue::ITEMS;
    #[classattr]
    const CLAIMS: &'static str = job_queue::CLAIMS;
    #[classattr]
    const ATTEMPTS: &'static str = job_queue::ATTEMPTS;
    #[classattr]
    const FAILED: &'static str = job_queue::FAILED;
    #[classattr]
    const DUE: &'static str = job_queue::DUE;
    #[classattr]
    const DELAYED: &'static str = job_queue::DELAYED;

    /// Whether the rest of a key among the failed jobs is the ID of one.
    #[staticmethod]
    fn is_failed_job(job: keys::Key) -> bool {
        job_queue::is_failed_job(job.as_ref())
    }

    /// The result is the list of IDs.
    #[staticmethod]
    fn put(name: Text, jobs: Vec<PyRef<'_, NewJob>>) -> QueueCall {
        let jobs = jobs.into_iter().map(|job| job.parts()).collect();
        QueueCall::plain(async move |store| open(&store, &name).put_each(jobs).await)
    }

    /// `period` is in seconds. The result is the ID.
    #[staticmethod]
    fn put_unique(name: Text, job: &NewJob, key: Option<Text>, period: Option<f64>) -> QueueCall {
        let (value, mut options) = job.parts();
        if let Some(key) = key {
            options = options.unique(&key.0);
        }
        if let Some(period) = period {
            options = options.period(duration(period));
        }
        QueueCall::plain(async move |store| open(&store, &name).put_with(value, options).await)
    }

    /// `txn` is a body for `POST /api/txn`. The result is the ID, or `None` if the other branch ran.
    #[staticmethod]
    fn put_if(name: Text, txn: Text, when: bool, job: &NewJob) -> QueueCall {
        let jobs = vec![job.parts()];
        QueueCall::plain(async move |store| {
            let txn = parse_transaction(&Bytes::from(txn.0))?;
            let ids = open(&store, &name).put_if(txn, when, jobs).await?;
            Ok(ids.and_then(|mut ids| ids.pop()))
        })
    }

    /// The result is the JSON of the operation, and the ID.
    #[staticmethod]
    fn prepare_put(name: Text, job: &NewJob) -> QueueCall {
        let (value, options) = job.parts();
        QueueCall::plain(async move |store| {
            let put = open(&store, &name).prepare_put(value, options).await?;
            Ok((put.to_json()?, put.id().to_owned()))
        })
    }

    #[staticmethod]
    fn cancel(name: Text, job: Text, running: bool) -> QueueCall {
        QueueCall::plain(async move |store| {
            let queue = open(&store, &name);
            if running { queue.cancel_running(&job.0).await } else { queue.cancel(&job.0).await }
        })
    }

    /// The result has the fields of Python's `JobInfo`, or is `None`.
    #[staticmethod]
    fn job(name: Text, job: Text) -> QueueCall {
        let queue = name.0.clone();
        let work = async move |store| open(&store, &name).job(&job.0).await;
        QueueCall::new(work, move |py, job| {
            job.map(|job| job_info(py, &queue, job)).transpose()?.into_py_any(py)
        })
    }

    /// Waits for the end of a job. The result has its state, its result, its error, and the message of the
    /// exception to raise if it has no result.
    #[staticmethod]
    fn result(name: Text, job: Text, seconds: f64) -> QueueCall {
        let key = [name.0.as_str(), job_queue::RESULTS, job.0.as_str()].concat();
        let work = async move |store| {
            let queue = open(&store, &name);
            let info = queue.wait_for_job(&job.0, duration(seconds)).await?;
            let state = info.as_ref().map(|info| info.state.as_str());
            let error = info.as_ref().and_then(|info| info.error.clone());
            Ok::<_, Failure>((state, error, queue.result_of(&job.0, info)))
        };
        QueueCall::new(work, move |py, (state, error, result)| match result {
            Ok(result) => (state, from_value(py, &key, &result)?, error, "").into_py_any(py),
            Err(failure) => (state, py.None(), error, failure.message).into_py_any(py),
        })
    }

    /// The result is whether the job was held.
    #[staticmethod]
    fn report(job: &Job, progress: &Bound<'_, PyAny>) -> PyResult<QueueCall> {
        let progress = to_value(progress)?;
        let job = job.held();
        Ok(QueueCall::plain(async move |_| match job {
            Some(job) => job.report(progress).await,
            None => Ok(false),
        }))
    }

    /// The result is the number of waiting jobs, and the key of an item that is no job, if it has found one.
    #[staticmethod]
    fn wait(name: Text, seconds: f64, is_busy: bool) -> QueueCall {
        QueueCall::plain(async move |store| {
            let warnings = Warnings::default();
            let queue = store.queue(&name.0, warnings.attach(QueueOptions::default()));
            let waiting = queue.wait_as(duration(seconds), is_busy).await?;
            Ok((waiting, warnings.take_ignored_key()))
        })
    }

    /// The result is the list of jobs, and the IDs of those that have become failed ones.
    #[staticmethod]
    fn try_claim(name: Text, claim: ClaimOptions, limit: u32) -> QueueCall {
        let (ttl_ms, max_attempts, retry_delay, renews_through_outages) = claim;
        let options = QueueOptions::default()
            .ttl(Duration::from_millis(ttl_ms))
            .max_attempts(max_attempts)
            .retry_delay(duration(retry_delay))
            .renews_through_outages(renews_through_outages);
        let call = QueueCall::plain(async move |store| {
            let warnings = Warnings::default();
            let jobs = store.queue(&name.0, warnings.attach(options)).try_claim(limit).await?;
            Ok((Job::undelivered(jobs, &warnings), warnings.take_failed_ids()))
        });
        QueueCall { takes_jobs: true, ..call }
    }

    /// The result is a [`RemovedJob`], or `None`. If it is put back, it gets this TTL.
    #[staticmethod]
    fn try_get(name: Text, ttl_ms: Option<u64>) -> QueueCall {
        let options = QueueOptions::default().item_ttl(ttl_ms.map(Duration::from_millis));
        let call = QueueCall::plain(async move |store| {
            Ok(store.queue(&name.0, options).try_get().await?.map(RemovedJob::from))
        });
        QueueCall { takes_jobs: true, ..call }
    }

    /// `then` is a body for `POST /api/txn`, and `result` has the seconds to keep it. The result of the call
    /// is whether the job was held, followed by the result of [`QueueCall::try_claim`].
    #[staticmethod]
    fn acknowledge(
        job: &Job,
        then: Option<Text>,
        result: Option<(Bound<'_, PyAny>, f64)>,
        claim_next: u32,
    ) -> PyResult<QueueCall> {
        let result =
            result.map(|(value, keep)| to_value(&value).map(|it| (it, duration(keep)))).transpose()?;
        let warnings = job.warnings.clone();
        let job = job.held();
        Ok(QueueCall::plain(async move |_| {
            let Some(job) = job else { return Ok((false, Vec::new(), Vec::new())) };
            let then = match then {
                Some(then) => parse_transaction(&Bytes::from(then.0))?,
                None => Transaction::new(Vec::new(), Vec::new(), Vec::new()),
            };
            let (is_done, next) = job.ack_and_claim(then, result, claim_next).await?;
            Ok((is_done, Job::undelivered(next, &warnings), warnings.take_failed_ids()))
        }))
    }

    /// The result has the IDs of the jobs that have become failed ones.
    #[staticmethod]
    fn release(job: &Job, error: Option<String>, delay: Option<f64>) -> QueueCall {
        let warnings = job.warnings.clone();
        let job = job.held();
        QueueCall::plain(async move |_| {
            let Some(job) = job else { return Ok(Vec::new()) };
            job.release(error.as_deref(), delay.map(duration)).await?;
            Ok(warnings.take_failed_ids())
        })
    }

    #[staticmethod]
    fn postpone(job: &Job, delay: f64) -> QueueCall {
        let job = job.held();
        QueueCall::plain(async move |_| match job {
            Some(job) => job.postpone(duration(delay)).await,
            None => Ok(()),
        })
    }

    /// The result is a [`RemovedJob`], or `None` if the claim was lost.
    #[staticmethod]
    fn remove(job: &Job) -> QueueCall {
        let job = job.held();
        QueueCall::plain(async move |_| match job {
            Some(job) => Ok(job.remove().await?.map(RemovedJob::from)),
            None => Ok(None),
        })
    }

    #[staticmethod]
    fn put_back(job: &RemovedJob) -> QueueCall {
        let job = Arc::clone(&job.0);
        QueueCall::plain(async move |_| job.put_back().await)
    }

    /// Ends the claims of those jobs that have not ended.
    #[staticmethod]
    fn settle(jobs: Vec<(PyRef<'_, Job>, PyRef<'_, Settlement>)>) -> QueueCall {
        let jobs: Vec<_> =
            jobs.into_iter().filter_map(|(job, how)| Some((job.held()?, how.0.clone()))).collect();
        QueueCall::plain(async move |store| {
            let jobs: Vec<_> = jobs.iter().map(|(job, how)| (&**job, how.clone())).collect();
            store.settle_jobs(&jobs).await
        })
    }

    /// The result has the fields of Python's `QueueCounts`.
    #[staticmethod]
    fn counts(name: Text) -> QueueCall {
        QueueCall::plain(async move |store| {
            let counts = open(&store, &name).counts().await?;
            Ok((counts.waiting, counts.running, counts.delayed, counts.failed))
        })
    }

    /// The result has the fields of Python's `KeyValue` for each job, and its error.
    #[staticmethod]
    fn failed(name: Text) -> QueueCall {
        let work = async move |store| open(&store, &name).failed().await;
        QueueCall::new(work, |py, jobs| {
            jobs.into_iter().map(|job| failed_job(py, job)).collect::<PyResult<Vec<_>>>()?.into_py_any(py)
        })
    }

    /// Retries or discards a failed job, if it still has this revision. The result is 1 or 0.
    #[staticmethod]
    fn resolve_failed(name: Text, job: Text, revision: Option<u64>, retry: bool) -> QueueCall {
        let jobs = vec![(job.0, revision)];
        QueueCall::plain(async move |store| open(&store, &name).resolve_failed(jobs, retry).await)
    }

    /// Retries or discards all failed jobs. The result is their number.
    #[staticmethod]
    fn resolve_all_failed(name: Text, retry: bool) -> QueueCall {
        QueueCall::plain(async move |store| open(&store, &name).resolve_all_failed(retry).await)
    }
}

fn job_info(py: Python<'_>, queue: &str, job: JobInfo) -> PyResult<Py<PyAny>> {
    let decode = |folder: &str, value: &Option<Value>| {
        value.as_ref().map(|value| from_value(py, &[queue, folder, &job.id].concat(), value)).transpose()
    };
    let value = decode(job_queue::ITEMS, &job.value)?;
    let progress = decode(job_queue::PROGRESS, &job.progress)?;
    let result = decode(job_queue::RESULTS, &job.result)?;
    (job.id, job.state.as_str(), value, job.attempt, progress, result, job.error).into_py_any(py)
}

fn failed_job(py: Python<'_>, job: FailedJob) -> PyResult<Py<PyAny>> {
    let KeyValue { key, value, revision, created, version, lease, .. } = job.entry;
    let value = value.map(|value| from_value(py, &String::from_utf8_lossy(&key), &value)).transpose()?;
    let lease = lease.map(|lease| lease.0);
    let fields = (keys::to_python(py, &key)?, value, revision.0, created.0, version, lease);
    (fields, job.error).into_py_any(py)
}

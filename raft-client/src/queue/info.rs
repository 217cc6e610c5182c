//! Reads a job by its ID, and waits for its end.

use std::fmt;
use std::time::Duration;

use raft_common::api::job_queue::{ERRORS, PROGRESS, RESULTS, is_current_progress, is_delay};
use raft_common::api::value::{self, BytesAs};
use raft_common::failure::{Failure, FailureCode, FailureReason, omitted_read};
use raft_core::kv::job_keys::{ATTEMPTS, CLAIMS, FAILED, ITEMS};
use raft_core::kv::{Keys, Listing, ListingContent, Operation, OperationResult, Transaction};
use tokio::time::{Instant, sleep, timeout_at};

use super::access::QueueAccess;
use super::failed::error_of;
use super::transactions::JobKeys;
use super::wait::{MIN_REQUEST_TIMEOUT, deadline_after, time_until};
use super::{Queue, RETRY_DELAY, parse_id};
use crate::store::{KeyValue, KeyValueExt as _, Revision, Value};

/// The folders that describe a job. A response omits what follows its first 8 MiB, so the values come last.
const FOLDERS: [&str; 7] = [CLAIMS, ATTEMPTS, ERRORS, PROGRESS, RESULTS, FAILED, ITEMS];

/// Where a job is between its put and its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum JobState {
    /// A consumer could claim it now.
    Waiting,
    /// It is not due.
    Delayed,
    /// A consumer holds it.
    Running,
    /// It has reached `max_attempts`.
    Failed,
    /// It was acknowledged with a result.
    Done,
}

impl JobState {
    /// Returns its name in lower case.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            JobState::Waiting => "waiting",
            JobState::Delayed => "delayed",
            JobState::Running => "running",
            JobState::Failed => "failed",
            JobState::Done => "done",
        }
    }

    /// Whether the job has failed or is done.
    #[must_use]
    pub fn has_ended(self) -> bool {
        matches!(self, JobState::Failed | JobState::Done)
    }
}

impl fmt::Display for JobState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// A job at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobInfo {
    /// What [`Queue::put`] has returned.
    pub id: String,
    /// Its state.
    pub state: JobState,
    /// The value that was put, unless it is done.
    pub value: Option<Value>,
    /// How often it was claimed. It is 0 once it has failed or is done.
    pub attempt: u64,
    /// The last [report](super::Job::report) of the attempt that is running.
    pub progress: Option<Value>,
    /// Its result, if it is done.
    pub result: Option<Value>,
    /// As [`FailedJob::error`](super::FailedJob::error).
    pub error: Option<String>,
}

impl JobInfo {
    /// Returns the document of `GET /api/queues/job`. It omits the fields that are `None`, because `null` is
    /// a value.
    #[must_use]
    pub fn to_json(&self) -> String {
        let JobInfo { state, attempt, .. } = self;
        let id = value::string_to_json(&self.id);
        let mut json = format!(r#"{{"id":{id},"state":"{state}","attempt":{attempt}"#);
        for (name, field) in [("value", &self.value), ("progress", &self.progress), ("result", &self.result)]
        {
            json.extend(
                field.iter().map(|it| format!(r#","{name}":{}"#, value::to_json(it, BytesAs::Base64))),
            );
        }
        json.extend(self.error.iter().map(|error| format!(r#","error":{}"#, value::string_to_json(error))));
        json + "}"
    }
}

/// The keys of a job at one revision.
pub(super) struct StoredJob {
    pub(super) claim: Option<KeyValue>,
    attempts: Option<KeyValue>,
    error: Option<KeyValue>,
    progress: Option<KeyValue>,
    result: Option<KeyValue>,
    failed: Option<KeyValue>,
    pub(super) item: Option<KeyValue>,
    revision: Revision,
}

impl StoredJob {
    pub(super) fn attempt(&self) -> u64 {
        self.attempts.as_ref().and_then(|attempts| attempts.decode().ok()).unwrap_or(0)
    }

    /// After an undo or an import, a job can be queued again although it has ended. It then counts as queued,
    /// and its later end counts.
    fn state(&self) -> Option<JobState> {
        if self.item.is_none() {
            return match (&self.failed, &self.result) {
                (Some(failed), Some(result)) if result.revision > failed.revision => Some(JobState::Done),
                (Some(_), _) => Some(JobState::Failed),
                (None, result) => result.as_ref().map(|_| JobState::Done),
            };
        }
        Some(match &self.claim {
            None => JobState::Waiting,
            Some(claim) if claim.value.as_ref().is_some_and(is_delay) => JobState::Delayed,
            Some(_) => JobState::Running,
        })
    }

    fn into_info(self, id: &str) -> Option<JobInfo> {
        let state = self.state()?;
        let id = id.to_owned();
        let mut info =
            JobInfo { id, state, value: None, attempt: 0, progress: None, result: None, error: None };
        match state {
            JobState::Done => info.result = self.result?.value,
            JobState::Failed => {
                let failed = self.failed?;
                info.error = error_of(&failed, self.error);
                info.value = failed.value;
            }
            JobState::Waiting | JobState::Delayed | JobState::Running => {
                info.attempt = self.attempt();
                info.value = self.item?.value;
                let lease = self.claim.and_then(|claim| claim.lease);
                let progress = self.progress.filter(|progress| is_current_progress(progress.lease, lease));
                info.progress = progress.and_then(|progress| progress.value);
            }
        }
        Some(info)
    }
}

impl Queue {
    /// Reads a job. Returns `None` if it was cancelled, discarded or acknowledged without a result, or if its
    /// result has expired.
    pub async fn job(&self, id: &str) -> Result<Option<JobInfo>, Failure> {
        self.wait_for_job(id, Duration::ZERO).await
    }

    /// Waits until a job has failed, is done or is gone, and then reads it as [`Queue::job`] does. At the
    /// timeout, it returns the job as it is. `Duration::MAX` waits for ever. The wait counts as a watch.
    ///
    /// # Errors
    /// An outage is an error only at the timeout.
    pub async fn wait_for_job(&self, id: &str, timeout: Duration) -> Result<Option<JobInfo>, Failure> {
        self.check()?;
        wait_for_job(self, id, timeout).await
    }

    /// Waits for the result that a consumer passes to [`Job::ack_with`](super::Job::ack_with).
    ///
    /// # Errors
    /// `ConditionFailed` with the reason `JobFailed` or `JobNotFound` if the job has ended without a result.
    /// `Timeout` if it has not ended in time.
    pub async fn result(&self, id: &str, timeout: Duration) -> Result<Value, Failure> {
        let job = self.wait_for_job(id, timeout).await?;
        self.result_of(id, job)
    }

    /// Returns what [`Queue::result`] does after a wait with this outcome.
    #[doc(hidden)]
    pub fn result_of(&self, id: &str, job: Option<JobInfo>) -> Result<Value, Failure> {
        let Some(job) = job else { return Err(job_not_found(self.name(), id)) };
        let subject = || format!("job {id} of the queue {}", self.name());
        match job {
            JobInfo { result: Some(result), .. } => Ok(result),
            JobInfo { state: JobState::Failed, error, .. } => {
                // The quotes keep a consumer's text on one line.
                let error = error.map_or_else(|| "no error was recorded".into(), |it| format!("{it:?}"));
                let message = format!("{} has failed: {error}", subject());
                Err(Failure::new(FailureCode::ConditionFailed, message).with_reason(FailureReason::JobFailed))
            }
            JobInfo { state, .. } => {
                Err(Failure::new(FailureCode::Timeout, format!("timed out: {} is still {state}", subject())))
            }
        }
    }
}

/// Returns the failure for a job of which nothing is stored.
#[must_use]
pub fn job_not_found(queue: &str, id: &str) -> Failure {
    let message = format!(
        "the queue {queue} has no job {id}: it was cancelled, discarded or acknowledged without a result, or \
         its result has expired"
    );
    Failure::new(FailureCode::ConditionFailed, message).with_reason(FailureReason::JobNotFound)
}

/// As [`Queue::wait_for_job`].
pub async fn wait_for_job(
    queue: &impl QueueAccess,
    id: &str,
    timeout: Duration,
) -> Result<Option<JobInfo>, Failure> {
    let id = &parse_id(id)?;
    if timeout.is_zero() {
        return Ok(read_job(queue, id).await?.into_info(id));
    }
    // Every end of a job deletes its item.
    let item = JobKeys { queue: queue.queue_name(), id }.of(ITEMS);
    let deadline = deadline_after(timeout);
    loop {
        let left = time_until(deadline);
        let waited = match read_job(&queue.limited(left.max(MIN_REQUEST_TIMEOUT)), id).await {
            Ok(job) if left.is_zero() || job.item.is_none() => return Ok(job.into_info(id)),
            Ok(job) => {
                timeout_at(deadline, queue.changed(item.clone(), job.revision)).await.unwrap_or(Ok(()))
            }
            Err(failure) if Instant::now() >= deadline => return Err(failure),
            Err(failure) => Err(failure),
        };
        match waited {
            Ok(()) => {}
            Err(failure) if may_read_again(&failure) => sleep(RETRY_DELAY).await,
            Err(failure) => return Err(failure),
        }
    }
}

pub(super) async fn read_job(queue: &impl QueueAccess, id: &str) -> Result<StoredJob, Failure> {
    let (keys, revision) = read_keys(queue, id, FOLDERS, ListingContent::Values).await?;
    let [claim, attempts, error, progress, result, failed, item] = keys;
    Ok(StoredJob { claim, attempts, error, progress, result, failed, item, revision })
}

/// Reads a job's keys in these folders, with one request and no log entry.
pub(super) async fn read_keys<const N: usize>(
    queue: &impl QueueAccess,
    id: &str,
    folders: [&'static str; N],
    show: ListingContent,
) -> Result<([Option<KeyValue>; N], Revision), Failure> {
    let keys = JobKeys { queue: queue.queue_name(), id };
    let reads = folders.map(|folder| {
        Operation::Get(Listing { keys: Keys::One(keys.of(folder)), descending: false, limit: 1, show })
    });
    let (result, revision) = queue.run(&Transaction::new(Vec::new(), reads.into(), Vec::new())).await?;
    if result.first_omitted_read().is_some() {
        return Err(omitted_read(false));
    }
    let mut results = result.results.into_iter();
    let entries = folders.map(|_| match results.next() {
        Some(OperationResult::Got(mut page)) => page.items.pop(),
        _ => None,
    });
    Ok((entries, revision))
}

/// Whether a wait continues with another read. A node may have forgotten the revision of the last one, and a
/// restored cluster may not have reached it.
fn may_read_again(failure: &Failure) -> bool {
    failure.is_retryable()
        || failure.code == FailureCode::Compacted
        || failure.reason == Some(FailureReason::FutureRevision)
}

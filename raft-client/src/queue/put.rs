//! Adds jobs to a queue.

use std::time::Duration;

use raft_common::failure::{Failure, FailureCode, FailureReason};
use raft_core::kv::job_keys::{ITEMS, MAX_PRIORITY};
use raft_core::kv::{Block, Branch, NewJob, Operation, Transaction};

use super::Queue;
use super::transactions::{DueKey, JobKeys, delay_of, empty, operation_json};
use super::unique::{KeyHash, put_unique};
use super::write::QueueWrite;
use crate::store::{IntoValue, Op, Value, validated};

/// The options of a new job.
#[derive(Clone, Copy, Debug, Default)]
#[must_use]
pub struct PutOptions {
    delay: Duration,
    priority: u8,
    pub(super) unique: Option<KeyHash>,
    pub(super) period: Option<Duration>,
}

impl PutOptions {
    /// Does not deliver the job for this time, up to 10 years.
    pub fn delay(self, delay: Duration) -> PutOptions {
        PutOptions { delay, ..self }
    }

    /// Adds no job while one with this key is queued, running or failed. The put then returns the ID of that
    /// job. Only [`Queue::put_with`] accepts it.
    pub fn unique(self, key: &str) -> PutOptions {
        PutOptions { unique: Some(KeyHash::of(key)), ..self }
    }

    /// Makes a [unique](PutOptions::unique) key allow one job in each period of Unix time instead, whether or
    /// not the earlier jobs have ended.
    pub fn period(self, period: Duration) -> PutOptions {
        PutOptions { period: Some(period), ..self }
    }

    /// Delivers the job after all with a lower number, from 0 to 9. For Celery.
    #[doc(hidden)]
    pub fn priority(self, priority: u8) -> PutOptions {
        PutOptions { priority, ..self }
    }

    pub(super) fn without_key(self) -> PutOptions {
        PutOptions { unique: None, period: None, ..self }
    }

    /// Returns the store's request for a job that is not unique.
    #[doc(hidden)]
    pub fn job(self, value: impl IntoValue) -> Result<NewJob, Failure> {
        if self.unique.is_some() {
            return Err(Failure::bad_request("this call cannot add unique jobs: put each one by itself"));
        }
        if self.period.is_some() {
            return Err(Failure::bad_request("the job has a period, but no key: also pass `unique`"));
        }
        let priority = self.priority;
        if priority > MAX_PRIORITY {
            let message = format!("the priority is {priority}: it must be from 0 to {MAX_PRIORITY}");
            return Err(Failure::bad_request(message));
        }
        Ok(NewJob { value: Some(validated(value)?), priority, delay: delay_of(self.delay)? })
    }
}

/// A job with a reserved ID and position, which a transaction of the program adds.
#[derive(Clone, Debug)]
#[must_use = "the job is not added until its operation runs"]
pub struct PreparedPut {
    id: String,
    block: Block,
}

impl PreparedPut {
    /// Returns the ID that the job will have.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the operation that adds the job, for a [`Txn`](crate::store::Txn) or for
    /// [`Job::ack`](super::Job::ack). Running it again changes nothing, unless the job was acknowledged,
    /// cancelled or discarded: it then adds the job again. Its result is `Transacted`, which says whether it
    /// has added the job.
    pub fn op(&self) -> Op {
        Op::nested(self.block.clone())
    }

    /// Returns the operation for `POST /api/txn`.
    #[doc(hidden)]
    pub fn to_json(&self) -> Result<String, Failure> {
        operation_json(&Transaction { blocks: vec![self.block.clone()] })
    }
}

/// Returns the operations that store a job under a reserved ID.
pub(super) fn store_job(keys: JobKeys<'_>, job: &NewJob) -> Vec<Operation> {
    let Some(value) = job.value.clone() else { return Vec::new() };
    let mut operations = job.delay.map_or_else(Vec::new, |delay| keys.hide(delay, DueKey::Written));
    operations.push(keys.set(ITEMS, value, None));
    operations
}

impl Queue {
    /// Adds a job, and returns its ID.
    pub async fn put(&self, value: impl IntoValue) -> Result<String, Failure> {
        self.put_with(value, PutOptions::default()).await
    }

    /// As [`Queue::put`], with options.
    pub async fn put_with(&self, value: impl IntoValue, options: PutOptions) -> Result<String, Failure> {
        if options.unique.is_none() {
            return self.put_one(options.job(value)?).await;
        }
        self.check()?;
        Box::pin(put_unique(self, value.into_value()?, options)).await
    }

    /// Adds all jobs in order, or none of them, and returns their IDs.
    ///
    /// # Errors
    /// `TooLarge` if they do not fit into one request.
    pub async fn put_many(
        &self,
        values: impl IntoIterator<Item = impl IntoValue>,
        options: PutOptions,
    ) -> Result<Vec<String>, Failure> {
        let jobs = values.into_iter().map(|value| options.job(value)).collect::<Result<_, _>>()?;
        self.put_jobs(&empty(), Branch::Then, jobs).await
    }

    /// Reserves a job's ID and position. If the operation of the result never runs, the ID stays unused.
    pub async fn prepare_put(
        &self,
        value: impl IntoValue,
        options: PutOptions,
    ) -> Result<PreparedPut, Failure> {
        let job = options.job(value)?;
        let id = self.reserve_id(job.priority).await?;
        // A retried transaction must neither replace the claim of the running job, nor repeat the failed one.
        let conditions = self.keys(&id).are_free().into();
        let block = Block { conditions, then: store_job(self.keys(&id), &job), otherwise: Vec::new() };
        Ok(PreparedPut { id, block })
    }

    pub(super) async fn reserve_id(&self, priority: u8) -> Result<String, Failure> {
        self.put_one(NewJob { value: None, priority, delay: None }).await
    }

    async fn put_one(&self, job: NewJob) -> Result<String, Failure> {
        let id = self.put_jobs(&empty(), Branch::Then, vec![job]).await?.pop();
        id.ok_or_else(|| Failure::new(FailureCode::OutcomeUnknown, "the response lacks the ID of the job"))
    }

    async fn put_jobs(
        &self,
        txn: &Transaction,
        branch: Branch,
        jobs: Vec<NewJob>,
    ) -> Result<Vec<String>, Failure> {
        let count = jobs.len();
        if count == 0 {
            return self.check().map(|()| Vec::new());
        }
        let outcome =
            self.write(txn, &QueueWrite::Put(jobs, branch), None).await.map_err(|mut failure| {
                let is_full = failure.reason == Some(FailureReason::StoreFull);
                if count > 1 && failure.code == FailureCode::TooLarge && !is_full {
                    failure.message =
                        format!("cannot put {count} jobs at once, so split the list: {failure}");
                }
                failure
            })?;
        if let Some(waiting) = outcome.waiting {
            self.waits().record_put(waiting);
        }
        Ok(outcome.ids)
    }
}

/// For the bindings.
#[doc(hidden)]
impl Queue {
    /// As [`Queue::put_many`], with options for each job.
    pub async fn put_each(&self, jobs: Vec<(Value, PutOptions)>) -> Result<Vec<String>, Failure> {
        self.put_jobs(&empty(), Branch::Then, new_jobs(jobs)?).await
    }

    /// Runs a transaction, and adds the jobs with it if the result of its conditions is `when`. Returns
    /// `None` if the other branch ran.
    pub async fn put_if(
        &self,
        txn: Transaction,
        when: bool,
        jobs: Vec<(Value, PutOptions)>,
    ) -> Result<Option<Vec<String>>, Failure> {
        if jobs.is_empty() {
            return Err(Failure::bad_request("a conditional put has no job: use a transaction"));
        }
        let branch = if when { Branch::Then } else { Branch::Otherwise };
        let ids = self.put_jobs(&txn, branch, new_jobs(jobs)?).await?;
        Ok(Some(ids).filter(|ids| !ids.is_empty()))
    }
}

fn new_jobs(jobs: Vec<(Value, PutOptions)>) -> Result<Vec<NewJob>, Failure> {
    jobs.into_iter().map(|(value, options)| options.job(value)).collect()
}

//! Removes jobs without a claim, for at-most-once delivery.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use raft_common::api::job_queue::{delete_unique_key, unique_key};
use raft_common::failure::{Failure, FailureReason};
use raft_common::wait::ProcessLocal;
use raft_core::kv::job_keys::ITEMS;
use raft_core::kv::{Attach, Claim, Condition, Operation, Set, Transaction};
use raft_fork::Process;

use super::settle::repeat_write;
use super::transactions::{nest, text};
use super::write::{Detached, QueueWrite, TakenJob};
use super::{Job, Queue};
use crate::store::{Value, millis};

/// A job that was removed from its queue. Dropping it puts it back, unless it was kept.
#[derive(Debug)]
pub struct RemovedJob {
    queue: ProcessLocal<Queue>,
    job: TakenJob,
    is_settled: AtomicBool,
    process: Process,
}

impl RemovedJob {
    fn new(queue: Queue, job: TakenJob) -> RemovedJob {
        RemovedJob {
            queue: ProcessLocal::new(queue),
            job,
            is_settled: false.into(),
            process: Process::here(),
        }
    }

    /// Returns its ID.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.job.id
    }

    /// Returns its value.
    #[must_use]
    pub fn value(&self) -> &Value {
        &self.job.value
    }

    /// Notes that the program has received it.
    pub fn keep(&self) {
        self.is_settled.store(true, Ordering::SeqCst);
    }

    /// Returns it to its position, unless it was kept or put back. In an outage or a full store, that
    /// continues in the background after this has failed.
    pub async fn put_back(&self) -> Result<(), Failure> {
        match self.begin_put_back()? {
            Some(write) => write.result().await,
            None => Ok(()),
        }
    }

    fn begin_put_back(&self) -> Result<Option<Detached<()>>, Failure> {
        if !self.process.is_here() {
            return Err(Failure::forked());
        }
        if self.is_settled.swap(true, Ordering::SeqCst) {
            return Ok(None);
        }
        let keys = self.queue.keys(self.id());
        let ttl_ms = self.queue.options().item_ttl.map(millis).transpose()?;
        let then =
            vec![keys.set(ITEMS, self.value().clone(), ttl_ms), keys.set_attempts(self.job.attempt - 1)];
        let mut txn = Transaction::new(vec![Condition::absent(keys.of(ITEMS))], then, Vec::new());
        if let Some(key) = unique_key(keys.queue, keys.id) {
            let is_free = vec![Condition::absent(key.clone())];
            let set = Set { key, value: Some(text(keys.id)), lease: Attach::Nothing, previous: false };
            let restore = nest(&mut txn, Transaction::new(is_free, vec![Operation::Set(set)], Vec::new()));
            txn.blocks[0].then.push(restore);
        }
        let write = self.queue.detach(|queue, caller| async move {
            let on_timeout = |failure| caller.report(Err(failure));
            let write = || async { queue.transact(&txn, Some(&on_timeout)).await.map(drop) };
            let may_repeat = |failure: &Failure| {
                let is_full = failure.reason == Some(FailureReason::StoreFull);
                // A repetition under another sequence number could add the job again after its next delivery.
                (is_full || failure.is_retryable()) && !failure.maybe_happened()
            };
            repeat_write(&caller, may_repeat, write).await
        })?;
        Ok(Some(write))
    }
}

impl Drop for RemovedJob {
    fn drop(&mut self) {
        // Nobody is left to get an error.
        drop(self.begin_put_back());
    }
}

impl Job {
    /// Acknowledges the job, so that it can still be put back. Returns `None` if the claim was lost.
    #[doc(hidden)]
    pub async fn remove(&self) -> Result<Option<RemovedJob>, Failure> {
        let is_removed = self.ack([]).await?;
        Ok(is_removed.then(|| RemovedJob::new(self.delivery.queue.clone(), self.delivery.job.clone())))
    }
}

impl Queue {
    /// Removes the oldest waiting job, and returns its value. The job is lost if this process then dies. It
    /// waits as [`Queue::claim`] does, and ignores `max_attempts`.
    ///
    /// # Errors
    /// After `OutcomeUnknown`, a job may have been removed. It is put back once the cluster is available, if
    /// this process still runs.
    pub async fn get(&self, timeout: Duration) -> Result<Option<Value>, Failure> {
        let job = self.take_within(timeout, || self.try_get()).await?;
        Ok(job.inspect(RemovedJob::keep).map(|job| job.value().clone()))
    }

    /// Removes the oldest waiting job with one write, and does not wait for one.
    #[doc(hidden)]
    pub async fn try_get(&self) -> Result<Option<RemovedJob>, Failure> {
        let removal = self.detach(|queue, caller| async move {
            let write = QueueWrite::Claim(Claim { limit: 1, ttl_ms: None, max_attempts: None });
            let job = queue.take(&write, &|failure| caller.report(Err(failure))).await?.taken.pop();
            if let Some(job) = job.as_ref().filter(|job| unique_key(queue.name(), &job.id).is_some()) {
                let mut txn = Transaction::new(queue.keys(&job.id).are_free().into(), Vec::new(), Vec::new());
                delete_unique_key(&mut txn, queue.name(), &job.id);
                // A key without its job blocks nothing, so the caller gets the job even if this fails.
                let _ = Box::pin(queue.transact(&txn, None)).await;
            }
            Ok(job.map(|job| RemovedJob::new(queue, job)))
        })?;
        removal.result().await
    }
}

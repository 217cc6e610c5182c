//! Blocking job queues. They wait for the async ones.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use raft_common::leases::REVOKE_TIMEOUT;
use raft_common::wait::{ProcessLocal, Waiter};
use tokio::time::timeout;

use super::lock::wait_for_background;
use super::{Call, Failure, FailureCode, Value};
use crate::queue::{self, FailedJob, JobInfo, PreparedPut, PutOptions, QueueCounts};
use crate::store::{Compare, IntoValue, Op};

/// A blocking [`queue::Queue`]. Clones are cheap, and threads may share one.
pub struct Queue {
    queue: ProcessLocal<queue::Queue>,
    waiter: Arc<Waiter>,
}

/// Defines methods that wait for those of [`queue::Queue`].
macro_rules! mirror {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {$(
        #[doc = concat!("As [`queue::Queue::", stringify!($name), "`].")]
        pub fn $name(&self, $($argument: $type),*) -> Result<$output, Failure> {
            self.waiter.wait(Call::default(), self.queue.$name($($argument),*))
        }
    )*};
}

impl Queue {
    pub(super) fn new(queue: queue::Queue, waiter: &Arc<Waiter>) -> Queue {
        Queue { queue: ProcessLocal::new(queue), waiter: Arc::clone(waiter) }
    }

    /// As [`queue::Queue::name`].
    #[must_use]
    pub fn name(&self) -> &str {
        self.queue.name()
    }

    /// As [`queue::Queue::with_timeout`].
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Queue {
        Queue::new(self.queue.with_timeout(timeout), &self.waiter)
    }

    mirror! {
        fn put(value: impl IntoValue) -> String;
        fn put_with(value: impl IntoValue, options: PutOptions) -> String;
        fn put_many(values: impl IntoIterator<Item = impl IntoValue>, options: PutOptions) -> Vec<String>;
        fn prepare_put(value: impl IntoValue, options: PutOptions) -> PreparedPut;
        fn wait(timeout: Duration) -> u64;
        fn get(timeout: Duration) -> Option<Value>;
        fn cancel(id: &str) -> bool;
        fn cancel_running(id: &str) -> bool;
        fn job(id: &str) -> Option<JobInfo>;
        fn wait_for_job(id: &str, timeout: Duration) -> Option<JobInfo>;
        fn result(id: &str, timeout: Duration) -> Value;
        fn counts() -> QueueCounts;
        fn failed() -> Vec<FailedJob>;
        fn retry_failed(id: &str) -> bool;
        fn discard_failed(id: &str) -> bool;
        fn retry_all_failed() -> u64;
        fn discard_all_failed() -> u64;
    }

    /// As [`queue::Queue::claim`].
    pub fn claim(&self, timeout: Duration) -> Result<Option<Job>, Failure> {
        let job = self.waiter.wait(Call::default(), self.queue.claim(timeout))?;
        Ok(job.map(|job| Job::new(job, &self.waiter)))
    }

    /// As [`queue::Queue::try_claim`].
    pub fn try_claim(&self, limit: u32) -> Result<Vec<Job>, Failure> {
        let jobs = self.waiter.wait(Call::default(), self.queue.try_claim(limit))?;
        Ok(jobs.into_iter().map(|job| Job::new(job, &self.waiter)).collect())
    }

    /// As [`queue::Queue::jobs`].
    pub fn jobs(&self, batch: u32) -> Jobs {
        let jobs = ProcessLocal::new(self.queue.jobs(batch));
        Jobs { jobs, waiter: Arc::clone(&self.waiter), has_failed: false }
    }
}

impl Clone for Queue {
    fn clone(&self) -> Queue {
        Queue::new(self.queue.clone(), &self.waiter)
    }
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (*self.queue).fmt(f)
    }
}

/// A blocking [`queue::Jobs`]. It waits through outages, and ends after any other error, as when its client
/// or node is stopped. Dropping it waits up to 2 seconds to return the jobs that it has not delivered.
#[must_use = "it claims nothing until it is iterated"]
pub struct Jobs {
    jobs: ProcessLocal<queue::Jobs>,
    waiter: Arc<Waiter>,
    has_failed: bool,
}

impl Iterator for Jobs {
    type Item = Result<Job, Failure>;

    fn next(&mut self) -> Option<Result<Job, Failure>> {
        if self.has_failed {
            return None;
        }
        let job = self.waiter.wait(Call::default(), self.jobs.next());
        self.has_failed = job.is_err();
        Some(job.map(|job| Job::new(job, &self.waiter)))
    }
}

impl Drop for Jobs {
    fn drop(&mut self) {
        finish(&self.waiter, self.jobs.close());
    }
}

impl fmt::Debug for Jobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Jobs").finish_non_exhaustive()
    }
}

/// A blocking [`queue::Job`]. Dropping it releases it, and waits up to 2 seconds for the cluster.
#[must_use = "dropping the job releases it"]
pub struct Job {
    job: queue::Job,
    waiter: Arc<Waiter>,
}

impl Job {
    fn new(job: queue::Job, waiter: &Arc<Waiter>) -> Job {
        Job { job, waiter: Arc::clone(waiter) }
    }

    /// As [`queue::Job::id`].
    #[must_use]
    pub fn id(&self) -> &str {
        self.job.id()
    }

    /// As [`queue::Job::value`].
    #[must_use]
    pub fn value(&self) -> &Value {
        self.job.value()
    }

    /// As [`queue::Job::attempt`].
    #[must_use]
    pub fn attempt(&self) -> u64 {
        self.job.attempt()
    }

    /// As [`queue::Job::token`].
    #[must_use]
    pub fn token(&self) -> u64 {
        self.job.token()
    }

    /// As [`queue::Job::guard`].
    pub fn guard(&self) -> Compare {
        self.job.guard()
    }

    /// As [`queue::Job::is_held`]. False in a forked child.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.job.is_held()
    }

    /// Waits until the claim is lost. Returns false if it is still held at the call's timeout. By default
    /// there is no timeout.
    ///
    /// # Errors
    /// `Interrupted` once the job was acknowledged or released, also by another thread.
    pub fn wait_lost(&self, call: Call<'_>) -> Result<bool, Failure> {
        wait_for_background(self.waiter.is_owning_process(), call, async {
            match timeout(call.timeout.unwrap_or(Duration::MAX), self.job.lost()).await {
                Ok(ended) if ended.code == FailureCode::Interrupted => Err(ended),
                lost => Ok(lost.is_ok()),
            }
        })
    }

    /// As [`queue::Job::report`].
    pub fn report(&self, progress: impl IntoValue) -> Result<bool, Failure> {
        self.waiter.wait(Call::default(), self.job.report(progress))
    }

    /// As [`queue::Job::ack`].
    pub fn ack(&self, then: impl IntoIterator<Item = Op>) -> Result<bool, Failure> {
        self.waiter.wait(Call::default(), self.job.ack(then))
    }

    /// As [`queue::Job::ack_with`].
    pub fn ack_with(
        &self,
        then: impl IntoIterator<Item = Op>,
        result: impl IntoValue,
        keep: Duration,
    ) -> Result<bool, Failure> {
        self.waiter.wait(Call::default(), self.job.ack_with(then, result, keep))
    }

    /// As [`queue::Job::release`].
    pub fn release(&self, error: Option<&str>, delay: Option<Duration>) -> Result<(), Failure> {
        self.waiter.wait(Call::default(), self.job.release(error, delay))
    }

    /// As [`queue::Job::postpone`].
    pub fn postpone(&self, delay: Duration) -> Result<(), Failure> {
        self.waiter.wait(Call::default(), self.job.postpone(delay))
    }
}

/// For C, whose calls each have a timeout.
#[doc(hidden)]
impl Job {
    /// Waits for a write of the async job, at most for `limit`.
    pub fn write_within<T>(
        &self,
        limit: Option<Duration>,
        write: impl AsyncFnOnce(&queue::Job) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.waiter.wait(Call::default(), async {
            let Some(limit) = limit else { return write(&self.job).await };
            timeout(limit, write(&self.job)).await.unwrap_or_else(|_| {
                let message = format!("no response for {} within {limit:?}: it may still change", self.job);
                Err(Failure::new(FailureCode::OutcomeUnknown, message))
            })
        })
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if !self.job.has_ended() {
            finish(&self.waiter, self.job.release(None, None));
        }
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.job.fmt(f)
    }
}

/// Waits briefly for a release in the background, because the program may exit next. If it fails, the claims
/// expire.
fn finish(waiter: &Waiter, release: impl Future<Output = Result<(), Failure>>) {
    let limited = async { timeout(REVOKE_TIMEOUT, release).await.unwrap_or(Ok(())) };
    let _ = wait_for_background(waiter.is_owning_process(), Call::default(), limited);
}

//! Claims jobs.

use std::time::Duration;

use raft_common::backend::OnTimeout;
use raft_common::failure::{Failure, FailureCode};
use raft_common::leases::keep_alive::now;
use raft_core::kv::Claim;
use tokio::time::{Instant, sleep};

use super::transactions::empty;
use super::wait::{deadline_after, time_until};
use super::write::{Outcome, QueueWrite};
use super::{Job, Queue, QueueOptions, QueueWarning, RETRY_DELAY};
use crate::store::millis;

/// The pause between attempts to claim a job while the store's reserve for claims is used up.
const FULL_STORE_DELAY: Duration = Duration::from_millis(250);

impl QueueOptions {
    /// Returns the store's request for up to `limit` jobs.
    #[doc(hidden)]
    pub fn claim(&self, limit: u32) -> Result<Claim, Failure> {
        self.check()?;
        if limit == 0 {
            return Err(Failure::bad_request("the number of jobs to claim is 0: it must be at least 1"));
        }
        let ttl_ms = Some(millis(self.ttl)?);
        let max_attempts = self.max_attempts;
        // With a single attempt, a crash would fail the jobs of a batch that have not run.
        let max_jobs = if max_attempts == Some(1) { 1 } else { Claim::MAX_JOBS as u32 };
        Ok(Claim { limit: limit.min(max_jobs), ttl_ms, max_attempts })
    }
}

impl Queue {
    /// Claims the oldest waiting job. Waits if there is none, or the cluster is unavailable. Returns `None`
    /// at the timeout. `Duration::MAX` waits for ever.
    ///
    /// # Errors
    /// An outage is an error only at the timeout. No job is lost.
    pub async fn claim(&self, timeout: Duration) -> Result<Option<Job>, Failure> {
        self.take_within(timeout, || async { Ok(self.try_claim(1).await?.pop()) }).await
    }

    /// Claims up to `limit` of the oldest waiting jobs with one write, and does not wait for any. One write
    /// takes at most 256 jobs and about 1 MiB. With `max_attempts`, a redelivered job is claimed alone, as is
    /// every job if that is 1.
    ///
    /// The result can be empty although jobs wait, so call [`Queue::wait`] to learn whether there are any.
    pub async fn try_claim(&self, limit: u32) -> Result<Vec<Job>, Failure> {
        let write = self.claim_request(limit)?;
        let claiming = self.detach(|queue, caller| async move {
            let on_timeout = |failure| caller.report(Err(without_effect(failure)));
            let sent = now();
            let outcome = queue.take(&write, &on_timeout).await.map_err(without_effect)?;
            queue.adopt(outcome, sent)
        })?;
        Ok(self.deliver(claiming.result().await?).await)
    }

    pub(super) fn claim_request(&self, limit: u32) -> Result<QueueWrite, Failure> {
        self.options().claim(limit).map(QueueWrite::Claim)
    }

    /// Sends a claim, and ends the caller's turn.
    pub(super) async fn take(
        &self,
        write: &QueueWrite,
        on_timeout: OnTimeout<'_>,
    ) -> Result<Outcome, Failure> {
        let outcome = self.write(&empty(), write, Some(on_timeout)).await;
        self.waits().record_claim(outcome.as_ref().ok().and_then(|outcome| outcome.waiting).unwrap_or(0));
        outcome
    }

    /// Starts to renew the claims of a write that was sent at this time. The jobs are not yet delivered.
    pub(super) fn adopt(&self, outcome: Outcome, sent: Duration) -> Result<Vec<Job>, Failure> {
        outcome.failed.into_iter().for_each(|id| self.warn(QueueWarning::Failed { id }));
        // Even after a failure, each job needs this call, which then returns it to the queue.
        let jobs: Vec<_> = outcome.taken.into_iter().map(|taken| Job::adopt(self, taken, sent)).collect();
        jobs.into_iter().collect()
    }

    /// Returns those jobs that the program can rely on.
    pub(super) async fn deliver(&self, jobs: Vec<Job>) -> Vec<Job> {
        let deadline = Instant::now() + self.store.timeout();
        let mut usable = Vec::with_capacity(jobs.len());
        for job in jobs {
            if job.begin_use(deadline).await {
                usable.push(job);
            }
        }
        usable.iter().for_each(|job| job.set_delivered(true));
        usable
    }

    /// Waits for a job and calls `take`, until that gets one.
    pub(super) async fn take_within<T, F: Future<Output = Result<Option<T>, Failure>>>(
        &self,
        timeout: Duration,
        take: impl Fn() -> F,
    ) -> Result<Option<T>, Failure> {
        let deadline = deadline_after(timeout);
        // A queue with jobs is not reported as empty because other consumers were first, unless that goes on.
        let last_attempt = deadline + self.store.timeout();
        while Instant::now() < last_attempt && self.wait(time_until(deadline)).await? > 0 {
            let pause = match take().await {
                Ok(Some(taken)) => return Ok(Some(taken)),
                Ok(None) => continue,
                Err(failure) if failure.maybe_happened() || Instant::now() >= deadline => {
                    return Err(failure);
                }
                Err(failure) if failure.code == FailureCode::TooLarge => FULL_STORE_DELAY,
                Err(failure) if failure.is_retryable() => RETRY_DELAY,
                Err(failure) => return Err(failure),
            };
            sleep(pause.min(time_until(deadline))).await;
        }
        Ok(None)
    }
}

/// A claim whose outcome is unknown loses no job: it is undone, or expires.
fn without_effect(mut failure: Failure) -> Failure {
    if failure.code == FailureCode::OutcomeUnknown {
        failure.code = FailureCode::Timeout;
        failure.message = format!("no job was claimed, and a late claim is released: {failure}");
    }
    failure
}

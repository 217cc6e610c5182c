//! A job that this process has claimed.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use raft_common::failure::{Failure, FailureCode};
use raft_common::leases::Registration;
use raft_common::leases::keep_alive::now;
use raft_common::wait::ProcessLocal;
use raft_core::kv::Transaction;
use raft_core::kv::job_keys::CLAIMS;
use raft_fork::Process;
use raft_fork::sync::Mutex;
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep, sleep_until};

use super::jobs::Prefetched;
use super::settle::{Delivery, Release, repeat_write};
use super::transactions::{DueKey, delay_of, operation_json};
use super::wait::deadline_after;
use super::write::{Detached, Outcome, QueueWrite, TakenJob};
use super::{Queue, RETRY_DELAY};
use crate::lock::Lease;
use crate::store::{Compare, IntoValue, Op, Txn, Value, validated};

/// For how long the bindings keep a job's result by default: one day.
pub const DEFAULT_KEEP: Duration = Duration::from_hours(24);

/// A job that this consumer has claimed. A background thread renews the claim, so the job may run for any
/// time. Dropping it releases it in the background, which counts as a failed attempt.
#[must_use = "dropping the job releases it"]
pub struct Job {
    pub(super) delivery: ProcessLocal<Arc<Delivery>>,
    registration: Arc<Registration>,
    /// `None` once the job has ended. Dropping the lease revokes it, unless it has ended with its key.
    lease: ProcessLocal<Mutex<Option<Arc<Lease>>>>,
    /// Whether the program has received it. Otherwise dropping it uses no attempt.
    is_delivered: AtomicBool,
    /// The iterator that gets the jobs which its acknowledgement claims.
    pub(super) source: Weak<Prefetched>,
    process: Process,
}

impl Job {
    /// Starts to renew a claim from a write that was sent at this time. After a failure, it is undone.
    pub(super) fn adopt(queue: &Queue, job: TakenJob, sent: Duration) -> Result<Job, Failure> {
        let lacks_lease = || Failure::new(FailureCode::Protocol, "the response lacks the lease of a claim");
        let age = now().saturating_sub(sent);
        let lease = job.lease.ok_or_else(lacks_lease);
        let lease = lease.and_then(|lease| Lease::adopt(&queue.store, lease, queue.options().ttl, age));
        let delivery = Arc::new(Delivery::new(queue, job));
        let undo = |_: &Failure| drop(begin_release(&delivery, None, Release::Uncounted { delay: None }));
        let lease = lease.inspect_err(undo)?;
        Ok(Job {
            delivery: ProcessLocal::new(delivery),
            registration: lease.registration(),
            lease: ProcessLocal::new(Mutex::new(Some(Arc::new(lease)))),
            is_delivered: false.into(),
            source: Weak::new(),
            process: Process::here(),
        })
    }

    /// Relies on the claim from now on. If an outage has delayed the response, the lease may be about to
    /// expire, so this waits for its renewal. Returns false if there was none until the deadline.
    pub(super) async fn begin_use(&self, deadline: Instant) -> bool {
        if self.delivery.queue.options().renews_through_outages {
            return true;
        }
        let state = &self.registration.state;
        while !state.rely_if_renewable() {
            if state.is_over() || Instant::now() >= deadline {
                return false;
            }
            sleep(RETRY_DELAY.min(state.ttl() / 10)).await;
        }
        state.require_key(format!("{}{CLAIMS}{}", self.queue_name(), self.id()));
        true
    }

    /// Returns what identifies the job within its queue. It is the same in every attempt.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.delivery.job.id
    }

    /// Returns the value that was put.
    #[must_use]
    pub fn value(&self) -> &Value {
        &self.delivery.job.value
    }

    /// Returns how often the job was claimed, starting at 1.
    #[must_use]
    pub fn attempt(&self) -> u64 {
        self.delivery.job.attempt
    }

    /// Returns the fencing token. Each attempt has a higher one.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.delivery.job.token
    }

    /// Returns a condition that holds only while this consumer has the job.
    pub fn guard(&self) -> Compare {
        self.delivery.guard().into()
    }

    /// Whether this consumer certainly has the job at this moment. It becomes false before the claim can
    /// expire, and within about a second if the job is cancelled.
    #[must_use]
    pub fn is_held(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// Waits until the job is no longer held. Returns `LeaseNotFound` if the claim was lost, and
    /// `Interrupted` if the job was acknowledged or released. Cancel safe.
    pub async fn lost(&self) -> Failure {
        let lease = if self.process.is_here() { self.lease.lock().clone() } else { None };
        if let Some(lease) = lease {
            lease.lost().await;
        }
        if self.registration.state.end() {
            return Failure::new(FailureCode::Interrupted, format!("{self} was acknowledged or released"));
        }
        let ttl = self.registration.state.ttl();
        let message =
            format!("{self} may run elsewhere now: its claim was not renewed within {ttl:?}, or was deleted");
        Failure::new(FailureCode::LeaseNotFound, message)
    }

    /// Sets the progress that [`Queue::job`] shows until this attempt ends. Each call is a write. Returns
    /// false, and changes nothing, if this consumer no longer has the job.
    pub async fn report(&self, progress: impl IntoValue) -> Result<bool, Failure> {
        let progress = validated(progress)?;
        self.check_process()?;
        if self.has_ended() {
            return Ok(false);
        }
        let is_held = self.delivery.report(progress).await?;
        if !is_held {
            self.registration.state.lose();
        }
        Ok(is_held)
    }

    /// Removes the job from the queue, and runs the operations `then` in the same transaction, so that they
    /// take effect exactly once. Returns false, and changes nothing, if the claim was lost.
    ///
    /// # Errors
    /// It retries through an outage for the queue's TTL. After an error, the job can still be acknowledged or
    /// released. `BadRequest` if it already was.
    pub async fn ack(&self, then: impl IntoIterator<Item = Op>) -> Result<bool, Failure> {
        self.ack_from_source(then, None).await
    }

    /// As [`Job::ack`], but also stores a result for [`Queue::result`]. It expires after `keep`, which is
    /// from 1 ms to 10 years.
    ///
    /// # Errors
    /// `TooLarge` if the result exceeds the limit for a value, or the store has no space for it.
    pub async fn ack_with(
        &self,
        then: impl IntoIterator<Item = Op>,
        result: impl IntoValue,
        keep: Duration,
    ) -> Result<bool, Failure> {
        self.ack_from_source(then, Some((validated(result)?, keep))).await
    }

    async fn ack_from_source(
        &self,
        then: impl IntoIterator<Item = Op>,
        result: Option<(Value, Duration)>,
    ) -> Result<bool, Failure> {
        let then = then.into_iter().fold(Txn::new(), Txn::then).into_transaction()?;
        self.check_process()?;
        let source = self.source.upgrade();
        let claim_next = source.as_ref().map_or(0, |source| source.wanted());
        let (is_done, next) = self.ack_and_claim(then, result, claim_next).await?;
        if let Some(source) = source {
            source.add(next);
        }
        Ok(is_done)
    }

    /// Ends this attempt as failed. The job is redelivered after `delay`, by default the queue's
    /// `retry_delay`. After its last attempt, it becomes a failed job with this `error`. Does nothing if the
    /// job was already acknowledged or released.
    ///
    /// # Errors
    /// The job is no longer held after an outage either, and is released in the background.
    pub async fn release(&self, error: Option<&str>, delay: Option<Duration>) -> Result<(), Failure> {
        let delay = delay_of(delay.unwrap_or(self.delivery.queue.options().retry_delay))?;
        self.end(Release::Counted { error: error.map(str::to_owned), delay }).await
    }

    /// As [`Job::release`], but uses no attempt.
    pub async fn postpone(&self, delay: Duration) -> Result<(), Failure> {
        self.end(Release::Uncounted { delay: delay_of(delay)? }).await
    }

    async fn end(&self, release: Release) -> Result<(), Failure> {
        self.check_process()?;
        let Some(lease) = self.take_lease() else { return Ok(()) };
        begin_release(&self.delivery, Some(lease), release)?.result().await
    }

    /// Stops the renewal. Returns `None` if the job has ended before.
    fn take_lease(&self) -> Option<Arc<Lease>> {
        self.registration.state.end();
        self.lease.lock().take()
    }

    pub(super) fn check_process(&self) -> Result<(), Failure> {
        if self.process.is_here() { Ok(()) } else { Err(Failure::forked()) }
    }
}

/// For the bindings.
#[doc(hidden)]
impl Job {
    /// Returns the revision at which the job was put.
    #[must_use]
    pub fn created(&self) -> u64 {
        self.delivery.job.created
    }

    /// Returns the name of its queue.
    #[must_use]
    pub fn queue_name(&self) -> &str {
        self.delivery.queue.name()
    }

    /// Returns for how long the claim certainly lasts.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.registration.state.left()
    }

    /// Whether it was acknowledged, released or forgotten, or belongs to the parent of this process.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        !self.process.is_here() || self.lease.lock().is_none()
    }

    /// Makes the end of the claim delete the progress, which another process may report with its token.
    pub fn expect_progress(&self) {
        self.delivery.expect_progress();
    }

    /// Sets whether dropping it counts as an attempt.
    pub fn set_delivered(&self, is_delivered: bool) {
        self.is_delivered.store(is_delivered, Ordering::SeqCst);
    }

    /// Stops the renewal, and writes nothing now or later.
    pub fn forget(&self) {
        if self.process.is_here() {
            self.registration.forget();
            drop(self.take_lease());
        }
    }

    /// Returns the operation for `POST /api/txn` that returns the job without counting the attempt.
    #[must_use]
    pub fn undo_json(&self) -> String {
        operation_json(&self.delivery.postpone(None, DueKey::Omitted)).expect("it has only keys and numbers")
    }

    /// As [`Job::ack`], with the operations of a transaction's first branch, and optionally a result with the
    /// time to keep it. The same write claims up to `claim_next` further jobs, from cluster version 10 on.
    pub async fn ack_and_claim(
        &self,
        then: Transaction,
        result: Option<(Value, Duration)>,
        claim_next: u32,
    ) -> Result<(bool, Vec<Job>), Failure> {
        self.check_process()?;
        if self.has_ended() {
            let message = format!("{self} was already acknowledged or released: call ack() only once");
            return Err(Failure::bad_request(message));
        }
        let then = self.delivery.acknowledgement(then, result)?;
        let queue = &self.delivery.queue;
        if claim_next == 0 {
            let outcome = acknowledge_within_ttl(queue, &then).await?;
            self.forget();
            return Ok((outcome.succeeded, Vec::new()));
        }
        let write = queue.claim_request(claim_next)?;
        let registration = Arc::clone(&self.registration);
        let acknowledging = queue.detach(|queue, caller| async move {
            let sent = now();
            let outcome = acknowledge(&queue, &then, &write, |failure| caller.report(Err(failure))).await?;
            registration.forget();
            // If the client is closing, the next jobs return to the queue.
            Ok((outcome.succeeded, queue.adopt(outcome, sent).unwrap_or_default()))
        })?;
        let (is_done, next) = acknowledging.result().await?;
        self.forget();
        Ok((is_done, queue.deliver(next).await))
    }
}

/// As [`acknowledge`], but gives up at the end of the TTL.
async fn acknowledge_within_ttl(queue: &Queue, txn: &Transaction) -> Result<Outcome, Failure> {
    let late = SetOnce::new();
    tokio::select! {
        biased;
        outcome = acknowledge(queue, txn, &QueueWrite::Count, |failure| _ = late.set(failure)) => outcome,
        failure = late.wait() => Err(failure.clone()),
    }
}

/// Sends an acknowledgement, and retries through an outage for the TTL. If its outcome is still unknown then,
/// it calls `on_late`, and continues to wait for the outcome.
async fn acknowledge(
    queue: &Queue,
    txn: &Transaction,
    write: &QueueWrite,
    on_late: impl FnOnce(Failure),
) -> Result<Outcome, Failure> {
    let deadline = deadline_after(queue.options().ttl);
    let unknown = SetOnce::new();
    let on_timeout = |failure| _ = unknown.set(failure);
    let send = async {
        loop {
            match queue.write(txn, write, Some(&on_timeout)).await {
                Err(failure)
                    if failure.is_retryable() && !failure.maybe_happened() && Instant::now() < deadline =>
                {
                    sleep(RETRY_DELAY).await;
                }
                outcome => return outcome,
            }
        }
    };
    let report_late = async {
        let failure = unknown.wait().await;
        sleep_until(deadline).await;
        on_late(failure.clone());
        std::future::pending().await
    };
    let outcome = tokio::select! {
        outcome = Box::pin(send) => outcome?,
        never = report_late => never,
    };
    if let Some(waiting) = outcome.waiting {
        queue.waits().record(waiting);
    }
    Ok(outcome)
}

/// Releases a job in the background. If that fails, the end of the lease releases it.
fn begin_release(
    delivery: &Arc<Delivery>,
    lease: Option<Arc<Lease>>,
    release: Release,
) -> Result<Detached<()>, Failure> {
    let own = Arc::clone(delivery);
    delivery.queue.detach(|_, caller| async move {
        // The write is conditional, so it can be repeated whatever its outcome.
        repeat_write(&caller, Failure::is_retryable, || own.release(&release)).await?;
        if let Some(lease) = lease {
            lease.registration().forget();
        }
        Ok(())
    })
}

impl Drop for Job {
    fn drop(&mut self) {
        if !self.process.is_here() {
            return;
        }
        let Some(lease) = self.take_lease().filter(|_| !self.registration.is_revoked()) else { return };
        let release = if self.is_delivered.load(Ordering::SeqCst) {
            let delay = delay_of(self.delivery.queue.options().retry_delay).unwrap_or_default();
            Release::Counted { error: None, delay }
        } else {
            Release::Uncounted { delay: None }
        };
        // If this fails, the claim expires.
        drop(begin_release(&self.delivery, Some(lease), release));
    }
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "job {} of the queue {}", self.id(), self.queue_name())
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut job = f.debug_struct("Job");
        job.field("queue", &self.queue_name()).field("id", &self.id()).field("attempt", &self.attempt());
        job.finish_non_exhaustive()
    }
}

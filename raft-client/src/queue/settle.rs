//! The writes that end a claim. Each is conditional, so it has no effect once the claim is lost.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use raft_common::api::job_queue::{ERRORS, PROGRESS, RESULTS, delete_unique_key};
use raft_common::backend::OUTCOME_PERIOD;
use raft_common::failure::{Failure, FailureCode};
use raft_core::kv::job_keys::{ATTEMPTS, CLAIMS, DUE, FAILED, ITEMS, renamed_id};
use raft_core::kv::{Attach, Condition, Delay, ListingContent, Operand, Operation, Set, Transaction, Value};
use tokio::time::{Instant, sleep};

use super::access::QueueAccess;
use super::info::read_keys;
use super::transactions::{DueKey, JobKeys, checked_millis, delay_of, equals, or_else, run_all, text};
use super::write::{Caller, TakenJob};
use super::{Job, Queue, QueueWarning, RETRY_DELAY};
use crate::store::Store;

/// The most characters of a failed job's error.
const MAX_ERROR_CHARS: usize = 1000;

/// One delivery of a job.
#[derive(Debug)]
pub(super) struct Delivery<Q = Queue> {
    pub(super) queue: Q,
    pub(super) job: TakenJob,
    /// Whether it may have a key for its progress. Other jobs do not pay for deleting that.
    has_reported: AtomicBool,
}

/// How a job returns to its queue.
pub(super) enum Release {
    /// The attempt has failed. The last one makes it a failed job.
    Counted {
        error: Option<String>,
        delay: Option<Delay>,
    },
    Uncounted {
        delay: Option<Delay>,
    },
}

impl<Q: QueueAccess> Delivery<Q> {
    pub(super) fn new(queue: &Q, job: TakenJob) -> Delivery<Q> {
        Delivery { queue: queue.clone(), job, has_reported: false.into() }
    }

    /// For a claim whose consumer is another process, which may have reported.
    pub(super) fn remote(queue: &Q, job: TakenJob) -> Delivery<Q> {
        Delivery { has_reported: true.into(), ..Delivery::new(queue, job) }
    }

    pub(super) fn keys(&self) -> JobKeys<'_> {
        JobKeys { queue: self.queue.queue_name(), id: &self.job.id }
    }

    pub(super) fn guard(&self) -> Condition {
        equals(self.keys().of(CLAIMS), Operand::Revision(self.job.token))
    }

    fn is_same_item(&self) -> Condition {
        equals(self.keys().of(ITEMS), Operand::Created(self.job.created))
    }

    /// Returns a transaction that ends the claim with these operations, and deletes its progress.
    fn end_if(&self, conditions: Vec<Condition>, mut then: Vec<Operation>) -> Transaction {
        if self.has_reported.load(Ordering::SeqCst) {
            then.extend(self.keys().delete([PROGRESS]));
        }
        Transaction::new(conditions, then, Vec::new())
    }

    fn guarded(&self, then: Vec<Operation>) -> Transaction {
        self.end_if(vec![self.guard()], then)
    }

    fn removal(&self) -> Vec<Operation> {
        self.keys().delete([CLAIMS, ITEMS, ATTEMPTS])
    }

    /// As [`Delivery::end_if`], for operations after which the job is neither queued nor failed.
    fn remove_if(&self, conditions: Vec<Condition>, then: Vec<Operation>) -> Transaction {
        let mut txn = self.end_if(conditions, then);
        delete_unique_key(&mut txn, self.queue.queue_name(), &self.job.id);
        txn
    }

    /// Returns the transaction that removes the job, stores a result for a time, and runs the operations in
    /// the first branch of `then`.
    pub(super) fn acknowledgement(
        &self,
        mut then: Transaction,
        result: Option<(Value, Duration)>,
    ) -> Result<Transaction, Failure> {
        let mut own = self.guarded(self.removal()).blocks.swap_remove(0);
        if let Some((result, keep)) = result {
            let keep_ms = checked_millis("the time to keep the result", keep)?;
            own.then.push(self.keys().set(RESULTS, result, Some(keep_ms)));
        }
        let root = then.blocks.first_mut().ok_or_else(|| Failure::bad_request("the transaction is empty"))?;
        own.then.append(&mut root.then);
        *root = own;
        delete_unique_key(&mut then, self.queue.queue_name(), &self.job.id);
        Ok(then)
    }

    pub(super) fn expect_progress(&self) {
        self.has_reported.store(true, Ordering::SeqCst);
    }

    /// Sets the progress. It has the claim's lease, so it ends with a lost claim. Returns false after that.
    pub(super) async fn report(&self, progress: Value) -> Result<bool, Failure> {
        let Some(lease) = self.job.lease else { return Ok(false) };
        self.expect_progress();
        let keys = self.keys();
        let set = Set {
            key: keys.of(PROGRESS),
            value: Some(progress),
            lease: Attach::Lease(lease),
            previous: false,
        };
        // With the second condition, a full store accepts a short value, as it does a claim.
        let conditions = vec![self.guard(), Condition::present(keys.of(ITEMS))];
        let txn = Transaction::new(conditions, vec![Operation::Set(set)], Vec::new());
        Ok(self.queue.run(&txn).await?.0.succeeded)
    }

    /// Ends the claim, and counts the attempt.
    fn requeue(&self, delay: Option<Delay>, due: DueKey) -> Transaction {
        let keys = self.keys();
        let mut txn = self.guarded(delay.map_or_else(|| keys.delete([CLAIMS]), |it| keys.hide(it, due)));
        if due == DueKey::Omitted {
            // Nodes accept this form above the quota: see `raft-node/src/node/claim_reserve.rs`.
            txn.blocks[0].conditions.push(Condition::present(keys.of(ITEMS)));
        }
        txn
    }

    pub(super) fn postpone(&self, delay: Option<Delay>, due: DueKey) -> Transaction {
        let keys = self.keys();
        let mut txn = self.requeue(delay, due);
        txn.blocks[0].then.push(match (due, self.job.attempt) {
            // That form may change a counter, but not set it.
            (DueKey::Omitted, 2..) => Operation::Increment { key: keys.of(ATTEMPTS), by: -1 },
            _ => keys.set_attempts(self.job.attempt - 1),
        });
        txn
    }

    fn is_last(&self, max_attempts: Option<u32>) -> bool {
        max_attempts.is_some_and(|max| self.job.attempt >= u64::from(max))
    }

    /// Returns false if the claim was lost.
    pub(super) async fn end(&self, release: &Release, max_attempts: Option<u32>) -> Result<bool, Failure> {
        let queue = &self.queue;
        match release {
            Release::Counted { error, .. } if self.is_last(max_attempts) => self.fail(error.as_deref()).await,
            Release::Counted { delay, .. } => write_delays(queue, |due| self.requeue(*delay, due)).await,
            Release::Uncounted { delay } => write_delays(queue, |due| self.postpone(*delay, due)).await,
        }
    }

    /// Makes it a failed job. Returns false if the claim was lost.
    pub(super) async fn fail(&self, error: Option<&str>) -> Result<bool, Failure> {
        let TakenJob { id, value, token, .. } = &self.job;
        let mut replaced = 0;
        // After an import, a failed job can have the same ID. It is replaced only if it is a copy.
        while !self.fail_as(id, replaced, error).await? {
            let folders = [CLAIMS, FAILED];
            let ([claim, earlier], _) = read_keys(&self.queue, id, folders, ListingContent::Values).await?;
            if claim.is_none_or(|claim| claim.revision.0 != *token) {
                return Ok(false);
            }
            if earlier.as_ref().is_some_and(|earlier| earlier.value.as_ref() != Some(value)) {
                return self.fail_as(&renamed_id(id, *token), 0, error).await;
            }
            replaced = earlier.map_or(0, |earlier| earlier.revision.0);
        }
        Ok(true)
    }

    /// Moves it to the failed job with this ID, if that has the revision `replaced`. A missing one has 0.
    async fn fail_as(&self, id: &str, replaced: u64, error: Option<&str>) -> Result<bool, Failure> {
        let keys = JobKeys { id, ..self.keys() };
        let conditions = vec![self.guard(), equals(keys.of(FAILED), Operand::Revision(replaced))];
        let mut plain = self.end_if(conditions, self.removal());
        plain.blocks[0].then.push(keys.set(FAILED, self.job.value.clone(), None));
        if let Some(error) = error {
            let error: String = error.chars().take(MAX_ERROR_CHARS).collect();
            let mut txn = plain.clone();
            txn.blocks[0].then.push(keys.set(ERRORS, text(&error), None));
            match self.queue.run(&txn).await {
                // A full store has no space for the error.
                Err(failure) if failure.code == FailureCode::TooLarge => {}
                written => return Ok(written?.0.succeeded),
            }
        }
        Ok(self.queue.run(&plain).await?.0.succeeded)
    }
}

impl Delivery {
    /// As [`Delivery::end`], with the queue's options.
    pub(super) async fn release(&self, release: &Release) -> Result<(), Failure> {
        let max_attempts = self.queue.options().max_attempts;
        let was_held = self.end(release, max_attempts).await?;
        if was_held && matches!(release, Release::Counted { .. }) && self.is_last(max_attempts) {
            self.queue.warn(QueueWarning::Failed { id: self.job.id.clone() });
        }
        Ok(())
    }

    /// Puts the job behind all others of a priority, with a new ID.
    async fn move_to_end(&self, priority: u8) -> Result<(), Failure> {
        let id = self.queue.reserve_id(priority).await?;
        let new = self.queue.keys(&id);
        let mut then = self.removal();
        then.extend([new.set(ITEMS, self.job.value.clone(), None), new.set_attempts(self.job.attempt)]);
        let txn = self.remove_if(vec![self.guard(), self.is_same_item()], then);
        self.queue.run(&txn).await.map(drop)
    }
}

/// Runs a transaction that may delay jobs, also in a full store. Returns whether its conditions held.
async fn write_delays(
    queue: &impl QueueAccess,
    txn: impl Fn(DueKey) -> Transaction,
) -> Result<bool, Failure> {
    let written = match queue.run(&txn(DueKey::Written)).await {
        Err(failure) if failure.code == FailureCode::TooLarge => queue.run(&txn(DueKey::Omitted)).await,
        written => written,
    };
    Ok(written?.0.succeeded)
}

/// Repeats a write while `may_repeat` accepts its failure. The caller gets the first failure.
pub(super) async fn repeat_write<F: Future<Output = Result<(), Failure>>>(
    caller: &Caller<()>,
    may_repeat: impl Fn(&Failure) -> bool,
    write: impl Fn() -> F,
) -> Result<(), Failure> {
    let deadline = Instant::now() + OUTCOME_PERIOD;
    loop {
        match write().await {
            Err(failure) if may_repeat(&failure) && Instant::now() < deadline => {
                caller.report(Err(failure));
            }
            written => return written,
        }
        sleep(RETRY_DELAY).await;
    }
}

/// How [`Store::settle_jobs`] ends a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Settlement {
    /// Removes the job, even if its claim was lost: it need not be delivered again.
    Remove,
    /// Lets it be redelivered, and counts the attempt.
    Requeue,
    /// As [`Job::postpone`].
    Postpone(Duration),
    /// As `Requeue`, but behind all other jobs of a priority, unless the store is full.
    MoveToEnd {
        /// That of the new ID.
        priority: u8,
    },
    /// Makes it a failed job.
    Fail {
        /// The reason.
        error: String,
        /// For how long the job is hidden instead if the store is full.
        hide_if_full: Duration,
    },
}

impl Settlement {
    fn delay(&self) -> Result<Option<Delay>, Failure> {
        match self {
            Settlement::Postpone(delay) | Settlement::Fail { hide_if_full: delay, .. } => delay_of(*delay),
            Settlement::Remove | Settlement::Requeue | Settlement::MoveToEnd { .. } => Ok(None),
        }
    }

    /// A move takes a request of its own, because it contains the job's value.
    async fn move_job(&self, delivery: &Delivery) -> Result<(), Failure> {
        let moved = match self {
            Settlement::MoveToEnd { priority } => delivery.move_to_end(*priority).await,
            Settlement::Fail { error, .. } => delivery.fail(Some(error)).await.map(drop),
            Settlement::Remove | Settlement::Requeue | Settlement::Postpone(_) => Ok(()),
        };
        moved.or_else(|failure| if failure.code == FailureCode::TooLarge { Ok(()) } else { Err(failure) })
    }

    /// After a move, this has an effect only if a full store has refused the move.
    fn transaction(&self, delivery: &Delivery, delay: Option<Delay>, due: DueKey) -> Transaction {
        match self {
            Settlement::Remove => {
                let removal = delivery.keys().delete([CLAIMS, ITEMS, ATTEMPTS, DUE]);
                let remove_if = |condition| delivery.remove_if(vec![condition], removal.clone());
                or_else(remove_if(delivery.is_same_item()), remove_if(delivery.guard()))
            }
            Settlement::Postpone(_) => delivery.postpone(delay, due),
            Settlement::Requeue | Settlement::MoveToEnd { .. } | Settlement::Fail { .. } => {
                delivery.requeue(delay, due)
            }
        }
    }
}

/// For the bindings.
#[doc(hidden)]
impl Store {
    /// Ends the claims of jobs of any queues with one write. After an error, it can be called again.
    pub async fn settle_jobs(&self, jobs: &[(&Job, Settlement)]) -> Result<(), Failure> {
        let mut delays = Vec::new();
        for (job, settlement) in jobs {
            job.check_process()?;
            delays.push(settlement.delay()?);
        }
        let Some((first, _)) = jobs.first() else { return Ok(()) };
        for (job, settlement) in jobs {
            settlement.move_job(&job.delivery).await?;
        }
        let all = |due| {
            let each = std::iter::zip(jobs, &delays);
            run_all(each.map(|((job, settlement), delay)| settlement.transaction(&job.delivery, *delay, due)))
        };
        write_delays(&Queue { store: self.clone(), ..first.delivery.queue.clone() }, all).await?;
        jobs.iter().for_each(|(job, _)| job.forget());
        Ok(())
    }

    /// Waits until the jobs of cancelled calls, and those that were dropped, have returned to their queues.
    pub async fn jobs_returned(&self) {
        self.backend.job_waits().writes_ended().await;
    }
}

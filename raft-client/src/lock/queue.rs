//! The queue of a lock. Each contender has a key `NAME/LEASE`, and the oldest key holds the lock.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::select;
use raft_common::failure::{Failure, FailureCode};
use raft_common::lock::check_name;
use tokio::sync::{SemaphorePermit, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::joining::Joined;
use super::lease::LOG_TARGET;
use super::waiter::{QueueView, Waiter};
use super::{Lease, Lock, LockOptions};
use crate::store::{Consistency, KeyValue, KeyValueExt as _, Revision, Store, Value};

/// The time that a request gets even if the caller's timeout is over.
const MIN_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Waits for a lock until `cancel` is ready. Leaves the queue before it returns an error.
pub(super) async fn acquire(
    store: &Store,
    name: &str,
    value: Value,
    options: LockOptions,
    cancel: impl Future<Output = ()>,
) -> Result<Lock, Failure> {
    check_name(name)?;
    let (wanted, unwanted) = oneshot::channel();
    let mut task = pin!(store.spawn(contend(store.clone(), name.to_owned(), value, options, unwanted)));
    tokio::select! {
        biased;
        () = cancel => drop(wanted),
        acquired = &mut task => return acquired,
    }
    // The task may just have succeeded.
    let _ = task.await?.lease.release_within(MIN_REQUEST_TIMEOUT).await;
    Err(cancelled(name))
}

fn cancelled(name: &str) -> Failure {
    Failure::new(FailureCode::Interrupted, format!("the wait for the lock {name} was cancelled"))
}

/// The background task of [`acquire`].
async fn contend(
    store: Store,
    name: String,
    value: Value,
    options: LockOptions,
    unwanted: oneshot::Receiver<()>,
) -> Result<Lock, Failure> {
    let contender = Contender { store: &store, name: &name, value, options, began: Instant::now() };
    let mut lease = None;
    let acquired = tokio::select! {
        biased;
        _ = unwanted => Err(cancelled(&name)),
        acquired = contender.acquire(&mut lease) => acquired,
    };
    if let Some(lease) = lease {
        // If this fails, it is retried in the background.
        let _ = lease.release_within(MIN_REQUEST_TIMEOUT).await;
    }
    acquired
}

struct Contender<'a> {
    store: &'a Store,
    name: &'a str,
    value: Value,
    options: LockOptions,
    began: Instant,
}

impl Contender<'_> {
    /// `slot` has the lease while this waits, so that the caller can revoke it after a cancellation.
    async fn acquire(&self, slot: &mut Option<Lease>) -> Result<Lock, Failure> {
        let mut is_retry = false;
        loop {
            let Joined { key, created, is_alone } = self.enqueue(slot).await?;
            let lease = slot.as_ref().expect("it was just set");
            if !lease.is_held() && is_retry {
                // With a TTL shorter than joining the queue takes, every attempt would end like the last one.
                return Err(self.expired());
            }
            is_retry = true;
            let is_acquired = is_alone && lease.state().rely_if_renewable();
            if is_acquired || lease.unless_closed(self.wait(lease, &key, created)).await? {
                return Ok(Lock::new(slot.take().expect("it was just set"), key, created));
            }
            // If the key was overwritten, it has lost its lease, and would stay in the store. Unlike dropping
            // the lease, revoking it deletes such a key. After a failure, the lease is revoked in the
            // background.
            let _ = lease.revoke(self.request_timeout()).await;
        }
    }

    /// Joins the queue with a new lease.
    async fn enqueue(&self, slot: &mut Option<Lease>) -> Result<Joined, Failure> {
        let mut is_reported = false;
        loop {
            // This drops the lease of the last attempt, and so deletes its key.
            let lease = &*slot.insert(Lease::register(self.store, self.options.ttl, Some(self.name))?);
            let failure = match lease.join_queue(self.name, self.value.clone(), self.request_timeout()).await
            {
                Ok(joined) => return Ok(joined),
                Err(failure) if failure.code == FailureCode::LeaseNotFound => return Err(self.expired()),
                Err(failure) => failure,
            };
            if self.options.fail_fast || !self.may_retry(&failure) {
                return Err(failure);
            }
            if !is_reported {
                is_reported = true;
                // The endpoints may be wrong, and the wait may have no timeout.
                tracing::warn!(target: LOG_TARGET, "the lock {} waits for the cluster: {failure}", self.name);
                self.options.on_outage.iter().for_each(|report| report(&failure));
            }
            sleep(RETRY_DELAY).await;
            lease.check_open()?;
        }
    }

    /// Waits until the key is the oldest. Returns false if it is gone and the contender has to queue again.
    async fn wait(&self, lease: &Lease, key: &str, token: Revision) -> Result<bool, Failure> {
        let waiter = Waiter::enter(self.store, self.name, key, token);
        loop {
            let QueueView { contenders: queue, has_holder, revision } = self.read(&waiter).await?;
            let has_time = !self.remaining().is_zero();
            let id = Some(lease.id());
            match queue.iter().position(|row| row.key == key && row.created == token && row.lease == id) {
                Some(0) if lease.state().rely_if_renewable() => return Ok(true),
                // After an outage, the lease has to be renewed first.
                Some(0) if has_time => sleep(RETRY_DELAY).await,
                None if has_time => return Ok(false),
                None | Some(0) => return Err(self.expired()),
                Some(position) if has_time => {
                    self.await_change(&queue[position - 1], &queue[position], revision).await;
                }
                // The time ran out during the read. The next one finds the holder.
                Some(_) if !has_holder => {}
                Some(_) => {
                    let holder = queue[0].key_str();
                    let message = format!("the lock {} is held by {holder}: retry later", self.name);
                    return Err(Failure::new(FailureCode::Conflict, message));
                }
            }
        }
    }

    /// Reads the queue, and retries during an outage. The key survives that: only a leader expires leases,
    /// and a new leader restarts their TTL.
    async fn read(&self, waiter: &Waiter<'_>) -> Result<QueueView, Failure> {
        let mut on_outage = self.options.on_outage.as_ref();
        loop {
            let permit = self.read_permit().await;
            let listed = waiter.read(self.request_timeout(), self.remaining().is_zero()).await;
            drop(permit);
            match listed {
                Err(failure) if self.may_retry(&failure) => {
                    if let Some(report) = on_outage.take() {
                        report(&failure);
                    }
                    sleep(RETRY_DELAY).await;
                }
                listed => return listed,
            }
        }
    }

    /// Waits until the predecessor may have changed. So a release wakes only one contender.
    async fn await_change(&self, predecessor: &KeyValue, own: &KeyValue, since: Revision) {
        let watch = async {
            loop {
                let store = self.store.with_timeout(self.check_interval());
                let change =
                    async { store.watch_since(&predecessor.key, since).await?.next().await.transpose() };
                let Err(failure) = change.await else { return };
                sleep(RETRY_DELAY).await;
                if !self.may_retry(&failure) {
                    return;
                }
            }
        };
        // The watched node may hang, or the contender's own key may be deleted. Reading the whole queue
        // instead would cost the square of its length.
        let check = async {
            sleep(self.check_interval()).await;
            // A key that was overwritten may leave the queue without a change, when its former lease ends.
            while predecessor.version == 1 && self.are_unchanged([predecessor, own]).await {
                sleep(self.check_interval()).await;
            }
        };
        let _ = timeout(self.remaining(), select(pin!(watch), pin!(check))).await;
    }

    /// Returns false if a key cannot be read. Reading the queue then reports why.
    async fn are_unchanged(&self, rows: [&KeyValue; 2]) -> bool {
        let _permit = self.read_permit().await;
        let store =
            self.store.with_timeout(self.request_timeout()).with_consistency(Consistency::Linearizable);
        for row in rows {
            if !matches!(store.get(&row.key_str()).await, Ok(Some(item)) if item.revision == row.revision) {
                return false;
            }
        }
        true
    }

    /// Waits until few other contenders read. Returns `None` once the caller's timeout is over.
    async fn read_permit(&self) -> Option<SemaphorePermit<'_>> {
        let reads = &self.store.backend.lease_registry().waiter_reads;
        timeout(self.remaining(), reads.acquire()).await.ok()?.ok()
    }

    fn check_interval(&self) -> Duration {
        self.options.ttl / 3
    }

    fn may_retry(&self, failure: &Failure) -> bool {
        self.store.is_retryable(failure) && !self.remaining().is_zero()
    }

    fn remaining(&self) -> Duration {
        self.options.timeout.saturating_sub(self.began.elapsed())
    }

    fn request_timeout(&self) -> Duration {
        self.remaining().max(MIN_REQUEST_TIMEOUT).min(self.store.timeout())
    }

    fn expired(&self) -> Failure {
        let message = format!(
            "the lease of {:?} ended before the lock {} was acquired: retry, or use a longer TTL",
            self.options.ttl, self.name
        );
        Failure::new(FailureCode::LeaseNotFound, message)
    }
}

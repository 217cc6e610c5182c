//! Waits for jobs, without claiming any. `raft_common::job_waits` has the line of callers.

use std::time::Duration;

use raft_common::call::Options;
use raft_common::failure::{Failure, FailureCode};
use raft_common::job_waits::{Consumer, Step};
use raft_common::leases::keep_alive::CallOnDrop;
use serde::Deserialize;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Queue, QueueWarning, RETRY_DELAY, version_9};
use crate::client::backend::responses;
use crate::client::encoded;
use crate::store::{Store, is_unsupported};

/// The longest wait at a node. A hung or partitioned node is noticed after it.
const MAX_WAIT: Duration = Duration::from_secs(3);
/// A wait with less time left still makes one request of this length, enough to find a new leader.
pub(super) const MIN_REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// For how long a node that cannot wait is polled, until it is asked to wait again.
const POLLING_PERIOD: Duration = Duration::from_secs(10);
/// Stands for no timeout.
const FOREVER: Duration = Duration::from_hours(24 * 365 * 30);

/// What a read of a queue has found.
#[derive(Deserialize)]
pub(super) struct Found {
    pub(super) waiting: u64,
    /// The key of an item that is no job.
    pub(super) ignored_key: Option<String>,
}

/// How a queue is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Read {
    /// At once.
    Count,
    /// At once, with a search for items that are no jobs.
    Check,
    /// Once there is a job for this consumer, or after a few seconds.
    Wait(Consumer),
}

pub(super) fn deadline_after(timeout: Duration) -> Instant {
    Instant::now() + timeout.min(FOREVER)
}

pub(super) fn time_until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

impl Queue {
    /// Waits until [`Queue::try_claim`] is likely to get a job, and returns the number of waiting jobs. That
    /// is 0 at the timeout. `Duration::MAX` waits for ever. Waiting writes nothing, and each job ends the
    /// wait of about one consumer.
    ///
    /// # Errors
    /// It continues through an outage, and fails only if the cluster is unavailable at the timeout.
    pub async fn wait(&self, timeout: Duration) -> Result<u64, Failure> {
        self.wait_as(timeout, false).await
    }

    /// As [`Queue::wait`]. A busy consumer gets only the jobs that idle ones leave.
    #[doc(hidden)]
    pub async fn wait_as(&self, timeout: Duration, is_busy: bool) -> Result<u64, Failure> {
        self.check()?;
        let consumer = if is_busy { Consumer::Busy } else { Consumer::Idle };
        let deadline = deadline_after(timeout);
        let first = self.check_keys_once(deadline).await;
        match first {
            Some(counted) if timeout.is_zero() => return counted,
            Some(Err(failure)) if !failure.is_retryable() || Instant::now() >= deadline => {
                return Err(failure);
            }
            _ => {}
        }
        if let Some(waiting) = self.waits().take_turn(consumer) {
            return Ok(waiting);
        }
        if !timeout.is_zero() {
            match timeout_at(deadline, self.await_turn(consumer)).await {
                Ok(turn) => return turn,
                Err(_) if is_busy => return Ok(0),
                Err(_) => {}
            }
        }
        // The cluster may be unavailable, or a job may have been left to a consumer that does not claim it.
        self.count(Read::Count, deadline).await
    }

    /// Returns the result of [`Queue::wait_as`], if that needs no request. It needs no runtime either.
    #[doc(hidden)]
    #[must_use]
    pub fn take_turn(&self, is_busy: bool) -> Option<u64> {
        self.waits().take_turn(if is_busy { Consumer::Busy } else { Consumer::Idle })
    }

    /// Returns the number of waiting jobs in the last response to this client or node.
    #[doc(hidden)]
    #[must_use]
    pub fn last_waiting(&self) -> u64 {
        self.waits().last_count()
    }

    /// Counts the waiting jobs, and warns about items that are none. Returns `None` after the first time.
    async fn check_keys_once(&self, deadline: Instant) -> Option<Result<u64, Failure>> {
        let had_checked = self.waits().replace_has_checked_keys(true);
        if had_checked {
            return None;
        }
        let mut repeat = CallOnDrop(Some(|| _ = self.waits().replace_has_checked_keys(false)));
        let counted = Box::pin(self.count(Read::Check, deadline)).await;
        if counted.is_ok() {
            repeat.0 = None;
        }
        Some(counted)
    }

    async fn count(&self, read: Read, deadline: Instant) -> Result<u64, Failure> {
        let timeout = time_until(deadline).max(MIN_REQUEST_TIMEOUT).min(self.store.timeout());
        let found = self.with_timeout(timeout).read(read).await?;
        if let Some(key) = found.ignored_key.filter(|_| read == Read::Check) {
            self.warn(QueueWarning::IgnoredKey(key));
        }
        self.waits().record(found.waiting);
        Ok(found.waiting)
    }

    async fn await_turn(&self, consumer: Consumer) -> Result<u64, Failure> {
        let runtime = self.store.background()?;
        let (place, starts_task) = self.waits().join(consumer);
        if starts_task {
            // The task serves other callers too, so it does not use this one's timeout.
            let options = Options { timeout: None, ..self.store.options };
            let queue = Queue { store: Store { options, ..self.store.clone() }, ..self.clone() };
            runtime.spawn(async move { queue.serve_line(consumer).await });
        }
        place.turn().await
    }

    /// Waits at a node while the line has callers.
    async fn serve_line(&self, consumer: Consumer) {
        let waits = self.waits();
        loop {
            let changed = waits.changed();
            match waits.next_step(consumer) {
                Step::End => return,
                Step::PauseUntil(end) => _ = timeout_at(end, changed).await,
                // Cancelling the request makes the node wake another consumer.
                Step::Wait => tokio::select! {
                    () = self.wait_at_node(consumer) => {}
                    () = waits.emptied(consumer) => {}
                },
            }
        }
    }

    async fn wait_at_node(&self, consumer: Consumer) {
        let mut found = self.read(Read::Wait(consumer)).await;
        if found.as_ref().is_err_and(|failure| failure.code == FailureCode::Overloaded) {
            // A node that has reached its limit of watches still counts.
            sleep(RETRY_DELAY).await;
            found = self.read(Read::Count).await;
        }
        match found {
            Ok(found) => self.waits().record_wait(consumer, found.waiting),
            Err(failure) if failure.is_retryable() => sleep(RETRY_DELAY).await,
            Err(failure) => self.waits().fail(consumer, &failure),
        }
    }

    async fn read(&self, read: Read) -> Result<Found, Failure> {
        if !self.waits().must_poll() {
            let (hold, option) = match read {
                Read::Count => (Duration::ZERO, ""),
                Read::Check => (Duration::ZERO, "&check=true"),
                Read::Wait(Consumer::Idle) => (MAX_WAIT, ""),
                Read::Wait(Consumer::Busy) => (MAX_WAIT, "&busy=true"),
            };
            let name = encoded(self.name());
            let path = format!("/api/queues/wait?queue={name}{option}");
            match self.store.backend.read_json(&path, hold, self.store.options).await {
                Err(failure) if is_unsupported(&failure) => self.waits().poll_for(POLLING_PERIOD),
                response => return responses::parse(&response?),
            }
        }
        Box::pin(version_9::poll(self, read)).await
    }
}

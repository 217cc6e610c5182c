//! A consumer's stream of jobs, in which each acknowledgement also claims the next ones.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use raft_common::failure::Failure;
use raft_fork::sync::Mutex;
use tokio::sync::Notify;

use super::{Job, Queue};

/// The jobs of a queue, from [`Queue::jobs`]. Dropping it returns those that it has claimed and not yet
/// delivered, and they have used no attempt.
#[derive(Debug)]
#[must_use = "it claims nothing until `next` is called"]
pub struct Jobs {
    queue: Queue,
    prefetched: Arc<Prefetched>,
}

/// The jobs that are claimed, and not yet delivered.
#[derive(Debug)]
pub(super) struct Prefetched {
    batch: u32,
    jobs: Mutex<VecDeque<Job>>,
    added: Notify,
}

impl Prefetched {
    /// Returns how many jobs an acknowledgement should claim.
    pub(super) fn wanted(&self) -> u32 {
        if self.jobs.lock().is_empty() { self.batch } else { 0 }
    }

    pub(super) fn add(&self, jobs: Vec<Job>) {
        if jobs.is_empty() {
            return;
        }
        jobs.iter().for_each(|job| job.set_delivered(false));
        self.jobs.lock().extend(jobs);
        self.added.notify_waiters();
    }

    fn pop(&self) -> Option<Job> {
        self.jobs.lock().pop_front()
    }
}

impl Queue {
    /// Returns the jobs for a consumer's loop. It claims up to `batch` jobs at once, with the acknowledgement
    /// of the previous one. That saves a write, but other consumers cannot start these jobs meanwhile.
    pub fn jobs(&self, batch: u32) -> Jobs {
        let prefetched = Prefetched { batch, jobs: Mutex::default(), added: Notify::new() };
        Jobs { queue: self.clone(), prefetched: Arc::new(prefetched) }
    }
}

impl Jobs {
    /// Waits for the next job, through any outage. Cancel safe.
    pub async fn next(&self) -> Result<Job, Failure> {
        let Jobs { queue, prefetched } = self;
        queue.claim_request(prefetched.batch)?;
        let claim = || async {
            let jobs = queue.try_claim(prefetched.batch).await?;
            Ok(Some(jobs).filter(|jobs| !jobs.is_empty()))
        };
        loop {
            // Another task may acknowledge a job meanwhile.
            let added = prefetched.added.notified();
            match prefetched.pop() {
                Some(mut job) if job.is_held() => {
                    job.source = Arc::downgrade(prefetched);
                    job.set_delivered(true);
                    return Ok(job);
                }
                Some(lost) => drop(lost),
                None => tokio::select! {
                    biased;
                    () = added => {}
                    jobs = queue.take_within(Duration::MAX, claim) => {
                        prefetched.add(jobs?.unwrap_or_default());
                    }
                },
            }
        }
    }

    /// Returns the jobs that are not yet delivered.
    pub(crate) async fn close(&self) -> Result<(), Failure> {
        let jobs = std::mem::take(&mut *self.prefetched.jobs.lock());
        try_join_all(jobs.iter().map(|job| job.postpone(Duration::ZERO))).await.map(drop)
    }
}

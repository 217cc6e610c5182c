//! The claims of the HTTP API's consumers, of which a node knows only the job's ID and the token.

use std::time::Duration;

use bytes::Bytes;
use raft_common::failure::Failure;
use raft_core::kv::Transaction;

use super::access::QueueAccess;
use super::info::read_job;
use super::settle::{Delivery, Release};
use super::transactions::delay_of;
use super::write::TakenJob;
use super::{QueueOptions, parse_id};
use crate::store::Value;

/// A claim that another process renews. Its calls are those of [`Job`](super::Job), and return false if the
/// claim was lost.
#[derive(Debug)]
pub struct RemoteClaim<Q> {
    queue: Q,
    id: String,
    token: u64,
}

impl<Q: QueueAccess> RemoteClaim<Q> {
    /// Validates the arguments, without contacting the cluster.
    pub fn new(queue: Q, id: &str, token: u64) -> Result<RemoteClaim<Q>, Failure> {
        // A missing key has the revision 0, so the guard would hold for a job that nobody has claimed.
        if token == 0 {
            return Err(Failure::bad_request("the token is 0: pass the one that the claim has returned"));
        }
        Ok(RemoteClaim { queue, id: parse_id(id)?, token })
    }

    /// Returns the transaction of [`Job::ack_and_claim`](super::Job::ack_and_claim).
    pub fn acknowledgement(
        &self,
        then: Transaction,
        result: Option<(Value, Duration)>,
    ) -> Result<Transaction, Failure> {
        // It depends only on the ID and the token.
        let value = Value::Bytes(Bytes::new());
        let job =
            TakenJob { id: self.id.clone(), value, attempt: 0, token: self.token, created: 0, lease: None };
        Delivery::remote(&self.queue, job).acknowledgement(then, result)
    }

    /// As [`Job::report`](super::Job::report).
    pub async fn report(&self, progress: Value) -> Result<bool, Failure> {
        let Some(delivery) = self.read().await? else { return Ok(false) };
        delivery.report(progress).await
    }

    /// As [`Job::release`](super::Job::release).
    pub async fn release(&self, error: Option<String>, options: &QueueOptions) -> Result<bool, Failure> {
        options.check()?;
        self.end(Release::Counted { error, delay: delay_of(options.retry_delay)? }, options.max_attempts)
            .await
    }

    /// As [`Job::postpone`](super::Job::postpone).
    pub async fn postpone(&self, delay: Duration) -> Result<bool, Failure> {
        self.end(Release::Uncounted { delay: delay_of(delay)? }, None).await
    }

    async fn end(&self, release: Release, max_attempts: Option<u32>) -> Result<bool, Failure> {
        let Some(delivery) = self.read().await? else { return Ok(false) };
        delivery.end(&release, max_attempts).await
    }

    /// Returns `None` if the claim was lost.
    async fn read(&self) -> Result<Option<Delivery<Q>>, Failure> {
        let stored = read_job(&self.queue, &self.id).await?;
        let attempt = stored.attempt().max(1);
        let claim = stored.claim.filter(|claim| claim.revision.0 == self.token);
        Ok(claim.zip(stored.item).and_then(|(claim, item)| {
            let id = self.id.clone();
            let created = item.created.0;
            let job =
                TakenJob { id, value: item.value?, attempt, token: self.token, created, lease: claim.lease };
            Some(Delivery::remote(&self.queue, job))
        }))
    }
}

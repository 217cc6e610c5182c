//! What the steps of a job need from a cluster. A [`Queue`] and a node's HTTP endpoints both provide it.

use std::time::Duration;

use bytes::Bytes;
use raft_common::failure::{Failure, FailureCode};
use raft_core::kv::job_keys::MAX_NAME_LEN;
use raft_core::kv::{Keys, Transaction, TransactionResult};

use super::Queue;
use crate::store::{Revision, WatchRequest};

/// Validates the name of a queue.
///
/// # Errors
/// If it is empty, or leaves no space for the rest of a job's keys.
pub fn check_name(name: &str) -> Result<(), Failure> {
    let length = name.len();
    if length == 0 {
        return Err(Failure::bad_request("the queue's name is empty: pass one such as \"mail\""));
    }
    if length > MAX_NAME_LEN {
        let message = format!("the queue's name has {length} bytes: at most {MAX_NAME_LEN} are accepted");
        return Err(Failure::new(FailureCode::TooLarge, message));
    }
    Ok(())
}

/// One queue, with the rights and the timeout of a caller.
pub trait QueueAccess: Clone + Send + Sync {
    /// Returns the queue's name.
    fn queue_name(&self) -> &str;

    /// Returns a clone whose requests take this long at most.
    #[must_use]
    fn limited(&self, timeout: Duration) -> Self;

    /// Runs a transaction. One that only reads takes no log entry.
    fn run(
        &self,
        txn: &Transaction,
    ) -> impl Future<Output = Result<(TransactionResult, Revision), Failure>> + Send;

    /// Returns an ID that no job has.
    fn new_id(&self, priority: u8) -> impl Future<Output = Result<String, Failure>> + Send;

    /// Waits until a key has changed after a revision.
    fn changed(&self, key: Bytes, since: Revision) -> impl Future<Output = Result<(), Failure>> + Send;
}

impl QueueAccess for Queue {
    fn queue_name(&self) -> &str {
        self.name()
    }

    fn limited(&self, timeout: Duration) -> Queue {
        self.with_timeout(timeout.min(self.store.timeout()))
    }

    fn run(
        &self,
        txn: &Transaction,
    ) -> impl Future<Output = Result<(TransactionResult, Revision), Failure>> + Send {
        self.store.backend.transact(txn.clone(), self.store.options)
    }

    async fn new_id(&self, priority: u8) -> Result<String, Failure> {
        self.reserve_id(priority).await
    }

    async fn changed(&self, key: Bytes, since: Revision) -> Result<(), Failure> {
        let request = WatchRequest { keys: Keys::One(key), since: Some(since), previous: false };
        self.store.watch_with(request).await?.next().await.transpose().map(drop)
    }
}

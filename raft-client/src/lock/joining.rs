//! How a contender gets its lease and its key: with one write, or with two below cluster version 10.

use std::sync::Arc;
use std::time::Duration;

use raft_common::failure::{Failure, FailureCode};
use raft_core::kv::{Transaction, TransactionResult};
use tokio::sync::SetOnce;

use super::Lease;
use crate::store::{Op, OperationResult, Range, Revision, Store, Txn, Value, millis, prefix};

/// The key with which a contender has joined a queue.
#[derive(Debug)]
pub struct Joined {
    pub(super) key: String,
    /// The revision that created it.
    pub created: Revision,
    /// Whether it was then the only key below the lock's name.
    pub is_alone: bool,
}

impl Lease {
    /// Grants the lease, and joins the queue of a lock with it. After an error or a cancellation, the key may
    /// exist until the lease is revoked or dropped. A further attempt needs a new lease.
    #[doc(hidden)]
    pub async fn join_queue(&self, name: &str, value: Value, timeout: Duration) -> Result<Joined, Failure> {
        let key = format!("{name}/{}", self.id().0);
        // Two keys show whether there is another one. More would make the write grow with the queue.
        let first_keys = Range::new(prefix(format!("{name}/"))).keys_only().limit(2);
        let txn = Txn::new().then(Op::set_with_lease(&key, value, self.id())).then(Op::get(first_keys));
        let transaction = Transaction { blocks: vec![txn.build()?] };
        let store = self.store().with_timeout(timeout);
        let result = self.unless_closed(self.grant_and_transact(&store, transaction)).await?;
        let [OperationResult::Set { written, .. }, OperationResult::Got(page)] = &result.results[..] else {
            let message = format!("the response lacks the result of joining the queue of the lock {name}");
            return Err(Failure::new(FailureCode::OutcomeUnknown, message));
        };
        self.registration().set_lock_key(&key, written.created);
        Ok(Joined { key, created: written.created, is_alone: page.items.len() == 1 && !page.more })
    }

    async fn grant_and_transact(
        &self,
        store: &Store,
        transaction: Transaction,
    ) -> Result<TransactionResult, Failure> {
        if let Some(result) = self.grant_with(store, transaction.clone()).await? {
            return Ok(result);
        }
        // If a revocation overtakes this write, the cluster refuses it, because its lease is gone.
        let sender = store.clone();
        let write = async move { sender.backend.transact(transaction, sender.options).await };
        Ok(store.spawn(write).await?.0)
    }

    /// Grants the lease. Runs the transaction in the same write, or returns `None` if the cluster cannot.
    ///
    /// After a timeout, the write continues until its outcome is known, so that a revocation can follow it.
    async fn grant_with(
        &self,
        store: &Store,
        transaction: Transaction,
    ) -> Result<Option<TransactionResult>, Failure> {
        let id = self.id();
        let ttl = self.state().ttl();
        let store = store.clone();
        let timed_out = Arc::new(SetOnce::new());
        let report = Arc::clone(&timed_out);
        let write = async move {
            let on_timeout = move |failure: Failure| drop(report.set(failure));
            match store.transact_with_grant(id, millis(ttl)?, transaction, Some(&on_timeout)).await? {
                Some((result, _)) => Ok(Some(result)),
                None => store.grant_lease_with_id(id, ttl).await.map(|_| None),
            }
        };
        tokio::select! {
            biased;
            granted = self.grant_by(write) => granted,
            failure = timed_out.wait() => Err(failure.clone()),
        }
    }
}

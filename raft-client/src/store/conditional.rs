//! Transactions of one write: conditional sets, increments and deletions of ranges.

use std::time::Duration;

use bytes::Bytes;
use raft_common::api::rows::row_or_null;
use raft_common::backend::RawWrite;
use raft_common::failure::{Failure, FailureCode};
use raft_core::kv::{Attach, Operand};
use tokio::time::Instant;

use super::lease::millis;
use super::txn::lock_lost_failure;
use super::{
    Compare, Comparison, IntoKeys, IntoValue, LeaseId, Op, OperationResult, Range, Revision, Store, Txn,
    Value, Written,
};

/// The conditions and the lease of [`Store::set_with`]. All conditions must hold.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct SetOptions {
    lease: Option<LeaseId>,
    ttl: Option<Duration>,
    /// The properties that the written key must have.
    expected: Vec<Result<Operand, Failure>>,
    conditions: Vec<Compare>,
}

impl SetOptions {
    /// Deletes the key when this lease ends. Excludes [`SetOptions::ttl`].
    pub fn lease(self, lease: LeaseId) -> SetOptions {
        SetOptions { lease: Some(lease), ..self }
    }

    /// Deletes the key after this time. Excludes [`SetOptions::lease`].
    pub fn ttl(self, ttl: Duration) -> SetOptions {
        SetOptions { ttl: Some(ttl), ..self }
    }

    /// Requires that the key does not exist.
    pub fn if_absent(mut self) -> SetOptions {
        self.expected.push(Ok(Operand::Version(0)));
        self
    }

    /// Requires that the key last changed at this revision.
    pub fn if_revision(mut self, revision: Revision) -> SetOptions {
        self.expected.push(Ok(Operand::Revision(revision.0)));
        self
    }

    /// Requires that the key has this value.
    pub fn if_value(mut self, value: impl IntoValue) -> SetOptions {
        self.expected.push(value.into_value().map(Operand::Value));
        self
    }

    /// Adds a condition on any key, such as the fence of a lock.
    pub fn when(mut self, condition: Compare) -> SetOptions {
        self.conditions.push(condition);
        self
    }
}

impl Store {
    /// Sets a key conditionally (compare-and-swap), or with a lease.
    ///
    /// # Errors
    /// `ConditionFailed`, or `LeaseNotFound` if the lease has ended or a lock that fences the write is lost.
    pub async fn set_with(
        &self,
        key: &str,
        value: impl IntoValue,
        options: SetOptions,
    ) -> Result<Written, Failure> {
        let SetOptions { lease, ttl, expected, mut conditions } = options;
        let lease = match (lease, ttl) {
            (Some(_), Some(_)) => return Err(Failure::bad_request("both ttl and lease: give one of them")),
            (Some(lease), None) => Attach::Lease(lease),
            (None, Some(ttl)) => Attach::New { ttl_ms: millis(ttl)? },
            (None, None) => Attach::default(),
        };
        conditions.extend(expected.into_iter().map(|operand| Compare::new(key, Comparison::Equal, operand)));
        match self.write_if(conditions, Op::put(key, value, lease)).await? {
            (OperationResult::Set { written, .. }, revision) => {
                Ok(Written { revision, properties: Some(written) })
            }
            _ => Err(unexpected_result()),
        }
    }

    /// For the bindings: as [`Store::set_with`], but faster for a large value. A client's first call also
    /// asks for the cluster version, within its timeout.
    #[doc(hidden)]
    pub async fn set_large(
        &self,
        key: &str,
        data: Bytes,
        ttl: Option<Duration>,
        if_revision: Option<Revision>,
    ) -> Result<Written, Failure> {
        let write = RawWrite { key, data: data.clone(), ttl_ms: ttl.map(millis).transpose()?, if_revision };
        let deadline = Instant::now() + self.options.time(self.backend.default_timeout())?;
        let is_supported = self.supports_extended().await?;
        let left = deadline.saturating_duration_since(Instant::now());
        let store = self.with_timeout(left.max(Duration::from_millis(1)));
        if is_supported && let Some(request) = store.backend.set_raw(write, store.options) {
            match request.await {
                // The client's addresses may now lead to an older cluster.
                Err(failure) if failure.code == FailureCode::BadRequest && !failure.maybe_happened() => {}
                outcome => return outcome,
            }
        }
        let expected = if_revision.into_iter().map(|revision| Ok(Operand::Revision(revision.0))).collect();
        store.set_with(key, Value::Bytes(data), SetOptions { ttl, expected, ..SetOptions::default() }).await
    }

    /// Atomically adds to an integer, and returns the sum. A missing key counts as 0.
    pub async fn increment(&self, key: &str, by: i64) -> Result<i64, Failure> {
        match self.write_if(Vec::new(), Op::increment(key, by)).await? {
            (OperationResult::Incremented { value, .. }, _) => Ok(value),
            _ => Err(unexpected_result()),
        }
    }

    /// Atomically deletes up to 100,000 keys, and returns their number.
    pub async fn delete_range(&self, keys: impl IntoKeys) -> Result<u64, Failure> {
        match self.write_if(Vec::new(), Op::delete(keys)).await? {
            (OperationResult::Deleted { count, .. }, _) => Ok(count),
            _ => Err(unexpected_result()),
        }
    }

    /// Runs one operation if all conditions hold. Returns its result and its revision.
    ///
    /// # Errors
    /// `ConditionFailed`. [`Failure::current_entry`] then returns the operation's key. `LeaseNotFound` if a
    /// lock that fences the write is no longer held.
    pub async fn write_if(
        &self,
        conditions: Vec<Compare>,
        operation: Op,
    ) -> Result<(OperationResult, Revision), Failure> {
        let current = Op::get(Range::new(operation.keys()?).limit(1));
        let txn = conditions.into_iter().fold(Txn::new(), Txn::when).then(operation).otherwise(current);
        let mut response = self.txn(txn).await?;
        match response.results.pop() {
            Some(result) if response.succeeded => Ok((result, response.revision)),
            _ if response.lock_lost => Err(lock_lost_failure()),
            Some(OperationResult::Got(page)) => {
                let message = "the condition does not hold: see the current state of the key";
                let mut failure = Failure::new(FailureCode::ConditionFailed, message);
                failure.current = Some(row_or_null(page.items.first()));
                Err(failure)
            }
            _ => Err(unexpected_result()),
        }
    }
}

pub(super) fn unexpected_result() -> Failure {
    Failure::new(FailureCode::OutcomeUnknown, "the response lacks the result of the write")
}

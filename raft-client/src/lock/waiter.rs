//! Reads the queue of a lock. The waiters of one client share what they have read.

use std::time::Duration;

use bytes::Bytes;
use raft_common::failure::{Failure, FailureCode};
use raft_core::kv::{Contender, Contention, LockWaiters, QueueRead};

use crate::store::{Consistency, KeyValue, LeaseId, Range, Revision, Store, prefix};

/// A part of a queue that shows whether a waiter is gone, is the oldest, or has a contender before it.
pub(super) struct QueueView {
    /// From the oldest on.
    pub(super) contenders: Vec<KeyValue>,
    /// Whether the first of them holds the lock.
    pub(super) has_holder: bool,
    pub(super) revision: Revision,
}

/// A contender that waits for a lock, until this is dropped.
pub(super) struct Waiter<'a> {
    store: &'a Store,
    name: &'a str,
    own: Contender,
}

impl<'a> Waiter<'a> {
    pub(super) fn enter(store: &'a Store, name: &'a str, key: &str, created: Revision) -> Waiter<'a> {
        let own = Contender { created, key: Bytes::copy_from_slice(key.as_bytes()) };
        let waiter = Waiter { store, name, own };
        waiter.shared(|waiters| waiters.enter(name.as_bytes(), &waiter.own));
        waiter
    }

    fn shared<T>(&self, access: impl FnOnce(&mut LockWaiters) -> T) -> T {
        access(&mut self.store.backend.lease_registry().lock_waiters.lock())
    }

    /// Reads as little of the queue as possible. Each request has this timeout.
    pub(super) async fn read(&self, timeout: Duration, needs_holder: bool) -> Result<QueueView, Failure> {
        let store = self.store.with_timeout(timeout).with_consistency(Consistency::Linearizable);
        let name = self.name.as_bytes();
        let next_read = if needs_holder { LockWaiters::next_read_of_holder } else { LockWaiters::next_read };
        loop {
            let read = self.shared(|waiters| next_read(waiters, name, &self.own));
            let (contenders, revision) = match &read {
                QueueRead::All => contenders(&store, self.name, false).await?,
                QueueRead::Keys { earlier, .. } => {
                    let gets = self.own.read_with(earlier);
                    let (result, revision) = store.backend.transact(gets, store.options).await?;
                    (queue_of(&store, self.name, Contender::rows_of(result)).await?, revision)
                }
            };
            let found = contenders.iter().map(Contender::of).collect();
            if self.shared(|waiters| waiters.learn(name, &self.own, &read, found)) {
                return Ok(QueueView {
                    contenders,
                    has_holder: needs_holder || read.finds_holder(),
                    revision,
                });
            }
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.shared(|waiters| waiters.leave(self.name.as_bytes(), &self.own));
    }
}

/// Returns the contenders from the oldest on, and the revision of that list.
pub(super) async fn contenders(
    store: &Store,
    name: &str,
    values: bool,
) -> Result<(Vec<KeyValue>, Revision), Failure> {
    let store = store.with_consistency(Consistency::Linearizable);
    let range = Range::new(prefix(format!("{name}/")));
    let found = store.range(if values { range } else { range.keys_only() }).await?;
    Ok((queue_of(&store, name, found.items).await?, found.revision))
}

/// Returns the contenders among some keys, from the oldest on.
async fn queue_of(store: &Store, name: &str, rows: Vec<KeyValue>) -> Result<Vec<KeyValue>, Failure> {
    let start = format!("{name}/");
    let mut queue = Vec::new();
    for row in rows {
        if is_contender(store, &start, &row).await? {
            queue.push(row);
        }
    }
    queue.sort_by_key(|row| row.created);
    Ok(queue)
}

/// Whether a key is in the queue.
async fn is_contender(store: &Store, prefix: &str, row: &KeyValue) -> Result<bool, Failure> {
    let Contention::IfLeaseExists(leases) = Contention::of(row, prefix) else { return Ok(true) };
    for lease in leases {
        if has_lease(store, lease).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a lease exists. That includes the leases that the caller's token may not read.
async fn has_lease(store: &Store, lease: LeaseId) -> Result<bool, Failure> {
    match store.lease_info(lease).await {
        Err(failure) if failure.code == FailureCode::Forbidden => Ok(true),
        info => Ok(info?.is_some()),
    }
}

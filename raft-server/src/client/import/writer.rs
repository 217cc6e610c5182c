//! Writes the records that differ from the store, and keeps the leases that they name.

use raft_node::lock::queue::lock_name;
use raft_node::store::{Compare, Comparison, LeaseId, Op, Store, Txn};
use raft_node::{Failure, FailureCode};

use super::current::{self, CurrentKey};
use super::records::Record;
use super::summary::{Effect, Summary};
use crate::client::value_type::ValueType;

/// How often a batch is tried while other clients change its keys, or their leases end.
const MAX_ATTEMPTS: usize = 8;
/// Later attempts also write the unchanged records, so that they need no conditions.
const CONDITIONAL_ATTEMPTS: usize = 4;

/// Writes a batch atomically.
pub(super) async fn write<'a>(store: &Store, batch: &'a [Record]) -> Result<Summary<'a>, Failure> {
    let mut attempt = 0;
    loop {
        attempt += 1;
        let (txn, summary) = plan(store, batch, attempt <= CONDITIONAL_ATTEMPTS).await?;
        match store.txn(txn).await {
            Ok(response) if response.succeeded => return Ok(summary),
            Ok(_) => {}
            Err(failure) if failure.code == FailureCode::LeaseNotFound && attempt < MAX_ATTEMPTS => {}
            Err(failure) => return Err(failure),
        }
    }
}

/// Compares a batch with the store. With `may_skip`, an unchanged record becomes a condition.
async fn plan<'a>(store: &Store, batch: &'a [Record], may_skip: bool) -> Result<(Txn, Summary<'a>), Failure> {
    let mut txn = Txn::new();
    let mut summary = Summary::default();
    for (record, current) in batch.iter().zip(current::read(store, batch).await?) {
        let lease = current.and_then(|current| current.lease);
        // Such a key would look like a holder, although nobody renews it.
        if record.lease != lease && record.lease.is_some_and(|exported| is_lock(record, exported)) {
            summary.released_locks += 1;
            continue;
        }
        let kept = lease.filter(|lease| names_lease(record, *lease));
        summary.kept_leases += usize::from(kept.is_some());
        let has_same_expiry = kept.is_some() || (lease.is_none() && record.ttl.is_none());
        let is_unchanged = has_same_expiry && current.is_some_and(|current| current.has_same_value);
        match current {
            None => summary.created += 1,
            Some(_) if is_unchanged => summary.unchanged += 1,
            Some(current) => {
                summary.changed += 1;
                summary.effects.extend(effects(record, current, kept).map(|effect| (effect, record)));
            }
        }
        let Record { key, value, .. } = record;
        txn = if may_skip && is_unchanged {
            txn.when(Compare::value(&key[..], Comparison::Equal, value.clone()))
        } else if let Some(lease) = kept {
            txn.then(Op::set_with_lease(key, value.clone(), lease))
        } else {
            txn.then(record.operation())
        };
    }
    Ok((txn, summary))
}

/// Whether the record stands for this lease, and so does not ask for a new TTL.
fn names_lease(record: &Record, lease: LeaseId) -> bool {
    // Exports of releases up to 0.6.0 have no `lease`, but the key of a lock names it.
    (record.ttl.is_some() && record.lease == Some(lease)) || is_lock(record, lease)
}

fn is_lock(record: &Record, lease: LeaseId) -> bool {
    lock_name(&record.key, lease).is_some()
}

/// The effects of writing a record to an existing key, which keeps the lease `kept`.
fn effects(record: &Record, current: CurrentKey, kept: Option<LeaseId>) -> impl Iterator<Item = Effect> {
    let on_lease = match (current.lease, kept, record.ttl) {
        (None, ..) => None,
        (_, Some(_), _) => Some(Effect::ChangedLeasedValue),
        (_, None, Some(_)) => Some(Effect::ReplacedLease),
        (_, None, None) => Some(Effect::RemovedLease),
    };
    let has_other_type = current.value_type != Some(ValueType::of(&record.value));
    on_lease.into_iter().chain(has_other_type.then_some(Effect::ChangedType))
}

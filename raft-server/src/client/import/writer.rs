//! Writes the records that differ from the store, and keeps the leases that they name.

use raft_common::export_format::Record;
use raft_node::kv::lock_name;
use raft_node::store::{Compare, Comparison, LeaseId, Op, Store, Txn};
use raft_node::{Failure, FailureCode};

use super::current::{self, CurrentKey};
use super::summary::{Effect, Summary};
use crate::client::value_type::ValueType;

/// Later attempts also write the unchanged records, so that they need no conditions.
const CONDITIONAL_ATTEMPTS: usize = 4;

/// What becomes of a record whose key exists.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Existing {
    /// It is skipped. The transaction fails if a key that it sets exists.
    Skip,
    /// It is written if it differs. The transaction fails if the value of an unchanged key has changed.
    WriteIfDifferent,
    /// It is written, so the transaction has no conditions.
    Write,
}

/// Writes a batch atomically. It retries as long as the leases that it keeps end, because fewer remain each
/// time.
pub(super) async fn write<'a>(store: &Store, batch: &'a [Record]) -> Result<Summary<'a>, Failure> {
    let mut attempt = 0;
    let mut kept_before = usize::MAX;
    loop {
        attempt += 1;
        let existing =
            if attempt <= CONDITIONAL_ATTEMPTS { Existing::WriteIfDifferent } else { Existing::Write };
        let (txn, summary) = plan(store, batch, existing).await?;
        match store.txn(txn).await {
            Ok(response) if response.succeeded => return Ok(summary),
            Ok(_) => {}
            Err(failure)
                if failure.code == FailureCode::LeaseNotFound && summary.kept_leases < kept_before =>
            {
                kept_before = summary.kept_leases;
            }
            Err(failure) => return Err(failure),
        }
    }
}

/// Atomically sets the keys of a batch that do not exist.
///
/// Returns `None` if the batch must be split: another client has created one of its keys meanwhile, or the
/// conditions make it too large. Smaller batches finish however often others write.
pub(super) async fn write_absent<'a>(
    store: &Store,
    batch: &'a [Record],
) -> Result<Option<Summary<'a>>, Failure> {
    let (txn, summary) = plan(store, batch, Existing::Skip).await?;
    if summary.created == 0 {
        return Ok(Some(summary));
    }
    match store.txn(txn).await {
        Ok(response) if response.succeeded => Ok(Some(summary)),
        Ok(_) if batch.len() == 1 => Ok(Some(Summary { skipped: 1, ..Summary::default() })),
        Ok(_) => Ok(None),
        Err(failure) if failure.code == FailureCode::TooLarge && batch.len() > 1 => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Returns what writing a batch would do now.
pub(super) async fn preview<'a>(
    store: &Store,
    batch: &'a [Record],
    if_absent: bool,
) -> Result<Summary<'a>, Failure> {
    let existing = if if_absent { Existing::Skip } else { Existing::WriteIfDifferent };
    Ok(plan(store, batch, existing).await?.1)
}

/// Compares a batch with the store.
async fn plan<'a>(
    store: &Store,
    batch: &'a [Record],
    existing: Existing,
) -> Result<(Txn, Summary<'a>), Failure> {
    let mut txn = Txn::new();
    let mut summary = Summary::default();
    let current_keys = current::read(store, batch, existing != Existing::Skip).await?;
    for (record, current) in batch.iter().zip(current_keys) {
        if existing == Existing::Skip && current.is_some() {
            summary.skipped += 1;
            continue;
        }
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
        if existing == Existing::Skip {
            txn = txn.when(Compare::absent(&key[..]));
        }
        txn = if existing == Existing::WriteIfDifferent && is_unchanged {
            txn.when(Compare::value(&key[..], Comparison::Equal, value.clone()))
        } else if let Some(lease) = kept {
            txn.then(Op::set_with_lease(key, value.clone(), lease))
        } else {
            txn.then(record.operation().into())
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

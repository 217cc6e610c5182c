//! Validates requests as etcd does before it reads any key.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use raft_core::kv::Key;

use crate::error::Error;
use crate::messages::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, SortOrder, SortTarget, TxnRequest,
};

/// The choice that a [`RequestOp`] holds.
#[derive(Clone, Copy)]
pub(super) enum RequestOpRef<'a> {
    Range(&'a RangeRequest),
    Put(&'a PutRequest),
    Delete(&'a DeleteRangeRequest),
    Txn(&'a TxnRequest),
}

pub(super) fn chosen(operation: &RequestOp) -> Result<RequestOpRef<'_>, Error> {
    match operation {
        RequestOp { request_txn: Some(request), .. } => Ok(RequestOpRef::Txn(request)),
        RequestOp { request_delete_range: Some(request), .. } => Ok(RequestOpRef::Delete(request)),
        RequestOp { request_put: Some(request), .. } => Ok(RequestOpRef::Put(request)),
        RequestOp { request_range: Some(request), .. } => Ok(RequestOpRef::Range(request)),
        _ => Err(Error::KEY_NOT_FOUND),
    }
}

pub(super) fn key(key: &[u8]) -> Result<(), Error> {
    if key.is_empty() { Err(Error::EMPTY_KEY) } else { Ok(()) }
}

pub(super) fn range(request: &RangeRequest) -> Result<(), Error> {
    key(&request.key)?;
    let is_known = (SortOrder::NONE..=SortOrder::DESCEND).contains(&request.sort_order)
        && (SortTarget::KEY..=SortTarget::VALUE).contains(&request.sort_target);
    if is_known { Ok(()) } else { Err(Error::INVALID_SORT) }
}

pub(super) fn put(request: &PutRequest) -> Result<(), Error> {
    key(&request.key)?;
    if request.ignore_value && !request.value.is_empty() {
        return Err(Error::VALUE_PROVIDED);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(Error::LEASE_PROVIDED);
    }
    let length = request.key.len();
    let max = Key::MAX_LEN;
    if length > max {
        return Err(Error::too_large(format_args!("the key has {length} bytes, and the limit is {max}")));
    }
    Ok(())
}

pub(super) fn txn(request: &TxnRequest, max_operations: usize) -> Result<(), Error> {
    operations(request, max_operations)?;
    writes(&request.success)?;
    writes(&request.failure).map(drop)
}

/// Checks the number of operations, and each by itself. The decoders bound the depth of the recursion.
fn operations(request: &TxnRequest, max: usize) -> Result<(), Error> {
    let used = request.compare.len().max(request.success.len()).max(request.failure.len());
    let left = max.checked_sub(used).ok_or(Error::TOO_MANY_OPERATIONS)?;
    request.compare.iter().try_for_each(|compare| key(&compare.key))?;
    request.success.iter().chain(&request.failure).try_for_each(|operation| match chosen(operation)? {
        RequestOpRef::Range(request) => range(request),
        RequestOpRef::Put(request) => put(request),
        RequestOpRef::Delete(request) => key(&request.key),
        RequestOpRef::Txn(request) => operations(request, left),
    })
}

/// The keys that a branch may put or delete.
#[derive(Default)]
struct WriteSet<'a> {
    puts: BTreeSet<&'a [u8]>,
    deleted_keys: BTreeSet<&'a [u8]>,
    /// The start and the end of each range. They do not overlap.
    deleted_ranges: BTreeMap<&'a [u8], &'a [u8]>,
}

/// Checks that a branch changes no key twice, whatever the conditions say.
///
/// Like etcd, this overlooks a delete without an end, and a nested delete after a nested put. The store
/// refuses these if they run.
fn writes(branch: &[RequestOp]) -> Result<WriteSet<'_>, Error> {
    let mut all = WriteSet::default();
    let operations = || branch.iter().filter_map(|operation| chosen(operation).ok());
    for operation in operations() {
        match operation {
            RequestOpRef::Delete(request) if request.range_end.is_empty() => {
                all.deleted_keys.insert(&request.key);
            }
            RequestOpRef::Delete(request) => all.delete(&request.key, &request.range_end),
            _ => {}
        }
    }
    for operation in operations() {
        let RequestOpRef::Txn(nested) = operation else { continue };
        let branches = [writes(&nested.success)?, writes(&nested.failure)?];
        // Only one of the two runs, so they may put the same key.
        branches[0].puts.union(&branches[1].puts).try_for_each(|key| all.put(key))?;
        for branch in branches {
            all.deleted_keys.extend(branch.deleted_keys);
            branch.deleted_ranges.into_iter().for_each(|(from, to)| all.delete(from, to));
        }
    }
    for operation in operations() {
        if let RequestOpRef::Put(request) = operation {
            all.put(&request.key)?;
        }
    }
    Ok(all)
}

impl<'a> WriteSet<'a> {
    fn put(&mut self, key: &'a [u8]) -> Result<(), Error> {
        let is_deleted =
            self.deleted_keys.contains(key) || self.last_range(key).is_some_and(|(_, to)| key < to);
        if is_deleted {
            return Err(Error::DUPLICATE_KEY);
        }
        let is_new = self.puts.insert(key);
        if is_new { Ok(()) } else { Err(Error::DUPLICATE_KEY) }
    }

    fn delete(&mut self, mut from: &'a [u8], mut to: &'a [u8]) {
        if from >= to {
            return;
        }
        while let Some((start, end)) = self.last_range(to).filter(|(_, end)| *end >= from) {
            self.deleted_ranges.remove(start);
            from = from.min(start);
            to = to.max(end);
        }
        self.deleted_ranges.insert(from, to);
    }

    /// Returns the last deleted range that does not start after a key.
    fn last_range(&self, key: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
        let mut earlier = self.deleted_ranges.range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
        earlier.next_back().map(|(from, to)| (*from, *to))
    }
}

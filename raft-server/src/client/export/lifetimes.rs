//! Finds the TTLs of exported keys. The history has no TTLs, so they come from the leases that exist now.
//!
//! A key whose lease has ended may still exist, because setting a key again ends the lease of its TTL.

use std::collections::HashMap;

use raft_node::machine::Bytes;
use raft_node::store::{KeyValue, LeaseId, Range, Revision, Store};

use crate::client::leases::entry_with_lease;
use crate::client::selection::Pages;
use crate::failure::Failure;

/// So many leases are read individually. Listing all of them is slow if the store has far more.
const MAX_SINGLE_READS: usize = 16;

/// How long an exported value should last.
pub(super) enum Lifetime {
    /// The key had no lease, or it has the same value and no lease now.
    Unlimited,
    /// The key's lease, or its current one if that has ended.
    Leased { lease: LeaseId, remaining_ms: u64 },
    /// The key has another value now, and no lease. An import would keep the old value for ever.
    Unknown,
    /// The key has expired, or was deleted.
    Ended,
}

/// The current lease of each key, by its name and the revision that created it.
type CurrentLeases = HashMap<(Bytes, Revision), Option<LeaseId>>;

/// Determines the lifetimes of the keys of a range, page by page.
pub(super) struct Lifetimes<'a> {
    store: &'a Store,
    /// The keys after the previous page, at the latest revision.
    rest: Range,
    leases: LeaseCache,
}

impl Lifetimes<'_> {
    pub(super) fn new(store: &Store, range: Range) -> Lifetimes<'_> {
        Lifetimes { store, rest: range.keys_only(), leases: LeaseCache::default() }
    }

    /// Returns a lifetime for each item.
    pub(super) async fn of_next_page(&mut self, items: &[KeyValue]) -> Result<Vec<Lifetime>, Failure> {
        let Some(last) = items.last() else { return Ok(Vec::new()) };
        let mut lifetimes = Vec::with_capacity(items.len());
        let mut current = None;
        for item in items {
            let lifetime = match (self.of_lease(item.lease).await?, &mut current) {
                (Some(lifetime), _) => lifetime,
                (None, Some(current)) => self.after_lease_ended(item, current).await?,
                (None, unread) => {
                    let current = unread.insert(self.current_leases(&last.key).await?);
                    self.after_lease_ended(item, current).await?
                }
            };
            lifetimes.push(lifetime);
        }
        self.rest = self.rest.clone().after(&last.key);
        Ok(lifetimes)
    }

    /// Returns `None` if the lease has ended, or is newer than the cache.
    async fn of_lease(&mut self, lease: Option<LeaseId>) -> Result<Option<Lifetime>, Failure> {
        let Some(lease) = lease else { return Ok(Some(Lifetime::Unlimited)) };
        let remaining_ms = self.leases.remaining_ms(self.store, lease).await?;
        Ok(remaining_ms.map(|remaining_ms| Lifetime::Leased { lease, remaining_ms }))
    }

    /// Lists the keys up to the last one of this page, so that deleted keys need no request each.
    async fn current_leases(&self, last: &Bytes) -> Result<CurrentLeases, Failure> {
        let mut current = CurrentLeases::new();
        let mut pages = Pages::latest(self.rest.clone());
        while let Some(page) = pages.next(self.store).await? {
            let has_reached_last = page.items.last().is_some_and(|item| item.key >= last);
            current.extend(page.items.into_iter().map(|item| ((item.key, item.created), item.lease)));
            if has_reached_last {
                break;
            }
        }
        Ok(current)
    }

    async fn after_lease_ended(
        &mut self,
        item: &KeyValue,
        current: &CurrentLeases,
    ) -> Result<Lifetime, Failure> {
        let Some(&lease) = current.get(&(item.key.clone(), item.created)) else { return Ok(Lifetime::Ended) };
        if let Some(leased @ Lifetime::Leased { .. }) = self.of_lease(lease).await? {
            return Ok(leased);
        }
        let now = entry_with_lease(self.store, Range::new(&item.key[..])).await?;
        Ok(match now.filter(|(entry, _)| entry.created == item.created) {
            None => Lifetime::Ended,
            Some((_, Some(info))) => Lifetime::Leased { lease: info.lease, remaining_ms: info.remaining_ms },
            Some((entry, None)) if entry.value == item.value => Lifetime::Unlimited,
            Some((_, None)) => Lifetime::Unknown,
        })
    }
}

/// Looks up the leases of many keys, without a request for each.
#[derive(Debug, Default)]
struct LeaseCache {
    remaining_ms: HashMap<u64, Option<u64>>,
    has_listed: bool,
}

impl LeaseCache {
    /// Returns `None` if the lease has ended.
    async fn remaining_ms(&mut self, store: &Store, lease: LeaseId) -> Result<Option<u64>, Failure> {
        let known = &mut self.remaining_ms;
        if !self.has_listed && !known.contains_key(&lease.0) {
            if known.len() < MAX_SINGLE_READS {
                known.insert(lease.0, store.lease_info(lease).await?.map(|info| info.remaining_ms));
            } else {
                let all = store.list_leases().await?;
                known.extend(all.iter().map(|info| (info.lease.0, Some(info.remaining_ms))));
                self.has_listed = true;
            }
        }
        Ok(known.get(&lease.0).copied().flatten())
    }
}

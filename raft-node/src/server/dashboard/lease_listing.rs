//! Lists a page of leases with their first keys, and the locks of all leases.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft_common::lock::holder::Holder;
use raft_core::kv::{Contention, KeyValue, Keys, LeaseId, Listing, ListingContent};
use serde::Serialize;
use utoipa::ToSchema;

use super::key_listing::{Item, read_lease};
use super::search::BATCH_KEYS;
use crate::api::error::RequestError;
use crate::node::{AuthorizedNode, Consistency, ReadOptions};
use crate::server::http::query::Query;

/// The maximum number of leases in a response.
const MAX_LEASES: u32 = 50;
/// How many keys of each lease a response has.
const MAX_KEYS_PER_LEASE: usize = 3;
/// The maximum number of locks in a response. One lease can hold many.
const MAX_LOCKS: usize = 100;
/// How many holders of each semaphore a response has.
const MAX_HOLDERS: usize = 20;

/// A page of leases, in the order of their ids. Ids are text, because JavaScript's numbers cannot hold them.
#[derive(Serialize, ToSchema)]
#[schema(as = DashboardLeases)]
pub(crate) struct LeaseListing {
    leases: Vec<Lease>,
    /// The first 100 locks whose names start with `prefix`, in name order. They are the same on every page.
    locks: Vec<Lock>,
    /// Whether locks were left out: ask again with a longer `prefix`.
    more_locks: bool,
    /// Whether more follows: ask again with `after`, the last lease of this page.
    more: bool,
}

/// A lease.
#[derive(Serialize, ToSchema)]
#[schema(as = DashboardLease)]
struct Lease {
    lease: String,
    ttl_ms: u64,
    remaining_ms: u64,
    /// How many of its keys the caller may see.
    key_count: u64,
    /// The first of those keys.
    keys: Vec<Item>,
}

/// A lock, a semaphore or an election.
#[derive(Serialize, ToSchema)]
#[schema(as = DashboardLock)]
struct Lock {
    name: String,
    /// The oldest holder's lease.
    lease: String,
    /// The oldest holder's key.
    holder: Item,
    /// The oldest holder's fencing token: the revision that created its key.
    fencing_token: String,
    /// The number of contenders that are not holders.
    waiting: u64,
    /// The number of holders.
    held: u64,
    /// The most holders that a contender admits, which is 1 except for a semaphore.
    permits: u64,
    /// The oldest 20 holders.
    holders: Vec<Contender>,
}

/// A contender of a lock.
#[derive(Serialize, ToSchema)]
#[schema(as = DashboardContender)]
struct Contender {
    /// Its host and process ID. Null if its key has another value.
    #[schema(required)]
    process: Option<String>,
    lease: String,
    fencing_token: String,
    #[serde(skip)]
    permits: u64,
}

/// `GET /api/dashboard/leases`.
///
/// # Errors
/// As for every read.
pub(crate) async fn list_leases(node: &AuthorizedNode, query: &Query) -> Result<LeaseListing, RequestError> {
    let limit = query.limit.unwrap_or(MAX_LEASES).min(MAX_LEASES);
    let mut found =
        node.list_leases(LeaseId(query.after_lease), limit + 1, false, query.read_options()).await?;
    let more = found.len() > limit as usize;
    found.truncate(limit as usize);
    // This node has caught up by now.
    let options = ReadOptions { consistency: Consistency::Stale, ..query.read_options() };
    let names = find_locks(node, query.prefix.clone()).await?;
    let more_locks = names.len() > MAX_LOCKS;
    let mut listing = LeaseListing { leases: Vec::new(), locks: Vec::new(), more_locks, more };
    for info in &found {
        let mut keys = Vec::new();
        let (first_keys, key_count) = visible_keys(node, info.lease).await?;
        for key in &first_keys {
            keys.extend(Item::read(node, key, options).await?);
        }
        listing.leases.push(Lease {
            lease: info.lease.0.to_string(),
            ttl_ms: info.ttl_ms,
            remaining_ms: info.remaining_ms,
            key_count,
            keys,
        });
    }
    for name in names.iter().take(MAX_LOCKS) {
        listing.locks.extend(read_lock(node, name, options).await?);
    }
    Ok(listing)
}

/// Returns the first keys of a lease that the caller may see, and the number of all such keys.
async fn visible_keys(node: &AuthorizedNode, lease: LeaseId) -> Result<(Vec<Bytes>, u64), RequestError> {
    let caller = node.caller().clone();
    let node = node.handle();
    node.read_store(move |store| {
        let mut keys = store.lease_keys(lease).filter(|key| caller.sees(key));
        let first: Vec<Bytes> = keys.by_ref().take(MAX_KEYS_PER_LEASE).cloned().collect();
        let count = first.len() + keys.count();
        (first, count as u64)
    })
    .await
}

/// Returns the first lock names with a prefix, in order: at most one more than a response has. It skips a
/// lock if the caller may see none of its keys.
async fn find_locks(node: &AuthorizedNode, prefix: String) -> Result<Vec<String>, RequestError> {
    let caller = node.caller().clone();
    let node = node.handle();
    node.read_store(move |store| {
        let visible = store.lock_keys(&prefix).filter(|(_, key)| caller.sees(key));
        let mut names: Vec<String> = Vec::new();
        for (name, _) in visible {
            if names.last().is_none_or(|previous| previous != name) {
                names.push(name.to_owned());
            }
            if names.len() > MAX_LOCKS {
                break;
            }
        }
        names
    })
    .await
}

/// Finds a lock's holders: the contenders with fewer predecessors than permits. Returns `None` if the lock is
/// free by now, or if the caller may not see all contenders.
async fn read_lock(
    node: &AuthorizedNode,
    name: &str,
    options: ReadOptions,
) -> Result<Option<Lock>, RequestError> {
    let prefix = format!("{name}/");
    if node.visible_within(prefix.clone()) != [prefix.as_str()] {
        return Ok(None);
    }
    let mut rest = Some(Keys::starting_with(prefix.as_bytes()));
    let mut queue = BTreeMap::new();
    while let Some(keys) = rest {
        let listing = Listing {
            keys: keys.clone(),
            descending: false,
            limit: BATCH_KEYS,
            show: ListingContent::Values,
        };
        let (page, _) = node.read_range(listing, None, options).await?;
        rest = page.items.last().filter(|_| page.more).map(|last| keys.split_after(&last.key, false).1);
        for item in page.items {
            let Some(lease) = contender_lease(node, &prefix, &item, options).await? else { continue };
            let holder = item.value.as_ref().and_then(Holder::parse);
            let contender = Contender {
                permits: holder.as_ref().and_then(|holder| holder.permits).unwrap_or(1).max(1),
                process: holder.map(|holder| holder.name),
                lease: lease.0.to_string(),
                fencing_token: item.created.to_string(),
            };
            queue.insert((item.created, item.key), contender);
        }
    }
    let Some(((_, key), oldest)) = queue.first_key_value() else { return Ok(None) };
    let Some(holder) = Item::read(node, key, options).await? else { return Ok(None) };
    let mut lock = Lock {
        name: name.to_owned(),
        lease: oldest.lease.clone(),
        holder,
        fencing_token: oldest.fencing_token.clone(),
        waiting: 0,
        held: 0,
        permits: 1,
        holders: Vec::new(),
    };
    for (predecessors, contender) in (0..).zip(queue.into_values()) {
        lock.permits = lock.permits.max(contender.permits);
        if contender.permits > predecessors {
            lock.held += 1;
            lock.holders.push(contender);
        } else {
            lock.waiting += 1;
        }
    }
    lock.holders.truncate(MAX_HOLDERS);
    Ok(Some(lock))
}

/// Returns the lease with which a key contends for the lock whose keys begin with `prefix`.
async fn contender_lease(
    node: &AuthorizedNode,
    prefix: &str,
    item: &KeyValue,
    options: ReadOptions,
) -> Result<Option<LeaseId>, RequestError> {
    let leases = match Contention::of(item, prefix) {
        Contention::Attached(lease) => return Ok(Some(lease)),
        Contention::IfLeaseExists(leases) => leases,
    };
    for lease in leases {
        if read_lease(node, lease, options).await?.is_some() {
            return Ok(Some(lease));
        }
    }
    Ok(None)
}

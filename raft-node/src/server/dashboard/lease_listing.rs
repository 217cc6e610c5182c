//! Lists leases for the page, with their first keys and with the locks that they hold or wait for.

use std::collections::BTreeSet;

use raft_client::lock::queue::leases_named_by;
use raft_core::kv::{KeyValue, Keys, LeaseId, LeaseInfo, Listing, ListingContent};
use serde::Serialize;
use utoipa::ToSchema;

use super::key_listing::Item;
use crate::api::error::RequestError;
use crate::node::{Consistency, Node, ReadOptions};
use crate::server::http::query::Query;

/// The maximum number of leases in a response.
const MAX_LEASES: u32 = 50;
/// How many keys of each lease a response has.
const MAX_KEYS_PER_LEASE: usize = 3;
/// The maximum number of locks in a response. One lease can hold many.
const MAX_LOCKS: usize = 100;
/// A lock with more keys under its name is not reported.
const MAX_KEYS_PER_LOCK: u32 = 10_000;

/// A page of leases, in the order of their ids. Ids are text, because JavaScript's numbers cannot hold them.
#[derive(Serialize, ToSchema)]
#[schema(as = DashboardLeases)]
pub(crate) struct LeaseListing {
    leases: Vec<Lease>,
    /// The locks that these leases hold or wait for, in the order of their names.
    locks: Vec<Lock>,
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

/// A lock or an election.
#[derive(Serialize, ToSchema)]
#[schema(as = DashboardLock)]
struct Lock {
    name: String,
    /// The holder's lease.
    lease: String,
    /// The holder's key.
    holder: Item,
    /// The number of other contenders.
    waiting: u64,
}

/// `GET /api/dashboard/leases`.
///
/// # Errors
/// As for every read.
pub(crate) async fn list_leases(node: &Node, query: &Query) -> Result<LeaseListing, RequestError> {
    let limit = query.limit.unwrap_or(MAX_LEASES).min(MAX_LEASES);
    let mut found = node.leases(LeaseId(query.after_lease), limit + 1, true, query.read_options()).await?;
    let more = found.len() > limit as usize;
    found.truncate(limit as usize);
    // This node has caught up by now.
    let options = ReadOptions { consistency: Consistency::Stale, ..query.read_options() };
    let mut listing = LeaseListing { leases: Vec::new(), locks: Vec::new(), more };
    for info in &found {
        let mut keys = Vec::new();
        for key in info.keys.iter().take(MAX_KEYS_PER_LEASE) {
            keys.extend(Item::read(node, key, options).await?);
        }
        listing.leases.push(Lease {
            lease: info.lease.0.to_string(),
            ttl_ms: info.ttl_ms,
            remaining_ms: info.remaining_ms,
            key_count: info.keys.len() as u64,
            keys,
        });
    }
    let names: BTreeSet<&str> = found.iter().flat_map(lock_names).collect();
    for name in names.into_iter().take(MAX_LOCKS) {
        listing.locks.extend(read_lock(node, name, options).await?);
    }
    Ok(listing)
}

/// The locks for which a lease contends. A contender's key is `NAME/LEASE_ID`.
fn lock_names(info: &LeaseInfo) -> impl Iterator<Item = &str> {
    info.keys.iter().filter_map(|key| {
        let (name, id) = str::from_utf8(key).ok()?.rsplit_once('/')?;
        leases_named_by(id).contains(&Some(info.lease.0)).then_some(name)
    })
}

/// Finds a lock's holder, which is its oldest contender. Returns `None` if the lock is free by now, or if not
/// all contenders are known.
async fn read_lock(node: &Node, name: &str, options: ReadOptions) -> Result<Option<Lock>, RequestError> {
    let prefix = format!("{name}/");
    if node.visible_within(prefix.clone()) != [prefix.as_str()] {
        return Ok(None);
    }
    let keys = Keys::starting_with(prefix.as_bytes());
    let listing = Listing { keys, descending: false, limit: MAX_KEYS_PER_LOCK, show: ListingContent::Keys };
    let (page, _) = node.range(listing, None, options).await?;
    let mut contenders = Vec::new();
    for item in page.items.iter().filter(|_| !page.more) {
        let id = str::from_utf8(&item.key[prefix.len()..]).unwrap_or_default();
        contenders.extend(contender_lease(node, id, item, options).await?.map(|lease| (lease, item)));
    }
    let Some((lease, oldest)) = contenders.iter().min_by_key(|(_, item)| item.created) else {
        return Ok(None);
    };
    let waiting = contenders.len() as u64 - 1;
    let holder = Item::read(node, &oldest.key, options).await?;
    Ok(holder.map(|holder| Lock { name: name.to_owned(), lease: lease.to_string(), holder, waiting }))
}

/// Returns the lease with which a key that ends in `id` contends. As for clients, a key that was overwritten
/// without its lease remains a contender while the lease exists.
async fn contender_lease(
    node: &Node,
    id: &str,
    item: &KeyValue,
    options: ReadOptions,
) -> Result<Option<u64>, RequestError> {
    let named = leases_named_by(id);
    if let Some(LeaseId(lease)) = item.lease.filter(|lease| named.contains(&Some(lease.0))) {
        return Ok(Some(lease));
    }
    for lease in named.into_iter().flatten().filter(|lease| item.version > 1 && lease.cast_signed() > 0) {
        let next = node.leases(LeaseId(lease - 1), 1, false, options).await?;
        if next.first().is_some_and(|info| info.lease.0 == lease) {
            return Ok(Some(lease));
        }
    }
    Ok(None)
}

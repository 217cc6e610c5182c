//! `Range`: reads keys.
//!
//! The store lists keys in their order, in parts. Any other order and the filters need all keys of the range,
//! as they do in etcd.

use std::cmp::Ordering;

use raft_core::kv::{self, Listing, ListingContent, ListingResult, Page, Query, QueryAnswer};
use raft_core::replica::Consistency;
use raft_core::types::LogIndex;

use super::{store, validation};
use crate::backend::Backend;
use crate::convert;
use crate::error::Error;
use crate::header::FIRST;
use crate::messages::{KeyValue, RangeRequest, RangeResponse, SortOrder, SortTarget};

/// The maximum number of attempts of a read whose revision leaves the history before its last page.
const MAX_ATTEMPTS: u32 = 4;
/// How much larger the parts are in each further attempt.
const PAGE_GROWTH_FACTOR: u32 = 16;

/// Reads keys. The header has the store's current revision, even if the request names an earlier one.
pub async fn range(backend: &impl Backend, request: RangeRequest) -> Result<RangeResponse, Error> {
    validation::range(&request)?;
    let (found, current) =
        read(backend, &listing(&request), convert::revision(request.revision), consistency(&request)).await?;
    Ok(RangeResponse { header: backend.origin().header(current), ..response(&request, found) })
}

/// The keys of a listing, up to its limit, and the number of all keys in its range.
#[derive(Default)]
pub(super) struct RangeResult {
    pub(super) items: Vec<kv::KeyValue>,
    pub(super) count: u64,
}

pub(super) fn consistency(request: &RangeRequest) -> Consistency {
    if request.serializable { Consistency::Stale } else { Consistency::Linearizable }
}

/// Whether the store's order and limit are those of the response.
fn is_plain(request: &RangeRequest) -> bool {
    let bounds = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    request.sort_target == SortTarget::KEY && bounds == [0; 4]
}

/// Returns what the store must list for a request.
pub(super) fn listing(request: &RangeRequest) -> Listing {
    let show = if request.count_only {
        ListingContent::Count
    } else if request.keys_only && request.sort_target != SortTarget::VALUE {
        ListingContent::Keys
    } else {
        ListingContent::Values
    };
    let limit = u32::try_from(request.limit).ok().filter(|limit| *limit > 0 && is_plain(request));
    Listing {
        keys: convert::keys(&request.key, &request.range_end),
        descending: request.sort_target == SortTarget::KEY && request.sort_order == SortOrder::DESCEND,
        limit: limit.unwrap_or(u32::MAX),
        show,
    }
}

/// Makes the response, without its header, of the keys that the store has listed.
pub(super) fn response(request: &RangeRequest, found: RangeResult) -> RangeResponse {
    let mut kvs: Vec<KeyValue> = found.items.into_iter().map(convert::key_value).collect();
    let mut more = !request.count_only && found.count > kvs.len() as u64;
    if !is_plain(request) {
        kvs.retain(|kv| {
            is_within(kv.mod_revision, request.min_mod_revision, request.max_mod_revision)
                && is_within(kv.create_revision, request.min_create_revision, request.max_create_revision)
        });
        kvs.sort_by(|a, b| order(request, a, b));
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        more = kvs.len() > limit;
        kvs.truncate(limit);
        if request.keys_only {
            kvs.iter_mut().for_each(|kv| kv.value.clear());
        }
    }
    RangeResponse { header: None, kvs, more, count: found.count.cast_signed() }
}

/// A bound of zero is no bound.
fn is_within(revision: i64, least: i64, most: i64) -> bool {
    revision >= least && (most == 0 || revision <= most)
}

fn order(request: &RangeRequest, a: &KeyValue, b: &KeyValue) -> Ordering {
    let ascending = match request.sort_target {
        SortTarget::VERSION => a.version.cmp(&b.version),
        SortTarget::CREATE => a.create_revision.cmp(&b.create_revision),
        SortTarget::MOD => a.mod_revision.cmp(&b.mod_revision),
        SortTarget::VALUE => a.value.cmp(&b.value),
        _ => a.key.cmp(&b.key),
    };
    if request.sort_order == SortOrder::DESCEND { ascending.reverse() } else { ascending }
}

/// Reads a whole listing at one revision. Returns the store's current revision, too.
pub(super) async fn read<B: Backend>(
    backend: &B,
    listing: &Listing,
    revision: Option<LogIndex>,
    consistency: Consistency,
) -> Result<(RangeResult, LogIndex), Error> {
    // Each part of an earlier revision costs a search in the history.
    let mut part = if revision.is_some() { B::PART * PAGE_GROWTH_FACTOR } else { B::PART };
    for _ in 0..MAX_ATTEMPTS {
        let first = Listing { limit: listing.limit.min(part), ..listing.clone() };
        let (first, current) = page(backend, first, revision, consistency).await?;
        if !first.more {
            return Ok((RangeResult { items: first.items, count: first.count }, current));
        }
        match Box::pin(rest(backend, listing, first.items, revision.unwrap_or(current), part)).await {
            Err(error) if error == Error::COMPACTED && revision.is_none() => {
                part = part.saturating_mul(PAGE_GROWTH_FACTOR)
            }
            found => return Ok((found?, current)),
        }
    }
    Err(Error::TIMEOUT)
}

/// Reads the parts after the first one. The member has reached their revision, so it need not ask the leader.
async fn rest(
    backend: &impl Backend,
    listing: &Listing,
    mut items: Vec<kv::KeyValue>,
    revision: LogIndex,
    part: u32,
) -> Result<RangeResult, Error> {
    loop {
        let last = items.last().ok_or_else(|| Error::unexpected(&"an empty page"))?;
        let (_, keys) = listing.keys.split_after(&last.key, listing.descending);
        let count = items.len() as u64;
        let limit = u64::from(listing.limit).saturating_sub(count).min(part.into()) as u32;
        // Beyond the limit, only the number of the keys matters.
        let show = if limit == 0 { ListingContent::Count } else { listing.show };
        let next = Listing { keys, descending: listing.descending, limit, show };
        let (next, _) = page(backend, next, Some(revision), Consistency::Stale).await?;
        items.extend(next.items);
        if !next.more {
            return Ok(RangeResult { items, count: count + next.count });
        }
    }
}

async fn page(
    backend: &impl Backend,
    listing: Listing,
    revision: Option<LogIndex>,
    consistency: Consistency,
) -> Result<(Page, LogIndex), Error> {
    let (answer, current) = store::query(backend, Query::Range { listing, revision }, consistency).await?;
    match answer {
        QueryAnswer::Listed(ListingResult::Page { page, .. }) => Ok((page, current)),
        QueryAnswer::Listed(ListingResult::Future { .. }) if revision == Some(FIRST) => {
            Ok((Page::default(), current))
        }
        QueryAnswer::Listed(ListingResult::Future { .. }) => Err(Error::FUTURE),
        QueryAnswer::Listed(ListingResult::Compacted { .. }) => Err(Error::COMPACTED),
        other => Err(Error::unexpected(&other)),
    }
}

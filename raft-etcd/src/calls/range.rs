//! `Range`: reads keys.
//!
//! The store lists keys in their order, in parts. Any other order and the filters need all keys of the range,
//! as they do in etcd. Each part is filtered and sorted in as it arrives, because the replica runs on the
//! same thread.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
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
    let (response, current) =
        respond(backend, &request, convert::revision(request.revision), consistency(&request)).await?;
    Ok(RangeResponse { header: backend.origin().header(current), ..response })
}

/// Reads the range of a request at a revision. Returns the response without its header, and the store's
/// current revision.
pub(super) async fn respond(
    backend: &impl Backend,
    request: &RangeRequest,
    revision: Option<LogIndex>,
    consistency: Consistency,
) -> Result<(RangeResponse, LogIndex), Error> {
    let new = || ResponseKeys::new(request);
    let (keys, count, current) = read_into(backend, &listing(request), revision, consistency, new).await?;
    Ok((keys.into_response(count), current))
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

/// Makes the response, without its header, of the keys that the store has listed, and the number of all keys
/// in the range.
pub(super) fn response(request: &RangeRequest, items: Vec<kv::KeyValue>, count: u64) -> RangeResponse {
    let mut keys = ResponseKeys::new(request);
    keys.extend(items);
    keys.into_response(count)
}

/// Collects the keys of a response. It never holds more than the request's limit.
struct ResponseKeys<'a> {
    request: &'a RangeRequest,
    /// The keys, if the store's order and limit are those of the response.
    plain: Vec<KeyValue>,
    /// Otherwise the best keys so far. Equal ones stay in the order in which they were listed.
    sorted: BTreeMap<(SortKey, u64), KeyValue>,
    /// How many keys have passed the filters.
    matches: u64,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SortKey {
    Ascending((i64, Bytes)),
    Descending(Reverse<(i64, Bytes)>),
}

impl ResponseKeys<'_> {
    fn new(request: &RangeRequest) -> ResponseKeys<'_> {
        ResponseKeys { request, plain: Vec::new(), sorted: BTreeMap::new(), matches: 0 }
    }

    fn sort_in(&mut self, mut kv: KeyValue) {
        let request = self.request;
        if !is_within(kv.mod_revision, request.min_mod_revision, request.max_mod_revision)
            || !is_within(kv.create_revision, request.min_create_revision, request.max_create_revision)
        {
            return;
        }
        let position = (sort_key(request, &kv), self.matches);
        self.matches += 1;
        if request.keys_only {
            kv.value = Bytes::new();
        }
        self.sorted.insert(position, kv);
        if request.limit > 0 && self.sorted.len() as u64 > request.limit.cast_unsigned() {
            self.sorted.pop_last();
        }
    }

    fn into_response(self, count: u64) -> RangeResponse {
        let (kvs, available) = if is_plain(self.request) {
            (self.plain, if self.request.count_only { 0 } else { count })
        } else {
            (self.sorted.into_values().collect(), self.matches)
        };
        RangeResponse { header: None, more: available > kvs.len() as u64, kvs, count: count.cast_signed() }
    }
}

impl Extend<kv::KeyValue> for ResponseKeys<'_> {
    fn extend<T: IntoIterator<Item = kv::KeyValue>>(&mut self, items: T) {
        let kvs = items.into_iter().map(convert::key_value);
        if is_plain(self.request) { self.plain.extend(kvs) } else { kvs.for_each(|kv| self.sort_in(kv)) }
    }
}

/// A bound of zero is no bound.
fn is_within(revision: i64, least: i64, most: i64) -> bool {
    revision >= least && (most == 0 || revision <= most)
}

fn sort_key(request: &RangeRequest, kv: &KeyValue) -> SortKey {
    let key = match request.sort_target {
        SortTarget::VERSION => (kv.version, Bytes::new()),
        SortTarget::CREATE => (kv.create_revision, Bytes::new()),
        SortTarget::MOD => (kv.mod_revision, Bytes::new()),
        SortTarget::VALUE => (0, kv.value.clone()),
        // The store lists them in this order.
        _ => (0, Bytes::new()),
    };
    if request.sort_order == SortOrder::DESCEND {
        SortKey::Descending(Reverse(key))
    } else {
        SortKey::Ascending(key)
    }
}

/// Reads a whole listing at one revision. Returns the store's current revision, too.
pub(super) async fn read(
    backend: &impl Backend,
    listing: &Listing,
    revision: Option<LogIndex>,
    consistency: Consistency,
) -> Result<(Vec<kv::KeyValue>, LogIndex), Error> {
    let (items, _, current) = read_into(backend, listing, revision, consistency, Vec::new).await?;
    Ok((items, current))
}

/// Adds the keys of a listing, all at one revision, to a collection from `new`. Returns the collection, the
/// number of all keys in the range, and the store's current revision.
async fn read_into<B: Backend, C: Extend<kv::KeyValue>>(
    backend: &B,
    listing: &Listing,
    revision: Option<LogIndex>,
    consistency: Consistency,
    new: impl Fn() -> C,
) -> Result<(C, u64, LogIndex), Error> {
    // Each part of an earlier revision costs a search in the history.
    let mut part = if revision.is_some() { B::PART * PAGE_GROWTH_FACTOR } else { B::PART };
    for _ in 0..MAX_ATTEMPTS {
        let first = Listing { limit: listing.limit.min(part), ..listing.clone() };
        let (first, current) = page(backend, first, revision, consistency).await?;
        let mut keys = new();
        if !first.more {
            keys.extend(first.items);
            return Ok((keys, first.count, current));
        }
        match Box::pin(rest(backend, listing, first, revision.unwrap_or(current), part, &mut keys)).await {
            Err(error) if error == Error::COMPACTED && revision.is_none() => {
                part = part.saturating_mul(PAGE_GROWTH_FACTOR)
            }
            count => return Ok((keys, count?, current)),
        }
    }
    Err(Error::TIMEOUT)
}

/// Adds a first part and all later ones to a collection, and returns the number of all keys in the range. The
/// member has reached their revision, so it need not ask the leader.
async fn rest(
    backend: &impl Backend,
    listing: &Listing,
    mut latest: Page,
    revision: LogIndex,
    part: u32,
    collection: &mut impl Extend<kv::KeyValue>,
) -> Result<u64, Error> {
    let mut count = 0;
    loop {
        let last = latest.items.last().map(|last| last.key.clone());
        count += latest.count;
        collection.extend(latest.items);
        if !latest.more {
            return Ok(count);
        }
        let last = last.ok_or_else(|| Error::unexpected(&"an empty page"))?;
        let (_, keys) = listing.keys.split_after(&last, listing.descending);
        let limit = u64::from(listing.limit).saturating_sub(count).min(part.into()) as u32;
        // Beyond the limit, only the number of the keys matters.
        let show = if limit == 0 { ListingContent::Count } else { listing.show };
        let next = Listing { keys, descending: listing.descending, limit, show };
        (latest, _) = page(backend, next, Some(revision), Consistency::Stale).await?;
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

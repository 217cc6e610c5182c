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
/// So many keys can be copied at once without a noticeable delay for the replica.
const BLOCK_KEYS: usize = 8192;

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
    let (collected, count, current) =
        read_into(backend, &listing(request), revision, consistency, new).await?;
    let ResponseKeys { keys, matches, .. } = collected;
    let kvs = if keys.is_long() {
        Box::pin(backend.run_blocking(|| keys.into_vec())).await?
    } else {
        keys.into_vec()
    };
    Ok((response_with(request, kvs, count, matches), current))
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
    let mut collected = ResponseKeys::new(request);
    collected.extend(items);
    response_with(request, collected.keys.into_vec(), count, collected.matches)
}

fn response_with(request: &RangeRequest, kvs: Vec<KeyValue>, count: u64, matches: u64) -> RangeResponse {
    let available = match is_plain(request) {
        true if request.count_only => 0,
        true => count,
        false => matches,
    };
    RangeResponse { header: None, more: available > kvs.len() as u64, kvs, count: count.cast_signed() }
}

/// Collects the keys of a response. It never holds more than the request's limit.
struct ResponseKeys<'a> {
    request: &'a RangeRequest,
    keys: OrderedKeys,
    /// How many keys have passed the filters.
    matches: u64,
}

/// Keys in the order of the response. Adding some never copies all the others.
#[derive(Default)]
struct OrderedKeys {
    /// If the store's order and limit are those of the response: the full blocks, and the last one.
    blocks: Vec<Vec<KeyValue>>,
    last: Vec<KeyValue>,
    /// Otherwise the best keys so far. Equal ones stay in the order in which they were listed.
    sorted: BTreeMap<(SortKey, u64), KeyValue>,
}

impl OrderedKeys {
    fn append(&mut self, kvs: impl Iterator<Item = KeyValue>) {
        if self.last.len() >= BLOCK_KEYS {
            self.blocks.push(std::mem::take(&mut self.last));
        }
        self.last.extend(kvs);
    }

    fn is_long(&self) -> bool {
        !self.blocks.is_empty() || self.sorted.len() > BLOCK_KEYS
    }

    fn into_vec(self) -> Vec<KeyValue> {
        let OrderedKeys { blocks, last, sorted } = self;
        if blocks.is_empty() && sorted.is_empty() {
            return last;
        }
        let mut all =
            Vec::with_capacity(blocks.iter().map(Vec::len).sum::<usize>() + last.len() + sorted.len());
        all.extend(blocks.into_iter().flatten().chain(last).chain(sorted.into_values()));
        all
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SortKey {
    Ascending((i64, Bytes)),
    Descending(Reverse<(i64, Bytes)>),
}

impl ResponseKeys<'_> {
    fn new(request: &RangeRequest) -> ResponseKeys<'_> {
        ResponseKeys { request, keys: OrderedKeys::default(), matches: 0 }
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
        let sorted = &mut self.keys.sorted;
        sorted.insert(position, kv);
        if request.limit > 0 && sorted.len() as u64 > request.limit.cast_unsigned() {
            sorted.pop_last();
        }
    }
}

impl Extend<kv::KeyValue> for ResponseKeys<'_> {
    fn extend<T: IntoIterator<Item = kv::KeyValue>>(&mut self, items: T) {
        let kvs = items.into_iter().map(convert::key_value);
        if is_plain(self.request) { self.keys.append(kvs) } else { kvs.for_each(|kv| self.sort_in(kv)) }
    }
}

/// A bound of zero is no bound.
fn is_within(revision: i64, min: i64, max: i64) -> bool {
    revision >= min && (max == 0 || revision <= max)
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

/// Keeps the pages of a listing apart. To grow one long vector would block the replica while it is copied.
#[derive(Default)]
struct Pages(Vec<Vec<kv::KeyValue>>);

impl Extend<kv::KeyValue> for Pages {
    fn extend<T: IntoIterator<Item = kv::KeyValue>>(&mut self, items: T) {
        self.0.push(items.into_iter().collect());
    }
}

/// Reads all pages of a listing at one revision. Returns the store's current revision, too.
pub(super) async fn read_pages(
    backend: &impl Backend,
    listing: Listing,
    revision: Option<LogIndex>,
    consistency: Consistency,
) -> Result<(Vec<Vec<kv::KeyValue>>, LogIndex), Error> {
    let (Pages(pages), _, current) =
        read_into(backend, &listing, revision, consistency, Pages::default).await?;
    Ok((pages, current))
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
    let (result, current) = store::query(backend, Query::Range { listing, revision }, consistency).await?;
    match result {
        QueryAnswer::Listed(ListingResult::Page { page, .. }) => Ok((page, current)),
        QueryAnswer::Listed(ListingResult::Future { .. }) if revision == Some(FIRST) => {
            Ok((Page::default(), current))
        }
        QueryAnswer::Listed(ListingResult::Future { .. }) => Err(Error::FUTURE),
        QueryAnswer::Listed(ListingResult::Compacted { .. }) => Err(Error::COMPACTED),
        other => Err(Error::unexpected(&other)),
    }
}

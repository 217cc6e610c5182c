//! Reads etcd's keys in requests that cost it little, because it is in production.

use bytes::Bytes;
use raft_etcd::import::{Cursor, MAX_PAGE_KEYS, PAGE_BYTES, next_limit};
use raft_etcd::messages::{KeyValue, RangeRequest, RangeResponse};

use super::run::ImportError;
use super::source::{RANGE, Source};

/// The number of keys in the first page, whose values may have any size.
const FIRST_PAGE_KEYS: usize = 8;

/// All selected keys at one revision, in their order.
pub(super) struct KeySnapshot {
    pub(super) revision: i64,
    pub(super) items: Vec<KeyValue>,
}

/// Reads all keys. `report` gets the number of those that were read, and of all.
pub(super) async fn read_all(
    source: &Source,
    report: impl Fn(usize, usize),
) -> Result<KeySnapshot, ImportError> {
    let revision = source.position().await?.revision;
    let mut cursor = Cursor::new(source.range());
    let mut limit = FIRST_PAGE_KEYS;
    let mut items = Vec::new();
    let mut total = None;
    loop {
        let request = RangeRequest { revision, limit: limit as i64, ..cursor.range() };
        let page: RangeResponse = match limit {
            1 => source.call(RANGE, &request).await?,
            _ => match source.call_once(RANGE, &request).await {
                // The page may be too large for etcd, for this client or for the timeout.
                Err(ImportError::Unavailable(_)) => {
                    limit /= 2;
                    continue;
                }
                page => page?,
            },
        };
        limit = next_limit(limit, &page.kvs);
        let total = *total.get_or_insert(page.count as usize);
        let is_finished = cursor.advance(page, &mut items);
        report(items.len(), total);
        if is_finished {
            return Ok(KeySnapshot { revision, items });
        }
    }
}

/// Whether etcd's keys differ from a copy at `revision`. `copied` has its keys in order, with their sizes.
pub(super) async fn has_changed<'a>(
    source: &Source,
    revision: i64,
    copied: impl ExactSizeIterator<Item = (&'a Bytes, usize)>,
) -> Result<bool, ImportError> {
    let all = source.range();
    let counted: RangeResponse =
        source.call(RANGE, &RangeRequest { count_only: true, ..all.clone() }).await?;
    if counted.header.is_some_and(|header| header.revision == revision) {
        return Ok(false);
    }
    if counted.count as usize != copied.len() {
        return Ok(true);
    }
    // With a filter, etcd loads the whole range with its values, despite `limit` and `keys_only`.
    let mut request =
        RangeRequest { min_mod_revision: revision + 1, keys_only: true, limit: 1, ..all.clone() };
    let mut keys = 0;
    let mut bytes = 0;
    for (key, size) in copied {
        if keys == MAX_PAGE_KEYS || bytes >= PAGE_BYTES {
            request.range_end = key.clone();
            if has_range_changed(source, &request, keys).await? {
                return Ok(true);
            }
            request.key = key.clone();
            keys = 0;
            bytes = 0;
        }
        keys += 1;
        bytes += size;
    }
    request.range_end = all.range_end;
    has_range_changed(source, &request, keys).await
}

/// The request's filter finds new and changed keys. etcd's count ignores the filter, so it reveals deletions.
async fn has_range_changed(
    source: &Source,
    request: &RangeRequest,
    keys: usize,
) -> Result<bool, ImportError> {
    let found: RangeResponse = source.call(RANGE, request).await?;
    Ok(!found.kvs.is_empty() || found.count as usize != keys)
}

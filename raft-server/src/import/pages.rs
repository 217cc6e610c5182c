//! Reads etcd's keys in requests that cost it little, because it is in production.
//!
//! etcd needs about ten times the size of a page in memory, so pages are small. For each page, it also counts
//! all keys up to the end of the requested range. So a request covers only the keys with a prefix of the last
//! key, or the time would grow quadratically.

use bytes::Bytes;
use raft_etcd::messages::{KeyValue, RangeRequest, RangeResponse};

use super::ImportError;
use super::source::{RANGE, Source, end_of_prefix};

/// The number of keys in the first page, whose values may have any size.
const FIRST_PAGE_KEYS: usize = 8;
/// The maximum number of keys in a page. Large values may follow small ones at any time.
const MAX_PAGE_KEYS: usize = 500;
/// The intended size of a page. Before 3.4.17, etcd's gateway refuses responses above 4 MiB.
const PAGE_BYTES: usize = 2 << 20;
/// A range with more keys is narrowed. etcd counts so many in a fraction of the time of a page.
const MAX_COUNTED_KEYS: i64 = 4096;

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
        let request = RangeRequest { revision, limit: limit as i64, ..cursor.range.clone() };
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

pub(super) fn size(item: &KeyValue) -> usize {
    item.key.len() + item.value.len()
}

/// Returns how many keys like these fit into a page. The limit at most doubles.
fn next_limit(limit: usize, page: &[KeyValue]) -> usize {
    let bytes: usize = page.iter().map(size).sum();
    let fitting = (PAGE_BYTES * page.len()).checked_div(bytes).unwrap_or(limit);
    fitting.min(2 * limit).clamp(1, MAX_PAGE_KEYS)
}

/// The range of the next page.
struct Cursor {
    range: RangeRequest,
    /// The range ends with the keys that have this prefix, or with all selected keys if it is empty.
    prefix: Bytes,
    /// The end of all selected keys.
    end: Bytes,
}

impl Cursor {
    fn new(range: RangeRequest) -> Cursor {
        Cursor { end: range.range_end.clone(), prefix: Bytes::new(), range }
    }

    /// Appends a page to the keys that were read, and moves behind it. Returns whether it was the last one.
    fn advance(&mut self, page: RangeResponse, items: &mut Vec<KeyValue>) -> bool {
        let start = items.len();
        items.extend(page.kvs);
        if page.more && items.len() > start {
            let last = &items[items.len() - 1].key;
            self.range.key = [&last[..], &[0]].concat().into();
            if page.count > MAX_COUNTED_KEYS {
                self.set_prefix(common_prefix(last, &items[start].key));
            }
            return false;
        }
        self.range.key = self.range.range_end.clone();
        while self.range.key == self.range.range_end {
            if self.range.range_end == self.end {
                return true;
            }
            // Widen the range to the next shorter prefix that is known to have other keys.
            let earlier = &items[..items.partition_point(|item| item.key < self.prefix)];
            let shared = earlier.last().map(|item| common_prefix(&self.prefix, &item.key));
            self.set_prefix(shared.unwrap_or_default());
        }
        false
    }

    fn set_prefix(&mut self, prefix: Bytes) {
        self.range.range_end = end_of_prefix(&prefix).unwrap_or_else(|| self.end.clone());
        self.prefix = prefix;
    }
}

fn common_prefix(first: &Bytes, second: &[u8]) -> Bytes {
    first.slice(..first.iter().zip(second).take_while(|(a, b)| a == b).count())
}

/// Whether etcd's keys differ from a copy at `revision`. `copied` has its keys in order, with their [`size`].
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that pages return exactly the keys with a prefix. Returns the number of requests, and of the
    /// keys that etcd has counted.
    fn read(mut keys: Vec<Vec<u8>>, prefix: &[u8], limit: usize) -> (usize, usize) {
        keys.sort();
        keys.dedup();
        let range_end = end_of_prefix(prefix).unwrap_or(Bytes::from_static(&[0]));
        let mut cursor =
            Cursor::new(RangeRequest { key: prefix.to_vec().into(), range_end, ..Default::default() });
        let mut items = Vec::new();
        let mut counted = 0;
        for requests in 1.. {
            let position = |bound: &[u8]| keys.partition_point(|key| key[..] < *bound);
            let RangeRequest { key, range_end, .. } = &cursor.range;
            assert!(key != range_end);
            let found =
                &keys[position(key)..if range_end[..] == [0] { keys.len() } else { position(range_end) }];
            counted += found.len();
            let kvs = found
                .iter()
                .take(limit)
                .map(|key| KeyValue { key: key.clone().into(), ..Default::default() });
            let (count, more) = (found.len() as i64, found.len() > limit);
            if cursor
                .advance(RangeResponse { kvs: kvs.collect(), count, more, ..Default::default() }, &mut items)
            {
                assert!(
                    items.iter().map(|item| &item.key).eq(keys.iter().filter(|key| key.starts_with(prefix)))
                );
                return (requests, counted);
            }
        }
        unreachable!()
    }

    #[test]
    fn etcd_counts_each_key_a_few_times() {
        const KEYS: u32 = 100_000;
        let hash = |n: u32| n.wrapping_mul(0x9e37_79b1);
        let shapes: [&dyn Fn(u32) -> String; 3] =
            [&|n| format!("k/{n}"), &|n| format!("/registry/pods/{:08x}", hash(n)), &|n| {
                format!("tenants/{:08x}/a/long/path/{n}", hash(n / 700))
            }];
        for shape in shapes {
            let (requests, counted) = read((0..KEYS).map(|n| shape(n).into_bytes()).collect(), b"", 500);
            // Over an open range, 200 requests count 10 million keys.
            assert!(requests < 400 && counted < 2_500_000, "{}: {requests}, {counted}", shape(0));
        }
    }

    #[test]
    fn pages_cover_binary_keys_and_keys_that_are_prefixes_of_others() {
        let mut keys = vec![Vec::new()];
        for n in 0..10_000 {
            keys.extend([0, 1, 0xfe, 0xff].map(|byte| [&keys[n][..], &[byte]].concat()));
        }
        keys.remove(0);
        for limit in [1, 7, 500] {
            read(keys.clone(), b"", limit);
            read(keys.clone(), &[1], limit);
        }
    }

    #[test]
    fn the_limit_follows_the_size_of_the_values() {
        let page =
            |count, bytes| vec![KeyValue { value: vec![0; bytes].into(), ..Default::default() }; count];
        assert_eq!(next_limit(8, &page(8, 10)), 16);
        assert_eq!(next_limit(500, &page(3, 10)), 500);
        assert_eq!(next_limit(500, &page(500, 100_000)), 20);
        assert_eq!(next_limit(8, &page(8, 4 << 20)), 1);
        assert_eq!(next_limit(8, &[]), 8);
    }
}

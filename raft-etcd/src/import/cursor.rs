//! Divides etcd's keys into pages that cost it little.
//!
//! etcd needs about ten times the size of a page in memory, so pages are small. For each page, it also counts
//! all keys up to the end of the requested range. So a request covers only the keys with a prefix of the last
//! key, or the time would grow quadratically.

use bytes::Bytes;
use raft_core::kv::Keys;

use super::total_size;
use crate::messages::{KeyValue, RangeRequest, RangeResponse};

/// The maximum number of keys in a page. Large values may follow small ones at any time.
pub const MAX_PAGE_KEYS: usize = 500;
/// The intended size of a page. Before 3.4.17, etcd's gateway refuses responses above 4 MiB.
pub const PAGE_BYTES: usize = 2 << 20;
/// A range with more keys is narrowed. etcd counts so many in a fraction of the time of a page.
const MAX_COUNTED_KEYS: i64 = 4096;

/// Returns how many keys like these fit into a page. The limit at most doubles.
#[must_use]
pub fn next_limit(limit: usize, page: &[KeyValue]) -> usize {
    let fitting = (PAGE_BYTES * page.len()).checked_div(total_size(page)).unwrap_or(limit);
    fitting.min(2 * limit).clamp(1, MAX_PAGE_KEYS)
}

/// The range of the next page.
#[derive(Debug)]
pub struct Cursor {
    range: RangeRequest,
    /// The range ends with the keys that have this prefix, or with all selected keys if it is empty.
    prefix: Bytes,
    /// The end of all selected keys.
    end: Bytes,
}

impl Cursor {
    /// Begins with all selected keys.
    #[must_use]
    pub fn new(range: RangeRequest) -> Cursor {
        Cursor { end: range.range_end.clone(), prefix: Bytes::new(), range }
    }

    /// Selects the keys of the next page.
    #[must_use]
    pub fn range(&self) -> RangeRequest {
        self.range.clone()
    }

    /// Appends a page to the keys that were read, and moves behind it. Returns whether it was the last one.
    pub fn advance(&mut self, page: RangeResponse, items: &mut Vec<KeyValue>) -> bool {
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

/// Returns the first key after all that have a prefix, if there is one.
#[must_use]
pub fn end_of_prefix(prefix: &[u8]) -> Option<Bytes> {
    match Keys::starting_with(prefix) {
        Keys::Range { to, .. } => to,
        Keys::One(_) => None,
    }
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

//! Finds the keys of a page. A substring search and grouping by `/` visit all keys with the prefix, to count
//! them. They ask for a few keys at a time, so that the replica continues with its work in between.

use bytes::Bytes;
use raft_core::kv::{Keys, Listing, ListingContent, Page};

use crate::api::error::RequestError;
use crate::node::{Consistency, ListRequest, Node, ReadOptions, Value};
use crate::server::http::problem::Problem;
use crate::server::http::query::Query;
use crate::server::store_json;

/// How many keys one query returns.
pub(super) const BATCH_KEYS: u32 = 1024;

/// A key, or the beginning of several keys up to a `/`.
#[derive(Clone, Debug)]
pub(super) struct SearchEntry {
    /// A folder's name is UTF-8. A key may be binary.
    pub(super) name: Bytes,
    /// The number of keys in a folder. `None` for a key.
    pub(super) keys: Option<u64>,
    /// The length of a folder's keys and values.
    pub(super) bytes: u64,
}

/// One page of a search.
#[derive(Debug, Default)]
pub(super) struct SearchPage {
    pub(super) names: Vec<SearchEntry>,
    pub(super) more: bool,
    /// How many keys match, on all pages. Only valid if the query [`counts`].
    pub(super) count: u64,
    pub(super) revision: u64,
    /// The folder with the most bytes, on all pages.
    pub(super) largest: Option<SearchEntry>,
    /// The entry of the last key, to which the next key may belong too.
    current: Option<SearchEntry>,
}

/// Consecutive keys, each with the length of its value, or with 0 if that was not read.
struct Batch {
    keys: Vec<(Bytes, u64)>,
    more: bool,
}

impl From<Page> for Batch {
    fn from(page: Page) -> Batch {
        let keys = page.items.into_iter().map(|it| (it.key, it.value.as_ref().map_or(0, Value::len) as u64));
        Batch { keys: keys.collect(), more: page.more }
    }
}

/// Whether a query visits all keys with its prefix, instead of only those of one page.
pub(super) fn counts(query: &Query) -> bool {
    query.folders || query.contains.is_some()
}

/// Finds a page of the keys that begin with the query's prefix and that the caller may see.
///
/// # Errors
/// As for every read.
pub(super) async fn search(node: &Node, query: &Query, limit: u32) -> Result<SearchPage, Problem> {
    let wanted = query.contains.as_deref().map(str::to_lowercase);
    let matches = |(key, _): &&(Bytes, u64)| {
        wanted.as_ref().is_none_or(|part| String::from_utf8_lossy(key).to_lowercase().contains(part))
    };
    let after = store_json::after(query)?;
    let batch_keys = if counts(query) { BATCH_KEYS } else { limit + 1 };
    let mut options = query.read_options();
    let mut found = SearchPage::default();
    for prefix in node.visible_within(query.prefix.clone()) {
        let keys = Keys::starting_with(prefix.as_bytes());
        let mut position = after.clone().filter(|_| !counts(query)).map(Bytes::from);
        while counts(query) || !found.more {
            let keys = position.as_ref().map_or(keys.clone(), |last| keys.clone().split_after(last, false).1);
            let listing = Listing { keys, descending: false, limit: batch_keys, show: ListingContent::Keys };
            let (page, revision) = node.read_range(listing.clone(), None, options).await?;
            // This node has caught up by now.
            options = ReadOptions { consistency: Consistency::Stale, ..options };
            found.revision = revision.0;
            let batch = if query.folders {
                read_lengths(node, listing, &page, &prefix, position.as_deref(), options).await?
            } else {
                page.into()
            };
            for (key, length) in batch.keys.iter().filter(matches) {
                found.add(key, *length, query, after.as_deref(), limit as usize);
            }
            position = batch.keys.last().filter(|_| batch.more).map(|(key, _)| key.clone());
            if position.is_none() {
                break;
            }
        }
    }
    found.finish_entry(after.as_deref(), limit as usize);
    Ok(found)
}

/// Reads the keys of a page again, with the lengths of their values. Excerpts copy no value, but the store
/// has them only for text keys.
async fn read_lengths(
    node: &Node,
    listing: Listing,
    page: &Page,
    prefix: &str,
    after: Option<&[u8]>,
    options: ReadOptions,
) -> Result<Batch, RequestError> {
    let mut keys = page.items.iter().map(|item| &item.key[..]).chain(after);
    if keys.any(|key| str::from_utf8(key).is_err()) {
        let listing = Listing { show: ListingContent::Values, ..listing };
        return Ok(node.read_range(listing, None, options).await?.0.into());
    }
    let after = after.map(|key| utf8_prefix(key).to_owned());
    let request = ListRequest { prefix: prefix.to_owned(), after, limit: listing.limit, values: true };
    let found = node.excerpts(request, 0, options).await?;
    let keys = found.entries.iter().map(|(key, value)| (key.as_str().to_owned().into(), value.length));
    Ok(Batch { keys: keys.collect(), more: found.more || page.more })
}

/// Returns the text before the first incomplete or invalid character.
pub(super) fn utf8_prefix(text: &[u8]) -> &str {
    text.utf8_chunks().next().map_or("", |chunk| chunk.valid())
}

impl SearchPage {
    /// Adds a key that matches. Keys come in order, so those of a folder follow each other.
    fn add(&mut self, key: &Bytes, length: u64, query: &Query, after: Option<&[u8]>, limit: usize) {
        self.count += 1;
        let rest = utf8_prefix(key).strip_prefix(&query.prefix).filter(|_| query.folders);
        let slash = rest.and_then(|rest| rest.find('/'));
        let name = &key[..slash.map_or(key.len(), |at| query.prefix.len() + at + 1)];
        if self.current.as_ref().is_some_and(|entry| entry.name != name) {
            self.finish_entry(after, limit);
        }
        let entry = self.current.get_or_insert_with(|| SearchEntry {
            name: key.slice_ref(name),
            keys: slash.map(|_| 0),
            bytes: 0,
        });
        if let Some(keys) = &mut entry.keys {
            *keys += 1;
            entry.bytes += key.len() as u64 + length;
        } else {
            self.finish_entry(after, limit);
        }
    }

    /// Puts the current entry on the page, if it belongs there.
    fn finish_entry(&mut self, after: Option<&[u8]>, limit: usize) {
        let Some(entry) = self.current.take() else { return };
        if entry.bytes > self.largest.as_ref().map_or(0, |largest| largest.bytes) {
            self.largest = Some(entry.clone());
        }
        if after.is_some_and(|after| entry.name <= after) {
            return;
        }
        if self.names.len() < limit {
            self.names.push(entry);
        } else {
            self.more = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_groups_its_keys_and_the_page_continues_after_it() {
        let page = |after: Option<&str>| {
            let query = Query { prefix: "é/".into(), folders: true, ..Query::default() };
            let mut found = SearchPage::default();
            for key in ["é/", "é//", "é/a", "é/a.b", "é/a/1", "é/a/2/3", "é/b"] {
                found.add(&Bytes::from(key), 0, &query, after.map(str::as_bytes), 3);
            }
            let names = found.names.iter().map(|SearchEntry { name, keys, .. }| {
                format!("{} {}", String::from_utf8_lossy(name), keys.unwrap_or(0))
            });
            (names.collect::<Vec<_>>().join(", "), found.more, found.count)
        };
        assert_eq!(page(None), ("é/ 0, é// 1, é/a 0".to_owned(), true, 7));
        assert_eq!(page(Some("é/a")), ("é/a.b 0, é/a/ 2, é/b 0".to_owned(), false, 7));
        assert_eq!(page(Some("é/a/")), ("é/b 0".to_owned(), false, 7));
    }
}

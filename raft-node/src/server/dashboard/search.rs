//! Finds the keys of a page. A substring search and grouping by `/` visit all keys with the prefix, to count
//! them. They ask for a few keys at a time, so that the replica continues with its work in between.

use bytes::Bytes;
use raft_core::kv::{Keys, Listing, ListingContent};

use crate::node::{Consistency, Node, ReadOptions};
use crate::server::http::problem::Problem;
use crate::server::http::query::Query;
use crate::server::store_json;

/// How many keys one query returns.
pub(super) const BATCH_KEYS: u32 = 1024;

/// A key, or the beginning of several keys up to a `/`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SearchEntry {
    /// A folder's name is UTF-8. A key may be binary.
    pub(super) name: Bytes,
    /// The number of keys in a folder. `None` for a key.
    pub(super) keys: Option<u64>,
}

/// One page of a search.
#[derive(Debug, Default)]
pub(super) struct SearchPage {
    pub(super) names: Vec<SearchEntry>,
    pub(super) more: bool,
    /// How many keys match, on all pages. Only valid if the query [`counts`].
    pub(super) count: u64,
    pub(super) revision: u64,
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
    let matches = |key: &&Bytes| {
        wanted.as_ref().is_none_or(|part| String::from_utf8_lossy(key).to_lowercase().contains(part))
    };
    let after = store_json::after(query)?;
    let batch = if counts(query) { BATCH_KEYS } else { limit + 1 };
    let mut options = query.read_options();
    let mut found = SearchPage::default();
    for prefix in node.visible_within(query.prefix.clone()) {
        let keys = Keys::starting_with(prefix.as_bytes());
        let mut position = after.clone().filter(|_| !counts(query)).map(Bytes::from);
        while counts(query) || !found.more {
            let keys = position.map_or(keys.clone(), |last| keys.clone().split_after(&last, false).1);
            let listing = Listing { keys, descending: false, limit: batch, show: ListingContent::Keys };
            let (page, revision) = node.range(listing, None, options).await?;
            // This node has caught up by now.
            options = ReadOptions { consistency: Consistency::Stale, ..options };
            found.revision = revision.0;
            for key in page.items.iter().map(|item| &item.key).filter(matches) {
                found.add(key, query, after.as_deref(), limit as usize);
            }
            position = page.items.last().filter(|_| page.more).map(|item| item.key.clone());
            if position.is_none() {
                break;
            }
        }
    }
    Ok(found)
}

/// Returns the text before the first incomplete or invalid character.
pub(super) fn utf8_prefix(text: &[u8]) -> &str {
    text.utf8_chunks().next().map_or("", |chunk| chunk.valid())
}

impl SearchPage {
    /// Adds a key that matches. Keys come in order, so those of a folder follow each other.
    fn add(&mut self, key: &[u8], query: &Query, after: Option<&[u8]>, limit: usize) {
        self.count += 1;
        let rest = utf8_prefix(key).strip_prefix(&query.prefix).filter(|_| query.folders);
        let slash = rest.and_then(|rest| rest.find('/'));
        let name = slash.map_or(key, |at| &key[..=query.prefix.len() + at]);
        if after.is_some_and(|after| name <= after) {
            return;
        }
        let has_room = self.names.len() < limit;
        match self.names.last_mut() {
            Some(SearchEntry { name: folder, keys: Some(keys) }) if *folder == name => *keys += 1,
            _ if has_room => {
                self.names.push(SearchEntry { name: Bytes::copy_from_slice(name), keys: slash.map(|_| 1) });
            }
            _ => self.more = true,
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
                found.add(key.as_bytes(), &query, after.map(str::as_bytes), 3);
            }
            let names = found.names.iter().map(|SearchEntry { name, keys }| {
                format!("{} {}", String::from_utf8_lossy(name), keys.unwrap_or(0))
            });
            (names.collect::<Vec<_>>().join(", "), found.more, found.count)
        };
        assert_eq!(page(None), ("é/ 0, é// 1, é/a 0".to_owned(), true, 7));
        assert_eq!(page(Some("é/a")), ("é/a.b 0, é/a/ 2, é/b 0".to_owned(), false, 7));
        assert_eq!(page(Some("é/a/")), ("é/b 0".to_owned(), false, 7));
    }
}

//! Finds the keys of a page. A substring search and grouping by `/` visit all keys with the prefix, to count
//! them. They visit a few keys at a time, so that the replica continues with its work in between.

use bytes::Bytes;
use raft_core::kv::{Keys, Listing, ListingContent, Store};

use crate::api::error::RequestError;
use crate::node::{AuthorizedNode, Consistency, ReadOptions};
use crate::server::http::problem::Problem;
use crate::server::http::query::Query;
use crate::server::store_json;

/// How many keys one read of the store visits.
pub(super) const BATCH_KEYS: u32 = 1024;

/// About how many bytes of a response an entry takes, apart from its name.
const ENTRY_BYTES: usize = 64;

/// A key, or the beginning of several keys up to a `/`.
#[derive(Clone, Debug)]
pub(super) struct SearchEntry {
    /// A folder's name is UTF-8. A key may be binary.
    pub(super) name: Bytes,
    /// The number of keys in a folder. `None` for a key.
    pub(super) keys: Option<u64>,
    /// The length of the keys and their values. Only valid if the query [`counts`].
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
    /// The size of `names` in a response.
    page_bytes: usize,
    /// The entry of the last key, to which the next key may belong too.
    current: Option<SearchEntry>,
    selection: Selection,
}

/// Which keys a search wants, and which page of them.
#[derive(Debug, Default)]
struct Selection {
    prefix: String,
    /// A text that the keys must contain, in lower case.
    contains: Option<String>,
    folders: bool,
    after: Option<Vec<u8>>,
    limit: usize,
}

/// Whether a query visits all keys with its prefix, instead of only those of one page.
pub(super) fn counts(query: &Query) -> bool {
    query.folders || query.contains.is_some()
}

/// Finds a page of the keys that begin with the query's prefix and that the caller may see.
///
/// # Errors
/// As for every read.
pub(super) async fn search(node: &AuthorizedNode, query: &Query, limit: u32) -> Result<SearchPage, Problem> {
    let after = store_json::after(query)?;
    let selection = Selection {
        prefix: query.prefix.clone(),
        contains: query.contains.as_deref().map(str::to_lowercase),
        folders: query.folders,
        after: after.clone(),
        limit: limit as usize,
    };
    let mut options = query.read_options();
    let mut found = SearchPage { selection, ..SearchPage::default() };
    for prefix in node.visible_within(query.prefix.clone()) {
        let mut keys = Keys::starting_with(prefix.as_bytes());
        if let Some(after) = after.as_ref().filter(|_| !counts(query)) {
            keys = keys.split_after(after, false).1;
        }
        // This read also checks that the caller may see these keys, and makes this node catch up.
        let limit = if counts(query) { 1 } else { limit.saturating_add(1) };
        let listing = Listing { keys: keys.clone(), descending: false, limit, show: ListingContent::Keys };
        let (page, revision) = node.read_range(listing, None, options).await?;
        options = ReadOptions { consistency: Consistency::Stale, ..options };
        found.revision = revision.0;
        if counts(query) {
            found = add_all(node, keys, found).await?;
        } else {
            page.items.iter().for_each(|item| found.add(&item.key, 0));
        }
    }
    found.finish_entry();
    Ok(found)
}

/// Adds all these keys to a search, a batch at a time. The caller must be allowed to see them.
async fn add_all(
    node: &AuthorizedNode,
    keys: Keys,
    mut found: SearchPage,
) -> Result<SearchPage, RequestError> {
    let mut rest = Some(keys);
    while let Some(keys) = rest {
        let add_batch = move |store: &Store| {
            found.revision = store.revision().0;
            let mut last = None;
            for (key, length) in store.key_sizes(&keys).take(BATCH_KEYS as usize) {
                found.add(key, length as u64);
                last = Some(key);
            }
            (found, last.map(|last| keys.split_after(last, false).1))
        };
        (found, rest) = node.handle().read_store(add_batch).await?;
    }
    Ok(found)
}

/// Returns the text before the first incomplete or invalid character.
pub(super) fn utf8_prefix(text: &[u8]) -> &str {
    text.utf8_chunks().next().map_or("", |chunk| chunk.valid())
}

impl SearchPage {
    /// Adds a key with the length of its value, if it matches. Keys come in order, so those of a folder
    /// follow each other.
    fn add(&mut self, key: &[u8], length: u64) {
        let Selection { prefix, contains, folders, .. } = &self.selection;
        if contains.as_ref().is_some_and(|part| !String::from_utf8_lossy(key).to_lowercase().contains(part)) {
            return;
        }
        self.count += 1;
        let rest = utf8_prefix(key).strip_prefix(prefix).filter(|_| *folders);
        let slash = rest.and_then(|rest| rest.find('/'));
        let name = &key[..slash.map_or(key.len(), |at| prefix.len() + at + 1)];
        if self.current.as_ref().is_some_and(|entry| entry.name != name) {
            self.finish_entry();
        }
        let entry = self.current.get_or_insert_with(|| SearchEntry {
            name: Bytes::copy_from_slice(name),
            keys: slash.map(|_| 0),
            bytes: 0,
        });
        entry.bytes += key.len() as u64 + length;
        if let Some(keys) = &mut entry.keys {
            *keys += 1;
        } else {
            self.finish_entry();
        }
    }

    /// Puts the current entry on the page, if it belongs there.
    fn finish_entry(&mut self) {
        let Some(entry) = self.current.take() else { return };
        if entry.keys.is_some() && entry.bytes > self.largest.as_ref().map_or(0, |largest| largest.bytes) {
            self.largest = Some(entry.clone());
        }
        if self.selection.after.as_deref().is_some_and(|after| entry.name <= after) {
            return;
        }
        if self.names.len() < self.selection.limit && self.page_bytes < Store::PAGE_BYTES {
            self.page_bytes += entry.name.len() + ENTRY_BYTES;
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
            let after = after.map(Vec::from);
            let selection =
                Selection { prefix: "é/".into(), contains: None, folders: true, after, limit: 3 };
            let mut found = SearchPage { selection, ..SearchPage::default() };
            for key in ["é/", "é//", "é/a", "é/a.b", "é/a/1", "é/a/2/3", "é/b"] {
                found.add(key.as_bytes(), 0);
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

//! Searches anywhere in the keys, and groups keys by `/`. Both look at all keys with the prefix, to count
//! them. They ask for a few keys at a time, so that the replica continues with its work in between.

use crate::node::{Consistency, Key, ListRequest, Node, ReadOptions};
use crate::server::http::problem::Problem;
use crate::server::http::query::Query;

/// How many keys one query returns.
const BATCH_KEYS: u32 = 1024;

/// A key, or the beginning of several keys up to a `/`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SearchEntry {
    pub(super) text: String,
    /// The number of keys in a folder. `None` for a key.
    pub(super) keys: Option<u64>,
}

/// One page of a search.
#[derive(Debug, Default)]
pub(super) struct SearchPage {
    pub(super) names: Vec<SearchEntry>,
    pub(super) more: bool,
    /// How many keys match, on all pages.
    pub(super) count: u64,
    pub(super) revision: u64,
}

/// Looks at all keys that begin with the query's prefix and that the caller may see.
///
/// # Errors
/// As forevery read.
pub(super) async fn search(node: &Node, query: &Query, limit: usize) -> Result<SearchPage, Problem> {
    let wanted = query.contains.as_deref().map(str::to_lowercase);
    let mut options = query.read_options();
    let mut found = SearchPage::default();
    for prefix in node.visible_within(query.prefix.clone()) {
        let mut after = None;
        loop {
            let request = ListRequest { prefix: prefix.clone(), after, limit: BATCH_KEYS, values: false };
            let add = |keys: &mut Vec<Key>, key, _| keys.push(key);
            let (keys, more, revision) = node.list_into(request, options, add).await?;
            // This node has caught up by now.
            options = ReadOptions { consistency: Consistency::Stale, ..options };
            found.revision = revision.0;
            let matches = |key: &&str| wanted.as_ref().is_none_or(|part| key.to_lowercase().contains(part));
            keys.iter().map(Key::as_str).filter(matches).for_each(|key| found.add(key, query, limit));
            after = keys.last().filter(|_| more).map(|key| key.as_str().to_owned());
            if after.is_none() {
                break;
            }
        }
    }
    Ok(found)
}

impl SearchPage {
    /// Adds a key that matches. Keys come in order, so those of a folder follow each other.
    fn add(&mut self, key: &str, query: &Query, limit: usize) {
        self.count += 1;
        let slash = key.strip_prefix(&query.prefix).and_then(|rest| rest.find('/')).filter(|_| query.folders);
        let name = slash.map_or(key, |at| &key[..=query.prefix.len() + at]);
        if query.after.as_deref().is_some_and(|after| name <= after) {
            return;
        }
        let has_room = self.names.len() < limit;
        match self.names.last_mut() {
            Some(SearchEntry { text, keys: Some(keys) }) if text == name => *keys += 1,
            _ if has_room => self.names.push(SearchEntry { text: name.to_owned(), keys: slash.map(|_| 1) }),
            _ => self.more = true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_stands_for_its_keys_and_a_page_goes_on_after_it() {
        let page = |after: Option<&str>| {
            let after = after.map(str::to_owned);
            let query = Query { prefix: "é/".into(), folders: true, after, ..Query::default() };
            let mut found = SearchPage::default();
            for key in ["é/", "é//", "é/a", "é/a.b", "é/a/1", "é/a/2/3", "é/b"] {
                found.add(key, &query, 3);
            }
            let names = found.names.iter().map(|name| format!("{} {}", name.text, name.keys.unwrap_or(0)));
            (names.collect::<Vec<_>>().join(", "), found.more, found.count)
        };
        assert_eq!(page(None), ("é/ 0, é// 1, é/a 0".to_owned(), true, 7));
        assert_eq!(page(Some("é/a")), ("é/a.b 0, é/a/ 2, é/b 0".to_owned(), false, 7));
        assert_eq!(page(Some("é/a/")), ("é/b 0".to_owned(), false, 7));
    }
}

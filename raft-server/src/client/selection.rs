//! Selects the keys of a command, and reads them in pages.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raft_node::store::{Range, RangeResponse, Revision, Store};

use super::args::{KeyArgs, RevisionArg, not_empty};
use crate::failure::Failure;

/// So many keys without values fit in one response.
const PAGE_KEYS: u32 = 1000;

pub(super) enum Selection {
    Key(String),
    /// A key that need not be UTF-8. etcd's clients can create such keys.
    Binary(Vec<u8>),
    /// Empty for all keys.
    Prefix(String),
}

impl KeyArgs {
    pub(super) fn selection(self) -> Result<Selection, Failure> {
        match (self.key, self.prefix) {
            (Some(key), None) if self.base64 => decode_key(&key).map(Selection::Binary),
            (Some(key), None) => Ok(Selection::Key(key)),
            (None, None) => Ok(Selection::Prefix(String::new())),
            (Some(_), Some(Some(_))) => Err(Failure::usage("give either KEY or --prefix PREFIX, not both")),
            (key, Some(prefix)) => {
                let prefix = key.or(prefix).unwrap_or_default();
                not_empty(&prefix, "--all selects all keys").map(Selection::Prefix).map_err(Failure::usage)
            }
        }
    }
}

/// Accepts Base64, or a key as `keys` and `watch` print it.
pub(super) fn decode_key(text: &str) -> Result<Vec<u8>, Failure> {
    let printed: serde_json::Value = serde_json::from_str(text).unwrap_or_default();
    let decoded = STANDARD.decode(printed["$base64"].as_str().unwrap_or(text));
    decoded.map_err(|error| Failure::usage(format!("the key {text:?} is not Base64: {error}")))
}

pub(super) fn not_found(key: impl AsRef<[u8]>) -> Failure {
    let key = key.as_ref();
    let name = str::from_utf8(key).map_or_else(|_| STANDARD.encode(key), str::to_owned);
    Failure::general(format!("key {name:?} not found"))
}

impl RevisionArg {
    pub(super) fn apply(self, range: Range) -> Range {
        self.revision.map(Revision).into_iter().fold(range, Range::at_revision)
    }
}

/// Reads a range without holding all of it in memory.
pub(super) struct Pages {
    rest: Option<Range>,
    is_consistent: bool,
    /// How many more keys may be read.
    limit: u64,
}

impl Pages {
    /// All pages are at one revision. Reading fails if that is compacted meanwhile.
    pub(super) fn consistent(range: Range) -> Pages {
        Pages { rest: Some(range), is_consistent: true, limit: u64::MAX }
    }

    /// Each page is at the latest revision, unless the range has one.
    pub(super) fn latest(range: Range) -> Pages {
        Pages { rest: Some(range), is_consistent: false, limit: u64::MAX }
    }

    /// Ends after so many keys, which must be at least 1.
    pub(super) fn limit(self, limit: Option<u64>) -> Pages {
        Pages { limit: limit.unwrap_or(u64::MAX), ..self }
    }

    pub(super) async fn next(&mut self, store: &Store) -> Result<Option<RangeResponse>, raft_node::Failure> {
        let Some(range) = self.rest.take() else { return Ok(None) };
        let limit = u32::try_from(self.limit).map_or(PAGE_KEYS, |limit| limit.min(PAGE_KEYS));
        let mut page = store.range(range.clone().limit(limit)).await?;
        self.limit = self.limit.saturating_sub(page.items.len() as u64);
        page.more &= self.limit > 0;
        let range = if self.is_consistent { range.at_revision(page.revision) } else { range };
        self.rest = page.items.last().filter(|_| page.more).map(|last| range.after(&last.key));
        Ok(Some(page))
    }
}

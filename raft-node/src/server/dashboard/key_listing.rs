//! Lists keys for the page, with the beginning of each value, so that the response is small even if the
//! values are large.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::future::try_join_all;
use raft_core::kv::{Excerpt, KeyValue, Keys, LeaseId, LeaseInfo, Listing, ListingContent};
use serde::Serialize;
use utoipa::ToSchema;

use super::search::{SearchEntry, counts, search, utf8_prefix};
use crate::api::error::RequestError;
use crate::node::{AuthorizedNode, Consistency, ListRequest, ReadOptions, Value};
use crate::server::http::problem::Problem;
use crate::server::http::query::Query;
use crate::server::http::response::{self, Response};

/// How many bytes of a value are sent. The page shows 120 characters, and each may be an escape sequence.
const EXCERPT_BYTES: u32 = 1024;
/// The maximum number of keys in a response.
const MAX_KEYS: u32 = 100;

/// A part of the store, with the beginning of each value.
#[derive(Serialize, ToSchema)]
#[schema(as = DashboardContents)]
pub(crate) struct KeyListing<'a> {
    items: Vec<Item>,
    /// Whether more follows: ask again with `after` or `after_base64`.
    more: bool,
    /// The log index at which the store last changed; 0 if it never did.
    revision: u64,
    /// With `contains` or `folders`: how many keys match, on all pages.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    count: Option<u64>,
    /// With `folders`: the folders of this page. They stand between its items.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    folders: Option<Vec<Folder<'a>>>,
    /// With `folders`: the folder with the most bytes, on all pages.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    largest_folder: Option<Folder<'a>>,
    /// If more follows and the last key is UTF-8: the `after` of the next page.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    after: Option<&'a str>,
    /// If more follows and the last key is not UTF-8: the `after_base64` of the next page.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    after_base64: Option<String>,
}

/// The keys that begin with a prefix that ends in `/`.
#[derive(Serialize, ToSchema)]
#[schema(as = DashboardFolder)]
struct Folder<'a> {
    prefix: &'a str,
    keys: u64,
    /// The length of its keys and values.
    bytes: u64,
}

impl<'a> Folder<'a> {
    fn of(entry: &'a SearchEntry) -> Option<Folder<'a>> {
        Some(Folder { prefix: str::from_utf8(&entry.name).ok()?, keys: entry.keys?, bytes: entry.bytes })
    }
}

/// A key and the beginning of its value.
#[derive(Serialize, ToSchema)]
#[schema(as = DashboardItem)]
pub(super) struct Item {
    /// Bytes that are not UTF-8 appear as `\xNN`.
    key: String,
    /// The exact key, if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    key_base64: Option<String>,
    /// Whether the value is bytes. `start` is then base64, and otherwise the text of a JSON value.
    bytes: bool,
    /// At most 1024 bytes of the value.
    start: String,
    /// The length of the whole value in bytes.
    length: u64,
    /// The log index at which the key last changed.
    revision: u64,
    /// How often the key was set since it was created.
    version: u64,
    /// The key's lease, as text, because JavaScript's numbers cannot hold every lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    lease: Option<String>,
    #[serde(skip)]
    lease_id: Option<LeaseId>,
    /// In a listing of keys: the TTL of the key's lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    ttl_ms: Option<u64>,
    /// In a listing of keys: the time until the key's lease expires, unless it is renewed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    remaining_ms: Option<u64>,
}

/// `GET /api/dashboard/contents`. Of all keys, a token for some of them lists those.
///
/// # Errors
/// As for every read.
pub(crate) async fn contents(node: &AuthorizedNode, query: Query) -> Result<Response, Problem> {
    let found = search(node, &query, query.limit.unwrap_or(MAX_KEYS).min(MAX_KEYS)).await?;
    let mut items = Vec::new();
    for entry in found.names.iter().filter(|entry| entry.keys.is_none()) {
        items.extend(Item::read(node, &entry.name, query.read_options()).await?);
    }
    add_ttls(node, &mut items, query.read_options()).await?;
    let last = found.names.last().filter(|_| found.more).map(|entry| &entry.name);
    let last_text = last.and_then(|name| str::from_utf8(name).ok());
    let contents = KeyListing {
        more: found.more,
        revision: items.iter().map(|item| item.revision).fold(found.revision, u64::max),
        count: counts(&query).then_some(found.count),
        folders: counts(&query).then(|| found.names.iter().filter_map(Folder::of).collect()),
        largest_folder: found.largest.as_ref().and_then(Folder::of),
        after: last_text,
        after_base64: last.filter(|_| last_text.is_none()).map(|name| STANDARD.encode(name)),
        items,
    };
    Ok(response::json(serde_json::to_vec(&contents).expect("encoding into memory")))
}

/// Adds the TTL and the remaining time of each item's lease.
async fn add_ttls(
    node: &AuthorizedNode,
    items: &mut [Item],
    options: ReadOptions,
) -> Result<(), RequestError> {
    let ids: BTreeSet<LeaseId> = items.iter().filter_map(|item| item.lease_id).collect();
    let leases = try_join_all(ids.into_iter().map(|id| read_lease(node, id, options))).await?;
    for item in items {
        let lease = leases.iter().flatten().find(|info| Some(info.lease) == item.lease_id);
        (item.ttl_ms, item.remaining_ms) = lease.map(|info| (info.ttl_ms, info.remaining_ms)).unzip();
    }
    Ok(())
}

/// Reads a lease without its keys.
pub(super) async fn read_lease(
    node: &AuthorizedNode,
    id: LeaseId,
    options: ReadOptions,
) -> Result<Option<LeaseInfo>, RequestError> {
    let mut next = node.list_leases(LeaseId(id.0.saturating_sub(1)), 1, false, options).await?;
    Ok(next.pop().filter(|info| info.lease == id))
}

impl Item {
    /// Reads a key that a listing has just found. Returns `None` if it was deleted meanwhile.
    pub(super) async fn read(
        node: &AuthorizedNode,
        key: &Bytes,
        options: ReadOptions,
    ) -> Result<Option<Item>, RequestError> {
        // The listing has made this node catch up.
        let options = ReadOptions { consistency: Consistency::Stale, ..options };
        if let Ok(text) = str::from_utf8(key) {
            let request = ListRequest { prefix: text.to_owned(), after: None, limit: 1, values: true };
            let first = node.excerpts(request, EXCERPT_BYTES, options).await?.entries.pop();
            return Ok(first.filter(|(found, _)| found.as_str() == text).map(|(_, it)| Item::new(key, &it)));
        }
        // The store has excerpts only for text keys.
        let listing = Listing {
            keys: Keys::One(key.clone()),
            descending: false,
            limit: 1,
            show: ListingContent::Values,
        };
        let found = node.read_range(listing, None, options).await?.0.items.pop();
        let Some(KeyValue { value: Some(mut start), revision, version, lease, .. }) = found else {
            return Ok(None);
        };
        let length = start.len() as u64;
        let (Value::Json(data) | Value::Bytes(data)) = &mut start;
        data.truncate(EXCERPT_BYTES as usize);
        Ok(Some(Item::new(key, &Excerpt { start, length, revision, version, lease })))
    }

    fn new(key: &[u8], excerpt: &Excerpt) -> Item {
        let (bytes, start) = match &excerpt.start {
            Value::Json(text) => (false, utf8_prefix(text).to_owned()),
            Value::Bytes(data) => (true, STANDARD.encode(data)),
        };
        Item {
            key: escaped(key),
            key_base64: str::from_utf8(key).is_err().then(|| STANDARD.encode(key)),
            bytes,
            start,
            length: excerpt.length,
            revision: excerpt.revision.0,
            version: excerpt.version,
            lease: excerpt.lease.map(|lease| lease.to_string()),
            lease_id: excerpt.lease,
            ttl_ms: None,
            remaining_ms: None,
        }
    }
}

/// Returns a key as text, with `\xNN` for each byte that is not UTF-8.
fn escaped(key: &[u8]) -> String {
    let mut text = String::new();
    for chunk in key.utf8_chunks() {
        let _ = write!(text, "{}{}", chunk.valid(), chunk.invalid().escape_ascii());
    }
    text
}

#[cfg(test)]
mod tests {
    use raft_core::types::LogIndex;

    use super::*;

    #[test]
    fn a_value_is_cut_between_characters_and_keeps_its_spelling() {
        let excerpt = |start, length| Excerpt {
            start,
            length,
            revision: LogIndex(7),
            version: 3,
            lease: (length == 2).then_some(LeaseId(u64::MAX)),
        };
        let json = Value::Json(Bytes::copy_from_slice(&"\"1.0é".as_bytes()[..5]));
        let bytes = Value::Bytes(Bytes::from_static(&[0xff, 0]));
        let items = [Item::new(b"a", &excerpt(json, 900)), Item::new(b"b\xfe", &excerpt(bytes, 2))];
        let expected = concat!(
            r#"[{"key":"a","bytes":false,"start":"\"1.0","length":900,"revision":7,"version":3},"#,
            r#"{"key":"b\\xfe","key_base64":"Yv4=","bytes":true,"start":"/wA=","length":2,"revision":7,"#,
            r#""version":3,"lease":"18446744073709551615"}]"#
        );
        assert_eq!(serde_json::to_string(&items).unwrap(), expected);
    }
}

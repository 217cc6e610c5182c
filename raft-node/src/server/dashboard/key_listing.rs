//! Lists keys for the page, with the beginning of each value, so that the response is small even if the
//! values are large.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raft_core::kv::{Excerpt, ExcerptPage};
use raft_core::types::LogIndex;
use serde::Serialize;
use utoipa::ToSchema;

use super::search::{SearchPage, search};
use crate::node::{Consistency, ListRequest, Node, ReadOptions, Value};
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
    items: Vec<Item<'a>>,
    /// Whether more follows: ask again with `after`, the last key of this page.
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
    /// With `contains` or `folders`, if more follows: the `after` of the next page.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    after: Option<&'a str>,
}

/// The keys that begin with a prefix that ends in `/`.
#[derive(Serialize, ToSchema)]
#[schema(as = DashboardFolder)]
struct Folder<'a> {
    prefix: &'a str,
    keys: u64,
}

/// A key and the beginning of its value.
#[derive(Serialize, ToSchema)]
#[schema(as = DashboardItem)]
struct Item<'a> {
    key: &'a str,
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
}

/// `GET /api/dashboard/contents`. Of all keys, a token for some of them lists those.
///
/// # Errors
/// As forevery read.
pub(crate) async fn contents(node: &Node, query: Query) -> Result<Response, Problem> {
    let limit = query.limit.unwrap_or(MAX_KEYS).min(MAX_KEYS);
    let options = query.read_options();
    if query.folders || query.contains.is_some() {
        let found = search(node, &query, limit as usize).await?;
        return Ok(response::json(render(&with_values(node, &found, options).await?, Some(&found))));
    }
    let Query { prefix, after, .. } = query;
    let mut prefixes = node.visible_within(prefix).into_iter();
    let list = async |prefix, limit| {
        let request = ListRequest { prefix, after: after.clone(), limit, values: true };
        node.excerpts(request, EXCERPT_BYTES, options).await
    };
    let mut page = list(prefixes.next().unwrap_or_default(), limit).await?;
    for prefix in prefixes {
        let left = limit.saturating_sub(u32::try_from(page.entries.len()).unwrap_or(limit));
        // Without room for more, only find out whether there are any.
        let next = list(prefix, left.max(1)).await?;
        page.more |= next.more || (left == 0 && !next.entries.is_empty());
        if page.more && left == 0 {
            break;
        }
        page.entries.extend(next.entries);
    }
    Ok(response::json(render(&page, None)))
}

/// Reads the beginnings of the values of the keys that a search has found.
async fn with_values(node: &Node, found: &SearchPage, options: ReadOptions) -> Result<ExcerptPage, Problem> {
    // The search has made this node catch up.
    let options = ReadOptions { consistency: Consistency::Stale, ..options };
    let mut entries = Vec::new();
    for name in found.names.iter().filter(|name| name.keys.is_none()) {
        let request = ListRequest { prefix: name.text.clone(), after: None, limit: 1, values: true };
        let first = node.excerpts(request, EXCERPT_BYTES, options).await?.entries;
        // The key may have been deleted meanwhile.
        entries.extend(first.into_iter().filter(|(key, _)| key.as_str() == name.text));
    }
    Ok(ExcerptPage { entries, more: found.more, revision: LogIndex(found.revision) })
}

fn render(page: &ExcerptPage, found: Option<&SearchPage>) -> Vec<u8> {
    let items = page.entries.iter().map(|(key, excerpt)| {
        let Excerpt { start, length, revision, version, lease } = excerpt;
        let lease = lease.map(|lease| lease.to_string());
        let (bytes, start) = match start {
            Value::Json(text) => (false, whole_characters(text).to_owned()),
            Value::Bytes(data) => (true, STANDARD.encode(data)),
        };
        Item {
            key: key.as_str(),
            bytes,
            start,
            length: *length,
            revision: revision.0,
            version: *version,
            lease,
        }
    });
    let names = found.map_or(&[][..], |found| &found.names);
    let folders = names.iter().filter_map(|name| Some(Folder { prefix: &name.text, keys: name.keys? }));
    let contents = KeyListing {
        items: items.collect(),
        more: page.more,
        revision: page.revision.0,
        count: found.map(|found| found.count),
        folders: found.map(|_| folders.collect()),
        after: names.last().filter(|_| page.more).map(|name| name.text.as_str()),
    };
    serde_json::to_vec(&contents).expect("encoding into memory")
}

/// Returns the text without an incomplete character at its end.
fn whole_characters(text: &[u8]) -> &str {
    let valid = std::str::from_utf8(text).map_or_else(|error| error.valid_up_to(), str::len);
    std::str::from_utf8(&text[..valid]).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raft_core::kv::LeaseId;

    use super::*;
    use crate::node::Key;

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
        let entries =
            vec![(Key::new("a").unwrap(), excerpt(json, 900)), (Key::new("b").unwrap(), excerpt(bytes, 2))];
        let page = ExcerptPage { entries, more: true, revision: LogIndex(9) };
        let expected = concat!(
            r#"{"items":[{"key":"a","bytes":false,"start":"\"1.0","length":900,"revision":7,"version":3},"#,
            r#"{"key":"b","bytes":true,"start":"/wA=","length":2,"revision":7,"version":3,"#,
            r#""lease":"18446744073709551615"}],"more":true,"revision":9}"#
        );
        assert_eq!(String::from_utf8(render(&page, None)).unwrap(), expected);
    }
}

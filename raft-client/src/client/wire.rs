//! The paths, bodies and responses of the client's requests.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use raft_core::kv;
use raft_core::types::LogIndex;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::connection::ApiResponse;
use super::error::ClientError;
use crate::api::protocol::percent;
use crate::api::value::{self, push_string};
use crate::api::{Consistency, Deleted, Item, Key, Keys, Value, WatchRequest, Written};

/// Superseded by [`Range`](crate::store::Range).
/// Which part of the store to list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListOptions {
    /// Only keys that start with this.
    pub prefix: String,
    /// Only keys after this one.
    pub after: Option<String>,
    /// The maximum number of keys, at least 1. `None` for as many as fit into a page of about 8 MiB.
    pub limit: Option<u32>,
    /// Whether to return values, too.
    pub values: bool,
}

impl Default for ListOptions {
    /// All keys, with values.
    fn default() -> ListOptions {
        ListOptions { prefix: String::new(), after: None, limit: None, values: true }
    }
}

/// Superseded by [`RangeResponse`](crate::store::RangeResponse).
/// A page of a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// Keys ordered by their bytes. Each has its value, or `None` if only keys were requested.
    pub entries: Vec<(String, Option<Value>)>,
    /// Whether keys remain after the last of `entries`.
    pub more: bool,
    /// The log index at which the store last changed; 0 if it never did.
    pub revision: LogIndex,
}

#[derive(Deserialize)]
struct WriteResponse {
    revision: u64,
    created: Option<u64>,
    version: Option<u64>,
    lease: Option<u64>,
    #[serde(default)]
    deleted: bool,
}

#[derive(Deserialize)]
struct PageResponse<'a> {
    #[serde(borrow)]
    state_machine: Option<BTreeMap<Cow<'a, str>, &'a RawValue>>,
    keys: Option<Vec<String>>,
    revision: u64,
    #[serde(default)]
    more: bool,
}

/// The path and query of a watch.
pub(super) fn watch_target(request: &WatchRequest) -> Result<String, ClientError> {
    let mut target = "/api/watch?bytes=base64".to_owned();
    let mut add = |name: &str, value: &str| {
        target.push_str(name);
        percent::encode_into(&mut target, value);
    };
    for (name, text) in selection(&request.keys)? {
        if request.keys != Keys::all() {
            add(&format!("&{name}="), &text);
        }
    }
    if let Some(since) = request.since {
        add("&since=", &since.to_string());
    }
    if request.previous {
        add("&previous=", "true");
    }
    Ok(target)
}

/// The query parameters or JSON fields that select keys.
pub(crate) fn selection(keys: &Keys) -> Result<Vec<(&'static str, String)>, ClientError> {
    let text = |bound: &[u8]| {
        let detail = "the bounds of a range must be text: select a larger range, and filter its keys";
        String::from_utf8(bound.to_vec()).map_err(|_| ClientError::InvalidInput(detail.to_owned()))
    };
    Ok(match keys {
        Keys::One(key) => match text(key) {
            Ok(key) => vec![("key", key)],
            Err(_) => vec![("key_base64", STANDARD.encode(key))],
        },
        Keys::Range { from, .. } if *keys == Keys::starting_with(from) => vec![("prefix", text(from)?)],
        Keys::Range { from, to: None } => vec![("from", text(from)?)],
        Keys::Range { from, to: Some(to) } => vec![("from", text(from)?), ("to", text(to)?)],
    })
}

fn check_key(key: &str) -> Result<(), ClientError> {
    Key::new(key).map(|_| ()).map_err(|error| ClientError::InvalidInput(error.to_string()))
}

/// Appends the encoded key to a path.
pub(super) fn key_path(prefix: &str, key: &str) -> Result<String, ClientError> {
    check_key(key)?;
    let mut path = String::with_capacity(prefix.len() + key.len() + 64);
    path.push_str(prefix);
    percent::encode_into(&mut path, key);
    Ok(path)
}

/// The value of the query parameter `consistency`.
pub(super) fn consistency(consistency: Consistency) -> &'static str {
    match consistency {
        Consistency::Linearizable => "linearizable",
        Consistency::Stale => "stale",
    }
}

/// The longest path with its query that a caller can give.
const MAX_TARGET: usize = 32_768;

/// The query parameter that names an object. A valid name needs no encoding.
pub(super) fn object(on: Option<&str>) -> Result<Option<String>, ClientError> {
    let Some(name) = on else { return Ok(None) };
    raft_core::parts::Address::shared(name).map_err(|error| ClientError::InvalidInput(error.to_string()))?;
    Ok(Some(format!("on={name}")))
}

/// A path that a caller has given, as it can stand in a request.
pub(super) fn target(path: &str) -> Result<String, ClientError> {
    let target = percent::encode_rest(path);
    if target.len() > MAX_TARGET {
        let detail = format!("the query has {} bytes: at most {MAX_TARGET} are possible", target.len());
        return Err(ClientError::InvalidInput(detail));
    }
    Ok(target)
}

/// The path and query of a listing.
pub(super) fn list_target(options: &ListOptions, freshness: Consistency) -> Result<String, ClientError> {
    let mut target = format!("/api/state_machine?bytes=base64&consistency={}", consistency(freshness));
    if options.limit == Some(0) {
        return Err(ClientError::InvalidInput("the limit of a listing is 1 at least".to_owned()));
    }
    if let Some(limit) = options.limit {
        target.push_str(&format!("&limit={limit}"));
    }
    if !options.values {
        target.push_str("&values=false");
    }
    let texts = [("&prefix=", Some(&options.prefix)), ("&after=", options.after.as_ref())];
    for (name, text) in texts {
        if let Some(text) = text.filter(|text| !text.is_empty()) {
            if text.len() > Key::MAX_LEN {
                let limit = Key::MAX_LEN;
                return Err(ClientError::InvalidInput(format!("no key is longer than {limit} bytes")));
            }
            target.push_str(name);
            percent::encode_into(&mut target, text);
        }
    }
    Ok(target)
}

/// Checks the text of a JSON value.
pub(super) fn json_value(text: &str) -> Result<Bytes, ClientError> {
    match serde_json::from_str::<&RawValue>(text) {
        Ok(value) => Ok(Bytes::copy_from_slice(value.get().as_bytes())),
        Err(error) => Err(ClientError::InvalidInput(format!("the value is not JSON: {error}"))),
    }
}

/// The body of a request to delete a key.
pub(super) fn delete_body(key: &str) -> Result<Bytes, ClientError> {
    check_key(key)?;
    let mut body = Vec::with_capacity(key.len() + 16);
    body.extend_from_slice(b"{\"key\":");
    push_string(&mut body, key);
    body.push(b'}');
    Ok(body.into())
}

/// Returns a response that is a JSON document, as text.
pub(super) fn text(response: ApiResponse) -> Result<String, ClientError> {
    let document: &RawValue = report(&response)?;
    Ok(document.get().to_owned())
}

/// Returns the first key in the response to a listing.
pub(super) fn first_row(response: &str) -> Result<Option<String>, ClientError> {
    #[derive(Deserialize)]
    struct Rows<'a> {
        #[serde(borrow)]
        items: Vec<&'a RawValue>,
    }
    let rows: Rows<'_> = serde_json::from_str(response).map_err(|error| unreadable("a node", error))?;
    Ok(rows.items.first().map(|row| row.get().to_owned()))
}

/// Parses a response that is a JSON document.
pub(super) fn report<'a, T: Deserialize<'a>>(response: &'a ApiResponse) -> Result<T, ClientError> {
    serde_json::from_slice(&response.body).map_err(|error| unreadable(&response.endpoint, error))
}

pub(super) fn unreadable(endpoint: &str, error: impl std::fmt::Display) -> ClientError {
    let detail = format!("its response cannot be parsed: {error}");
    ClientError::Protocol { endpoint: endpoint.to_owned(), detail }
}

/// Parses the response to a set.
pub(super) fn written(response: &ApiResponse) -> Result<Written, ClientError> {
    let WriteResponse { revision, created, version, lease, .. } = report(response)?;
    let properties = created.zip(version).map(|(created, version)| kv::WrittenKey {
        created: LogIndex(created),
        version,
        lease: lease.map(kv::LeaseId),
    });
    Ok(Written { revision: LogIndex(revision), properties })
}

/// Parses the response to a delete.
pub(super) fn deleted(response: &ApiResponse) -> Result<Deleted, ClientError> {
    let WriteResponse { revision, deleted, .. } = report(response)?;
    Ok(Deleted { deleted, revision: LogIndex(revision) })
}

/// Parses a response with a raw value.
pub(super) fn item(response: ApiResponse) -> Result<Item, ClientError> {
    let no_revision = || unreadable(&response.endpoint, "it has no Raft-Revision");
    let revision = response.revision.ok_or_else(no_revision)?;
    let is_json = response.content_type.starts_with("application/json");
    let value = if is_json { Value::Json(response.body) } else { Value::Bytes(response.body) };
    Ok(Item { value, revision: LogIndex(revision) })
}

/// Parses a listing.
pub(super) fn page(response: &ApiResponse) -> Result<Page, ClientError> {
    let page: PageResponse<'_> = report(response)?;
    let entries = match (page.state_machine, page.keys) {
        (Some(values), _) => values
            .into_iter()
            .map(|(key, text)| (key.into_owned(), Some(value::decode(&response.body, text.get()))))
            .collect(),
        (None, Some(keys)) => keys.into_iter().map(|key| (key, None)).collect(),
        (None, None) => return Err(unreadable(&response.endpoint, "it has neither state_machine nor keys")),
    };
    Ok(Page { entries, more: page.more, revision: LogIndex(page.revision) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(body: &'static str) -> ApiResponse {
        ApiResponse {
            endpoint: "h:1".into(),
            status: 200,
            content_type: "application/json".into(),
            revision: Some(3),
            body: Bytes::from_static(body.as_bytes()),
        }
    }

    #[test]
    fn listings_keep_types_and_order() {
        let text = r#"{"state_machine":{"a":"x","b":{"$base64":"AP8="},"c\n":[1, 2]},
            "revision":9,"more":true,"after":"c\n","new":1}"#;
        let json = |text: &'static str| Some(Value::Json(Bytes::from_static(text.as_bytes())));
        let expected = Page {
            entries: vec![
                ("a".into(), json("\"x\"")),
                ("b".into(), Some(Value::Bytes(Bytes::from_static(&[0, 255])))),
                ("c\n".into(), json("[1, 2]")),
            ],
            more: true,
            revision: LogIndex(9),
        };
        assert_eq!(page(&response(text)), Ok(expected));
        let keys = page(&response(r#"{"keys":["b","a"],"revision":1}"#)).unwrap();
        assert_eq!(keys.entries, [("b".into(), None), ("a".into(), None)]);
        assert!(!keys.more);
        for bad in ["", "{}", "[]", r#"{"revision":1}"#] {
            assert!(matches!(page(&response(bad)), Err(ClientError::Protocol { .. })), "{bad}");
        }
    }

    #[test]
    fn targets_are_encoded() {
        assert_eq!(key_path("/api/raw/", "a/b ?é").unwrap(), "/api/raw/a%2Fb%20%3F%C3%A9");
        let options =
            ListOptions { prefix: "a&b".into(), after: Some("+".into()), limit: Some(2), values: false };
        assert_eq!(
            list_target(&options, Consistency::Stale).unwrap(),
            "/api/state_machine?bytes=base64&consistency=stale&limit=2&values=false&prefix=a%26b&after=%2B"
        );
        assert!(list_target(&ListOptions { limit: Some(0), ..options }, Consistency::Stale).is_err());
    }

    #[test]
    fn bad_input_is_refused_before_it_is_sent() {
        for key in ["", &"k".repeat(4097)] {
            assert!(matches!(key_path("/", key), Err(ClientError::InvalidInput(_))));
            assert!(matches!(delete_body(key), Err(ClientError::InvalidInput(_))));
        }
        for value in ["", "{", "1 2", "nul", "{\"a\":1},\"x\":2"] {
            assert!(matches!(json_value(value), Err(ClientError::InvalidInput(_))), "{value}");
        }
        assert_eq!(json_value(" [1, 2] ").unwrap(), "[1, 2]");
        assert_eq!(delete_body("a\"").unwrap(), r#"{"key":"a\""}"#);
    }

    #[test]
    fn raw_values_have_the_type_they_were_set_with() {
        let json = item(response("\"x\"")).unwrap();
        assert_eq!(json.value, Value::Json(Bytes::from_static(b"\"x\"")));
        assert_eq!(json.revision, LogIndex(3));
        let bytes = ApiResponse { content_type: "application/octet-stream".into(), ..response("x") };
        assert_eq!(item(bytes).unwrap().value, Value::Bytes(Bytes::from_static(b"x")));
        assert!(item(ApiResponse { revision: None, ..response("x") }).is_err());
    }
}

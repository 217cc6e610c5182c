//! Endpoints of the key-value store.

use std::collections::BTreeMap;

use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::{ETAG, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use raft_common::api::protocol::RAFT_REVISION;
use raft_common::api::rows::{push_number, push_written};
use raft_common::api::value::{BytesAs, push_json, push_string};
use raft_core::kv::{Attach, Operation, Set};
use raft_core::types::LogIndex;
use serde::de::IgnoredAny;

use super::dispatch::{Api, RequestContext};
use crate::node::{
    AuthorizedNode, Consistency, Deleted, Item, Key, ListRequest, ReadOptions, ShortRead, Value,
    WriteOptions, Written,
};
use crate::server::http::input::{self, MediaType};
use crate::server::http::problem::Problem;
use crate::server::http::query::Query;
use crate::server::http::response::{self, Body, Response};
use crate::server::memory_budget::SMALL_BODY_BYTES;
use crate::server::store_json::operations::OperationSpec;
use crate::server::store_json::{self, ConditionalWrite};

impl Query {
    pub(crate) fn read_options(&self) -> ReadOptions {
        ReadOptions { consistency: self.consistency, timeout: self.timeout }
    }
}

pub(super) fn write_options(call: &RequestContext<'_>, query: &Query) -> Result<WriteOptions, Problem> {
    Ok(WriteOptions { session: input::session_step(call.headers())?, timeout: query.timeout })
}

/// `POST /api/set`.
pub(super) async fn set(call: &mut RequestContext<'_>) -> Result<Response, Problem> {
    let options = write_options(call, &call.query()?)?;
    let (body, _, _reservation) = call.body().await?;
    let (key, value) = match input::parse_set(&body, call.api.max_value) {
        parsed if needs_transaction(call, parsed.is_err(), &body, &["key", "value"]) => {
            return Box::pin(write(call, &body, options)).await;
        }
        plain => plain?,
    };
    let written = call.node.set_parsed(key.clone(), value, &options).await?;
    Ok(response::json(render_set(&key, written)))
}

/// `PUT /api/raw/{key}` and `PUT /api/raw?key=`.
pub(super) async fn raw_put(call: &mut RequestContext<'_>) -> Result<Response, Problem> {
    let (key, ttl_ms, options) = {
        let query = call.query()?;
        let options = write_options(call, &query)?;
        (call.key(&query)?, query.ttl_ms, options)
    };
    call.check_has_value()?;
    let (body, media, _reservation) = call.body().await?;
    let value = input::parse_raw(body, media, call.api.max_value)?;
    if ttl_ms.is_some() || input::has_conditions(call.headers()) {
        let key = Bytes::copy_from_slice(key.as_str().as_bytes());
        let lease = ttl_ms.map_or(Attach::Nothing, |ttl_ms| Attach::New { ttl_ms });
        let operation = Operation::Set(Set { key, value: Some(value), lease, previous: false });
        return Box::pin(write_if(call, ConditionalWrite { conditions: Vec::new(), operation }, options))
            .await;
    }
    let written = call.node.set_parsed(key.clone(), value, &options).await?;
    Ok(response::json(render_set(&key, written)))
}

/// `POST /api/delete`.
pub(super) async fn delete(call: &mut RequestContext<'_>) -> Result<Response, Problem> {
    let options = write_options(call, &call.query()?)?;
    let (body, _, _reservation) = call.body().await?;
    let key = match input::parse_delete(&body) {
        parsed if needs_transaction(call, parsed.is_err(), &body, &["key"]) => {
            return Box::pin(write(call, &body, options)).await;
        }
        plain => plain?,
    };
    let deleted = call.node.delete_key(key.clone(), options).await?;
    Ok(response::json(render_delete(&key, deleted)))
}

/// `POST /api/increment`, and the endpoints of all other operations that the table offers.
pub(super) async fn update(call: &mut RequestContext<'_>) -> Result<Response, Problem> {
    let options = write_options(call, &call.query()?)?;
    let (body, _, _reservation) = call.body().await?;
    write(call, &body, options).await
}

/// Whether a write has conditions, or other fields than the `plain` ones. The error about an unknown field
/// then names all fields.
fn needs_transaction(call: &RequestContext<'_>, is_not_plain: bool, body: &[u8], plain: &[&str]) -> bool {
    let has_other =
        |fields: BTreeMap<String, IgnoredAny>| fields.keys().any(|name| !plain.contains(&&**name));
    input::has_conditions(call.headers())
        || (is_not_plain && serde_json::from_slice(body).is_ok_and(has_other))
}

/// Reads the route's operation with all its fields, and runs it as a transaction.
async fn write(call: &RequestContext<'_>, body: &Bytes, options: WriteOptions) -> Result<Response, Problem> {
    let described = OperationSpec::at(call.route.path).expect("only the routes of operations lead here");
    write_if(call, ConditionalWrite::read(body, described)?, options).await
}

/// Runs a write if its own conditions and those in the headers hold.
async fn write_if(
    call: &RequestContext<'_>,
    mut write: ConditionalWrite,
    options: WriteOptions,
) -> Result<Response, Problem> {
    write.conditions.extend(input::conditions(call.headers(), &write.keys())?);
    let body = Body::from(store_json::write_if(call.node, write, options).await?);
    Ok(response::json(call.budgeted(body)?))
}

/// `POST /api/session`.
pub(super) async fn session(call: &mut RequestContext<'_>) -> Result<Response, Problem> {
    let timeout = call.query()?.timeout;
    let (body, _, _reservation) = call.body().await?;
    let client = input::parse_session(&body)?;
    call.node.register_session(client, timeout).await?;
    Ok(response::json(&b"{\"success\":true}"[..]))
}

/// Returns which key a read is for, and its options.
fn read_request(call: &RequestContext<'_>) -> Result<(Key, ReadOptions), Problem> {
    let query = call.query()?;
    Ok((call.key(&query)?, query.read_options()))
}

/// Reads a key. The replica's thread copies each value that is requested, so a budget limits how many copies
/// of long values exist at once.
pub(super) async fn read(
    api: &Api,
    node: &AuthorizedNode,
    key: Key,
    options: ReadOptions,
) -> Result<Option<Item>, Problem> {
    if let ShortRead::Complete(item) = node.get_short(key.clone(), SMALL_BODY_BYTES as u32, options).await? {
        return Ok(item);
    }
    let _copy = api.budgets.copies.wait(2 * api.max_value).await?;
    // A linearizable read has caught up by now, so this node's own state is recent enough.
    Ok(node.get_key(key, ReadOptions { consistency: Consistency::Stale, ..options }).await?)
}

/// `GET /api/get/{key}` and `GET /api/get?key=`.
pub(super) async fn get(call: &RequestContext<'_>) -> Result<Response, Problem> {
    let (key, options) = read_request(call)?;
    let item = read(call.api, call.node, key.clone(), options).await?;
    let revision = item.as_ref().map(|item| item.revision.0);
    if let Some(revision) = revision.filter(|revision| input::is_known(call.headers(), *revision)) {
        return Ok(not_modified(revision));
    }
    let mut response = response::json(call.budgeted(Body::from(render_get(&key, item.as_ref())))?);
    if let Some(revision) = revision {
        response.headers_mut().insert(ETAG, response::etag(revision));
        response.headers_mut().insert(RAFT_REVISION, HeaderValue::from(revision));
    }
    Ok(response)
}

/// `GET /api/raw/{key}` and `GET /api/raw?key=`.
pub(super) async fn raw_get(call: &RequestContext<'_>) -> Result<Response, Problem> {
    let (key, options) = read_request(call)?;
    let Some(Item { value, revision }) = read(call.api, call.node, key, options).await? else {
        return Err(Problem::key_not_set());
    };
    if input::is_known(call.headers(), revision.0) {
        return Ok(not_modified(revision.0));
    }
    let (media, data) = raw(value);
    let mut response = response::ok(media.name(), call.budgeted(Body::from(data))?);
    let headers = response.headers_mut();
    headers.insert(RAFT_REVISION, HeaderValue::from(revision.0));
    headers.insert(ETAG, response::etag(revision.0));
    // Prevent browsers from treating stored bytes as a page of this origin.
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    Ok(response)
}

/// The body of a response that is only the value, and its type.
pub(super) fn raw(value: Value) -> (MediaType, Bytes) {
    match value {
        Value::Json(text) => (MediaType::Json, text),
        Value::Bytes(data) => (MediaType::OctetStream, data),
    }
}

/// Tells a client that it has the value already.
fn not_modified(revision: u64) -> Response {
    let mut response = Response::new(Body::default());
    *response.status_mut() = StatusCode::NOT_MODIFIED;
    response.headers_mut().insert(ETAG, response::etag(revision));
    response
}

/// `GET /api/state_machine`.
pub(super) async fn state_machine(call: &RequestContext<'_>) -> Result<Response, Problem> {
    let (body, reservation) = call.api.budgets.listing(|| list(call), Body::len).await?;
    Ok(response::json(body.holding(reservation)))
}

async fn list(call: &RequestContext<'_>) -> Result<Body, Problem> {
    let query = call.query()?;
    let options = query.read_options();
    let Query { prefix, after, limit, keys_only, bytes_as, .. } = query;
    let request = ListRequest { prefix, after, limit: limit.unwrap_or(u32::MAX), values: !keys_only };
    let add = |rows: &mut ListingJson, key, item: Option<Item>| rows.add(key, item.as_ref(), bytes_as);
    let (rows, more, revision) = call.node.list_into(request, options, add).await?;
    Ok(Body::from(rows.finish(!keys_only, more, revision)))
}

pub(super) fn render_set(key: &Key, written: Written) -> Vec<u8> {
    let mut out = Vec::with_capacity(key.as_str().len() + 64);
    out.extend_from_slice(b"{\"success\":true,\"key\":");
    push_string(&mut out, key.as_str());
    out.extend_from_slice(b",\"revision\":");
    push_number(&mut out, written.revision.0);
    if let Some(properties) = &written.properties {
        push_written(&mut out, properties);
    }
    out.push(b'}');
    out
}

fn render_delete(key: &Key, Deleted { deleted, revision }: Deleted) -> Vec<u8> {
    let mut out = Vec::with_capacity(key.as_str().len() + 80);
    out.extend_from_slice(b"{\"success\":true,\"key\":");
    push_string(&mut out, key.as_str());
    out.extend_from_slice(if deleted { b",\"deleted\":true" } else { b",\"deleted\":false" });
    out.extend_from_slice(b",\"revision\":");
    push_number(&mut out, revision.0);
    out.push(b'}');
    out
}

fn render_get(key: &Key, item: Option<&Item>) -> Vec<u8> {
    let mut out = Vec::with_capacity(key.as_str().len() + item.map_or(0, |item| item.value.len()) + 80);
    out.extend_from_slice(b"{\"key\":");
    push_string(&mut out, key.as_str());
    out.extend_from_slice(b",\"value\":");
    match item {
        Some(Item { value, revision }) => {
            push_json(&mut out, value, BytesAs::Text);
            out.extend_from_slice(b",\"found\":true,\"revision\":");
            push_number(&mut out, revision.0);
        }
        None => out.extend_from_slice(b"null,\"found\":false"),
    }
    out.push(b'}');
    out
}

/// The entries of a page in JSON, without the braces around them.
#[derive(Default)]
struct ListingJson {
    text: Vec<u8>,
    last: Option<Key>,
}

impl ListingJson {
    fn add(&mut self, key: Key, item: Option<&Item>, bytes_as: BytesAs) {
        if self.last.is_some() {
            self.text.push(b',');
        }
        push_string(&mut self.text, key.as_str());
        if let Some(Item { value, .. }) = item {
            self.text.push(b':');
            push_json(&mut self.text, value, bytes_as);
        }
        self.last = Some(key);
    }

    /// Returns the whole response.
    fn finish(self, values: bool, more: bool, revision: LogIndex) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.text.len() + Key::MAX_LEN + 80);
        out.extend_from_slice(if values { b"{\"state_machine\":{" } else { b"{\"keys\":[" });
        out.extend_from_slice(&self.text);
        out.extend_from_slice(if values { b"},\"revision\":" } else { b"],\"revision\":" });
        push_number(&mut out, revision.0);
        if let (true, Some(last)) = (more, self.last) {
            out.extend_from_slice(b",\"more\":true,\"after\":");
            push_string(&mut out, last.as_str());
        }
        out.push(b'}');
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> Key {
        Key::new(text).unwrap()
    }

    fn item(text: &'static str, revision: u64) -> Item {
        Item { value: Value::Json(Bytes::from_static(text.as_bytes())), revision: LogIndex(revision) }
    }

    fn text(bytes: Vec<u8>) -> String {
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn responses_follow_the_contract() {
        let written = Written { revision: LogIndex(7), properties: None };
        assert_eq!(text(render_set(&key("a\"b"), written)), r#"{"success":true,"key":"a\"b","revision":7}"#);
        let deleted = Deleted { deleted: false, revision: LogIndex(8) };
        assert_eq!(
            text(render_delete(&key("k"), deleted)),
            r#"{"success":true,"key":"k","deleted":false,"revision":8}"#
        );
        assert_eq!(
            text(render_get(&key("k"), Some(&item("\"1.0\"", 3)))),
            r#"{"key":"k","value":"1.0","found":true,"revision":3}"#
        );
        assert_eq!(text(render_get(&key("k"), None)), r#"{"key":"k","value":null,"found":false}"#);
    }

    #[test]
    fn only_a_truncated_page_has_a_continuation() {
        let page = |entries: Vec<(Key, Option<Item>)>, more| {
            let values = entries.iter().all(|(_, item)| item.is_some());
            let mut rows = ListingJson::default();
            for (key, item) in entries {
                rows.add(key, item.as_ref(), BytesAs::Text);
            }
            text(rows.finish(values, more, LogIndex(2)))
        };
        let entries = vec![(key("a"), Some(item("1", 1))), (key("b"), Some(item("[2]", 2)))];
        assert_eq!(page(entries.clone(), false), r#"{"state_machine":{"a":1,"b":[2]},"revision":2}"#);
        let cut = r#"{"state_machine":{"a":1,"b":[2]},"revision":2,"more":true,"after":"b"}"#;
        assert_eq!(page(entries, true), cut);
        let keys = r#"{"keys":["a","b"],"revision":2,"more":true,"after":"b"}"#;
        assert_eq!(page(vec![(key("a"), None), (key("b"), None)], true), keys);
        assert_eq!(page(vec![], false), r#"{"state_machine":{},"revision":2}"#);
    }
}

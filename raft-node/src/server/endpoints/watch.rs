//! `GET /api/watch`: the changes of selected keys as server-sent events.

use std::future::pending;

use bytes::Bytes;
use hyper::HeaderMap;
use raft_common::api::protocol::{LAST_EVENT_ID, RAFT_CLUSTER, RAFT_WATCH_MEMBERS, WATCH_HEARTBEAT_INTERVAL};
use raft_common::api::rows::{push_changes, push_number};
use raft_common::api::value::BytesAs;
use raft_core::kv::{Changed, Changes};
use raft_core::types::LogIndex;
use serde_json::json;
use tokio::sync::watch::Receiver;
use tokio::time::timeout;

use super::dispatch::RequestContext;
use crate::api::Members;
use crate::api::error::RequestError;
use crate::node::{WatchRequest, Watcher};
use crate::server::http::problem::Problem;
use crate::server::http::response::{self, LazyStream, Response, StreamSource};
use crate::server::memory_budget::{MemoryBudget, Reservation};
use crate::server::store_json::selected;

/// Events are sent together up to about this many bytes.
const BATCH_BYTES: usize = 64 << 10;

/// A stream of events to a client.
struct WatchStream {
    watcher: Watcher,
    /// `None` unless the client follows the members.
    members: Option<MemberAddresses>,
    bytes_as: BytesAs,
    has_ended: bool,
    budget: MemoryBudget,
    /// Encoded events that the connection has not taken yet, and the memory that is reserved for them.
    unsent: Bytes,
    reservation: Option<Reservation>,
}

/// Follows the addresses of the members, at which a client can resume its watch.
struct MemberAddresses {
    members: Receiver<Members>,
    known: Vec<String>,
}

impl MemberAddresses {
    fn new(members: Receiver<Members>) -> MemberAddresses {
        let known = addresses(&members.borrow());
        MemberAddresses { members, known }
    }

    /// Waits until they change, and returns the event. Cancel safe.
    async fn next_event(&mut self) -> Bytes {
        while self.members.changed().await.is_ok() {
            let now = addresses(&self.members.borrow_and_update());
            if now != self.known {
                self.known = now;
                return format!("event: members\ndata: {}\n\n", json!({ "addresses": self.known })).into();
            }
        }
        pending().await
    }
}

fn addresses(members: &Members) -> Vec<String> {
    members.members.iter().map(|member| member.address.clone()).collect()
}

/// `GET /api/watch`.
pub(super) async fn watch(call: &RequestContext<'_>) -> Result<Response, Problem> {
    let query = call.query()?;
    // A browser that connects again repeats the query, and adds the header.
    let last_event = last_event(call.headers())?;
    let since = last_event.or(query.since);
    let request = WatchRequest { keys: selected(&query)?, since, previous: query.previous };
    let watcher = match call.node.watch_within(request, None).await {
        // After an error, the browser would not connect once more.
        Err(error) if last_event.is_some() && is_transient(&error) => {
            return Ok(response::events(StreamSource::beginning(last(error), None)));
        }
        watcher => watcher?,
    };
    // The first event says where the watch begins. So the client can continue from there after any fault.
    let begins = progress(since.unwrap_or_else(|| watcher.revision()));
    let follows_members = call.headers().contains_key(RAFT_WATCH_MEMBERS);
    let stream = WatchStream {
        watcher,
        members: follows_members.then(|| MemberAddresses::new(call.node.handle().subscribe_members())),
        bytes_as: query.bytes_as,
        has_ended: false,
        budget: call.api.budgets.responses.clone(),
        unsent: Bytes::new(),
        reservation: None,
    };
    let mut response = response::events(StreamSource::beginning(begins, Some(stream.rest())));
    if let Some(id) = call.node.handle().cluster_id().await.and_then(|id| id.to_string().parse().ok()) {
        response.headers_mut().insert(RAFT_CLUSTER, id);
    }
    Ok(response)
}

/// Whether a later request may succeed.
fn is_transient(error: &RequestError) -> bool {
    matches!(Problem::from(error.clone()).status(), 429 | 503 | 504)
}

/// Returns the revision of the last event that the client got on an earlier connection.
fn last_event(headers: &HeaderMap) -> Result<Option<LogIndex>, Problem> {
    let Some(id) = headers.get(&LAST_EVENT_ID).filter(|id| !id.is_empty()) else { return Ok(None) };
    let revision = id.to_str().ok().and_then(|text| text.parse().ok());
    let expected = "the header Last-Event-ID must be a revision, as in the `id` of an event";
    revision.map(|revision| Some(LogIndex(revision))).ok_or_else(|| Problem::bad_request(expected))
}

impl WatchStream {
    fn rest(self) -> LazyStream {
        LazyStream(Box::pin(self.next()))
    }

    /// Returns the events in parts, because the connection copies each part outside the budget.
    async fn next(mut self) -> Option<(Bytes, LazyStream)> {
        if self.unsent.is_empty() {
            if self.has_ended {
                return None;
            }
            self.unsent = self.next_events().await;
        }
        let part = match self.unsent.len() {
            ..=BATCH_BYTES => std::mem::take(&mut self.unsent),
            _ => self.unsent.split_to(BATCH_BYTES),
        };
        Some((part, self.rest()))
    }

    async fn next_events(&mut self) -> Bytes {
        self.reservation = None;
        let members = async { Some(self.members.as_mut()?.next_event().await) };
        let first = tokio::select! {
            biased;
            Some(event) = members => return event,
            first = timeout(WATCH_HEARTBEAT_INTERVAL, self.watcher.next()) => first,
        };
        let first = match first {
            Ok(Ok(first)) => first,
            Ok(Err(error)) => {
                self.has_ended = true;
                return last(error);
            }
            Err(_) => return progress(self.watcher.revision()),
        };
        let mut events = Vec::new();
        let mut next = Some(first);
        while let Some(changes) = next {
            // Base64 and the growth of the buffer need more than the changes themselves.
            let estimate = 2 * changes.changes.iter().map(Changed::cost).sum::<usize>();
            self.budget.resize(&mut self.reservation, events.len().max(estimate)).await;
            push_change(&mut events, &changes, self.bytes_as);
            next = if events.len() < BATCH_BYTES { self.watcher.take() } else { None };
        }
        events.into()
    }
}

fn progress(revision: LogIndex) -> Bytes {
    format!("event: progress\nid: {revision}\ndata: {{\"revision\":{revision}}}\n\n").into()
}

/// Returns the last event of a watch, which has no id: the client can continue from the one before.
fn last(error: RequestError) -> Bytes {
    if let RequestError::Compacted { oldest } = error {
        return format!("event: compacted\ndata: {{\"oldest\":{oldest}}}\n\n").into();
    }
    Problem::from(error).last_event()
}

fn push_change(out: &mut Vec<u8>, changes: &Changes, bytes_as: BytesAs) {
    out.extend_from_slice(b"event: change\nid: ");
    push_number(out, changes.revision.0);
    out.extend_from_slice(b"\ndata: ");
    let start = out.len();
    push_changes(out, changes, bytes_as);
    fold(out, start);
    out.extend_from_slice(b"\n\n");
}

/// Spreads the data from `start` on over several lines of the event, if it has several. Those can only be the
/// space in a JSON value, because strings escape line ends.
fn fold(out: &mut Vec<u8>, start: usize) {
    let is_end = |byte: &u8| matches!(byte, b'\n' | b'\r');
    if !out[start..].iter().any(is_end) {
        return;
    }
    let data = out.split_off(start);
    for (position, line) in data.split(is_end).enumerate() {
        if position > 0 {
            out.extend_from_slice(b"\ndata: ");
        }
        out.extend_from_slice(line);
    }
}

#[cfg(test)]
mod tests {
    use raft_core::kv::KeyValue;

    use super::*;
    use crate::node::Value;

    fn item(key: &'static [u8], value: Option<&'static str>) -> KeyValue {
        KeyValue {
            key: Bytes::from_static(key),
            value: value.map(|text| Value::Json(text.into())),
            revision: LogIndex(5),
            created: LogIndex(4),
            version: 2,
            lease: None,
        }
    }

    #[test]
    fn an_event_has_all_changes_of_a_revision() {
        let set = Changed { now: item(b"a", Some("[1,\r\n2]")), deleted: false, previous: None };
        let deleted =
            Changed { now: item(&[255], None), deleted: true, previous: Some(item(&[255], Some("1"))) };
        let mut event = Vec::new();
        let changes = Changes { revision: LogIndex(7), changes: vec![set, deleted] };
        push_change(&mut event, &changes, BytesAs::Text);
        let rest = "\"revision\":5,\"created\":4,\"version\":2}";
        let expected = format!(
            "event: change\nid: 7\ndata: {{\"revision\":7,\"changes\":[\
             {{\"set\":{{\"key\":\"a\",\"value\":[1,\ndata: \ndata: 2],{rest}}},\
             {{\"delete\":{{\"key_base64\":\"/w==\",{rest},\
             \"previous\":{{\"key_base64\":\"/w==\",\"value\":1,{rest}}}\
             ]}}\n\n"
        );
        assert_eq!(String::from_utf8(event).unwrap(), expected);
    }
}

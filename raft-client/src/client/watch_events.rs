//! Reads the events of a watch.

use bytes::{Buf as _, Bytes, BytesMut};
use raft_core::types::LogIndex;
use serde::Deserialize;

use raft_common::api::rows::Row;
use raft_common::api::{Changed, Changes};

/// The longest event that the client accepts.
const MAX_EVENT_BYTES: usize = 256 << 20;

/// Splits a stream of server-sent events.
#[derive(Debug, Default)]
pub(super) struct EventParser {
    data: BytesMut,
    /// No event ends before this position.
    searched: usize,
}

/// An event of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Change(Changes),
    /// All changes up to this revision were sent.
    Progress(LogIndex),
    /// The node has compacted the next changes.
    Compacted {
        oldest: LogIndex,
    },
    /// The node cannot continue, for this reason.
    Disconnected(String),
    /// The membership has changed. These are the addresses of the members.
    Members(Vec<String>),
    /// An unknown event, from a later release.
    Other,
}

impl EventParser {
    /// Adds what has arrived.
    ///
    /// # Errors
    /// If an event is too long.
    pub(super) fn feed(&mut self, part: &[u8]) -> Result<(), String> {
        self.data.extend_from_slice(part);
        let fits = self.data.len() <= MAX_EVENT_BYTES;
        if fits { Ok(()) } else { Err(format!("an event is longer than {MAX_EVENT_BYTES} bytes")) }
    }

    /// Returns the next complete event.
    ///
    /// # Errors
    /// If a node would not send it.
    pub(super) fn next(&mut self) -> Result<Option<Event>, String> {
        let end = self.data[self.searched..].windows(2).position(|pair| pair == b"\n\n");
        let Some(end) = end.map(|end| self.searched + end) else {
            self.searched = self.data.len().saturating_sub(1);
            return Ok(None);
        };
        let event = self.data.split_to(end).freeze();
        self.data.advance(2);
        self.searched = 0;
        read(&event).map(Some).map_err(|error| format!("an event cannot be read: {error}"))
    }
}

#[derive(Deserialize)]
struct ChangeData<'a> {
    revision: u64,
    #[serde(borrow)]
    changes: Vec<ChangedData<'a>>,
}

#[derive(Deserialize)]
struct ChangedData<'a> {
    #[serde(borrow)]
    set: Option<Row<'a>>,
    #[serde(borrow)]
    delete: Option<Row<'a>>,
    #[serde(borrow)]
    previous: Option<Row<'a>>,
}

#[derive(Deserialize)]
struct ProgressData {
    revision: u64,
}

#[derive(Deserialize)]
struct CompactedData {
    oldest: u64,
}

#[derive(Deserialize)]
struct DisconnectedData {
    detail: String,
}

#[derive(Deserialize)]
struct MembersData {
    addresses: Vec<String>,
}

fn read(event: &Bytes) -> Result<Event, String> {
    let mut kind = &b""[..];
    let mut data = Bytes::new();
    for line in event.split(|byte| *byte == b'\n') {
        if let Some(name) = line.strip_prefix(b"event: ") {
            kind = name;
        } else if let Some(more) = line.strip_prefix(b"data: ") {
            let is_first = data.is_empty();
            data = if is_first { event.slice_ref(more) } else { [&data, &b"\n"[..], more].concat().into() };
        }
    }
    fn parse<'a, T: Deserialize<'a>>(data: &'a [u8]) -> Result<T, String> {
        serde_json::from_slice(data).map_err(|error| error.to_string())
    }
    Ok(match kind {
        b"change" => Event::Change(changes(&data, parse(&data)?)?),
        b"progress" => Event::Progress(LogIndex(parse::<ProgressData>(&data)?.revision)),
        b"compacted" => Event::Compacted { oldest: LogIndex(parse::<CompactedData>(&data)?.oldest) },
        b"disconnected" => Event::Disconnected(parse::<DisconnectedData>(&data)?.detail),
        b"members" => Event::Members(parse::<MembersData>(&data)?.addresses),
        _ => Event::Other,
    })
}

fn changes(body: &Bytes, data: ChangeData<'_>) -> Result<Changes, String> {
    let changes = data.changes.into_iter().map(|change| {
        let (now, deleted) = match (change.set, change.delete) {
            (Some(row), None) => (row, false),
            (None, Some(row)) => (row, true),
            _ => return Err("a change needs either `set` or `delete`".to_owned()),
        };
        let previous = change.previous.map(|row| row.decode(body)).transpose()?;
        Ok(Changed { now: now.decode(body)?, deleted, previous })
    });
    Ok(Changes { revision: LogIndex(data.revision), changes: changes.collect::<Result<_, _>>()? })
}

#[cfg(test)]
mod tests {
    use raft_common::api::{KeyValue, Value};
    use raft_core::kv::LeaseId;

    use super::*;

    const STREAM: &str = "event: progress\nid: 3\ndata: {\"revision\":3}\n\n\
        event: change\nid: 7\ndata: {\"revision\":7,\"changes\":[\
        {\"set\":{\"key\":\"a\",\"value\":[1,\ndata: 2],\"revision\":7,\"created\":4,\"version\":2,\
        \"lease\":9},\
        \"previous\":{\"key\":\"a\",\"value\":null,\"revision\":4,\"created\":4,\"version\":1}},\
        {\"delete\":{\"key_base64\":\"/w==\",\"revision\":5,\"created\":5,\"version\":1}}]}\n\n\
        event: of_tomorrow\ndata: x\n\nevent: compacted\ndata: {\"oldest\":8}\n\n\
        event: disconnected\ndata: {\"detail\":\"why\",\"code\":\"failed\"}\n\n";

    fn item(key: &'static [u8], value: Option<&'static str>, revision: u64) -> KeyValue {
        let value = value.map(|text| Value::Json(text.into()));
        let revision = LogIndex(revision);
        KeyValue { key: key.into(), value, revision, created: revision, version: 1, lease: None }
    }

    #[test]
    fn events_are_read_however_they_arrive() {
        let now = item(b"a", Some("[1,\n2]"), 7);
        let now = KeyValue { created: LogIndex(4), version: 2, lease: Some(LeaseId(9)), ..now };
        let set = Changed { now, deleted: false, previous: Some(item(b"a", Some("null"), 4)) };
        let delete = Changed { now: item(&[255], None, 5), deleted: true, previous: None };
        let expected = [
            Event::Progress(LogIndex(3)),
            Event::Change(Changes { revision: LogIndex(7), changes: vec![set, delete] }),
            Event::Other,
            Event::Compacted { oldest: LogIndex(8) },
            Event::Disconnected("why".to_owned()),
        ];
        for size in [1, 2, 3, 50, STREAM.len()] {
            let mut events = EventParser::default();
            let mut read = Vec::new();
            for part in STREAM.as_bytes().chunks(size) {
                events.feed(part).unwrap();
                while let Some(event) = events.next().unwrap() {
                    read.push(event);
                }
            }
            assert_eq!(read, expected, "in parts of {size}");
        }
    }

    #[test]
    fn malformed_events_are_errors() {
        for bad in ["{}", r#"{"revision":1,"changes":[{}]}"#, "", "x"] {
            let mut events = EventParser::default();
            events.feed(format!("event: change\ndata: {bad}\n\n").as_bytes()).unwrap();
            assert!(events.next().is_err(), "{bad}");
        }
    }
}

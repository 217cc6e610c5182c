//! Encodes changes as the events of watches, once for all watches that get them.

use std::ops::Range;

use bytes::Bytes;
use prost::Message as _;
use raft_core::kv::{self, Changed, Changes};
use raft_core::types::LogIndex;

use crate::convert;
use crate::messages::{Event, EventType, KeyValue};

/// What protobuf puts before each of the `events` of a `WatchResponse`: the field's number and its type.
const TAG: u8 = 11 << 3 | 2;

/// The events of whole revisions, in protobuf.
#[derive(Debug)]
pub struct Events {
    pub(crate) data: Bytes,
    /// One for each event.
    pub(crate) spans: Vec<EventSpan>,
}

/// Describes a part of [`Events::data`].
#[derive(Debug)]
pub(crate) struct EventSpan {
    /// The last revision in the part.
    pub(crate) revision: LogIndex,
    pub(crate) is_delete: bool,
    pub(crate) bytes: Range<usize>,
}

impl Events {
    /// Encodes changes, each with its revision.
    #[must_use]
    pub fn new(changes: &[(LogIndex, Changed)]) -> Events {
        let items = changes.iter().flat_map(|(_, changed)| changed.previous.iter().chain([&changed.now]));
        let mut data = Vec::with_capacity(items.map(kv::KeyValue::size).sum());
        let encode = |(revision, changed): (LogIndex, Changed)| {
            let start = data.len();
            let is_delete = changed.deleted;
            data.push(TAG);
            event(changed, revision).encode_length_delimited(&mut data).expect("a vector grows");
            EventSpan { revision, is_delete, bytes: start..data.len() }
        };
        Events { spans: changes.iter().cloned().map(encode).collect(), data: data.into() }
    }
}

impl FromIterator<Changes> for Events {
    fn from_iter<I: IntoIterator<Item = Changes>>(revisions: I) -> Events {
        let each =
            |Changes { revision, changes }| changes.into_iter().map(move |changed| (revision, changed));
        Events::new(&revisions.into_iter().flat_map(each).collect::<Vec<_>>())
    }
}

fn event(changed: Changed, revision: LogIndex) -> Event {
    let prev_kv = changed.previous.map(convert::key_value);
    if !changed.deleted {
        return Event { kind: EventType::PUT, kv: Some(convert::key_value(changed.now)), prev_kv };
    }
    let kv = KeyValue { key: changed.now.key, mod_revision: revision.0.cast_signed(), ..KeyValue::default() };
    Event { kind: EventType::DELETE, kv: Some(kv), prev_kv }
}

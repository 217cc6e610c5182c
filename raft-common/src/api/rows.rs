//! Converts keys and their changes to and from JSON, in the same way for all interfaces.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use raft_core::kv::{Changes, KeyValue, LeaseId, WrittenKey};
use raft_core::types::LogIndex;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::api::value::{self, BytesAs, push_json, push_string};

/// Appends `{"key":…,"value":…,"revision":…,"created":…,"version":…}`, with `"lease"` if the key has one, and
/// without `"value"` if only the key was asked for.
pub fn push_row(out: &mut Vec<u8>, item: &KeyValue, bytes_as: BytesAs) {
    out.push(b'{');
    push_key(out, &item.key);
    if let Some(value) = &item.value {
        out.extend_from_slice(b",\"value\":");
        push_json(out, value, bytes_as);
    }
    out.extend_from_slice(b",\"revision\":");
    push_number(out, item.revision.0);
    push_written(out, &WrittenKey { created: item.created, version: item.version, lease: item.lease });
    out.push(b'}');
}

/// Appends `"key":"…"`, or `"key_base64":"…"` if the key is not text.
pub fn push_key(out: &mut Vec<u8>, key: &[u8]) {
    push_key_as(out, "key", key);
}

/// As [`push_key`], in a field of another name.
pub fn push_key_as(out: &mut Vec<u8>, name: &str, key: &[u8]) {
    out.push(b'"');
    out.extend_from_slice(name.as_bytes());
    match std::str::from_utf8(key) {
        Ok(text) => {
            out.extend_from_slice(b"\":");
            push_string(out, text);
        }
        Err(_) => {
            out.extend_from_slice(b"_base64\":");
            push_string(out, &STANDARD.encode(key));
        }
    }
}

/// Appends `,"created":…,"version":…`, and `,"lease":…` if there is one.
pub fn push_written(out: &mut Vec<u8>, written: &WrittenKey) {
    out.extend_from_slice(b",\"created\":");
    push_number(out, written.created.0);
    out.extend_from_slice(b",\"version\":");
    push_number(out, written.version);
    if let Some(lease) = written.lease {
        out.extend_from_slice(b",\"lease\":");
        push_number(out, lease.0);
    }
}

/// Returns a key as JSON, or `null` if there is none.
pub fn row_or_null(item: Option<&KeyValue>) -> String {
    let Some(item) = item else { return "null".to_owned() };
    let mut out = Vec::new();
    push_row(&mut out, item, BytesAs::Base64);
    String::from_utf8_lossy(&out).into_owned()
}

/// Writes what changed at one revision.
pub fn push_changes(out: &mut Vec<u8>, changes: &Changes, bytes_as: BytesAs) {
    out.extend_from_slice(b"{\"revision\":");
    push_number(out, changes.revision.0);
    out.extend_from_slice(b",\"changes\":[");
    for (position, change) in changes.changes.iter().enumerate() {
        if position > 0 {
            out.push(b',');
        }
        out.extend_from_slice(if change.deleted { b"{\"delete\":" } else { b"{\"set\":" });
        push_row(out, &change.now, bytes_as);
        if let Some(previous) = &change.previous {
            out.extend_from_slice(b",\"previous\":");
            push_row(out, previous, bytes_as);
        }
        out.push(b'}');
    }
    out.extend_from_slice(b"]}");
}

/// Returns what changed at one revision as JSON, as in an event of `GET /api/watch?bytes=base64`.
#[must_use]
pub fn changes_to_json(changes: &Changes) -> String {
    let mut json = Vec::new();
    push_changes(&mut json, changes, BytesAs::Base64);
    // JSON is UTF-8. Only a program with an embedded node could have set something else.
    String::from_utf8(json).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
}

/// Appends a number.
pub fn push_number(out: &mut Vec<u8>, number: u64) {
    serde_json::to_writer(out, &number).expect("writing into memory");
}

/// What [`push_row`] has written.
#[derive(Deserialize)]
pub struct Row<'a> {
    key: Option<String>,
    key_base64: Option<String>,
    #[serde(borrow, default, deserialize_with = "value::present")]
    value: Option<&'a RawValue>,
    revision: u64,
    created: u64,
    version: u64,
    lease: Option<u64>,
}

impl Row<'_> {
    /// `body` is the text from which the row was parsed.
    pub fn decode(self, body: &Bytes) -> Result<KeyValue, String> {
        let key = match (self.key, self.key_base64) {
            (Some(key), None) => key.into_bytes(),
            (None, Some(key)) => STANDARD.decode(key).map_err(|error| format!("`key_base64`: {error}"))?,
            _ => return Err("a row needs either `key` or `key_base64`".to_owned()),
        };
        Ok(KeyValue {
            key: key.into(),
            value: self.value.map(|value| value::decode(body, value.get())),
            revision: LogIndex(self.revision),
            created: LogIndex(self.created),
            version: self.version,
            lease: self.lease.map(LeaseId),
        })
    }
}

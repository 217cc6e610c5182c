//! Writes keys with their properties as JSON, in the same way for all interfaces.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raft_core::kv::{KeyValue, Written};

use super::json::push_number;
use crate::api::value::{BytesAs, push_json, push_string};

/// Appends `{"key":…,"value":…,"revision":…,"created":…,"version":…}`, with `"lease"` if the key has one, and
/// without `"value"` if only the key was asked for.
pub(crate) fn push_row(out: &mut Vec<u8>, item: &KeyValue, bytes_as: BytesAs) {
    out.push(b'{');
    push_key(out, &item.key);
    if let Some(value) = &item.value {
        out.extend_from_slice(b",\"value\":");
        push_json(out, value, bytes_as);
    }
    out.extend_from_slice(b",\"revision\":");
    push_number(out, item.revision.0);
    push_written(out, &Written { created: item.created, version: item.version, lease: item.lease });
    out.push(b'}');
}

/// Appends `"key":"…"`, or `"key_base64":"…"` if the key is not text.
pub(crate) fn push_key(out: &mut Vec<u8>, key: &[u8]) {
    push_key_as(out, "key", key);
}

/// As [`push_key`], in a field of another name.
pub(crate) fn push_key_as(out: &mut Vec<u8>, name: &str, key: &[u8]) {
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
pub(crate) fn push_written(out: &mut Vec<u8>, written: &Written) {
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
pub(crate) fn row_or_null(item: Option<&KeyValue>) -> String {
    let Some(item) = item else { return "null".to_owned() };
    let mut out = Vec::new();
    push_row(&mut out, item, BytesAs::Base64);
    String::from_utf8_lossy(&out).into_owned()
}

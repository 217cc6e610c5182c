//! The JSON of commands, answers, queries and replies.

use std::fmt;

use bytes::Bytes;
use raft_common::api::encoding_check::{EncodingCheck, Format};
use raft_common::api::floats::read_exactly;
use serde::Serialize;
use serde::de::{DeserializeOwned, Deserializer as _, MapAccess, Visitor};
use serde_json::value::RawValue;

/// serde_json reads nothing that is nested more deeply.
const MAX_DEPTH: usize = 128;

/// Encodes a command or a query.
///
/// # Errors
/// Why serde could not, or which part would arrive as something else.
pub(crate) fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<Bytes, String> {
    let refused = |reason: String| format!("it cannot be encoded as JSON: {reason}");
    let json = serde_json::to_vec(value).map_err(|error| refused(error.to_string()))?;
    EncodingCheck::of(value, Format::Json).check(|| read_exactly::<T>(&json).ok()).map_err(refused)?;
    Ok(json.into())
}

/// Decodes an answer or a reply.
///
/// # Errors
/// Why it cannot be read.
pub(crate) fn decode<T: DeserializeOwned>(result: &Bytes) -> Result<T, String> {
    if result.is_empty() {
        let reason = "the state machine could not encode it as JSON. Either a map in it has keys that are \
                      neither texts nor numbers, such as tuples: use a list of pairs. Or its own `Serialize` \
                      has failed: see the log of a node";
        return Err(reason.to_owned());
    }
    read_exactly(result).map_err(|error| {
        let error = error.to_string();
        let is_float = error.starts_with("invalid type: null, expected f");
        let cause = if is_float { ". JSON has null for a float that is infinite or NaN" } else { "" };
        format!("it has another type: {error}{cause}")
    })
}

/// Encodes an answer. If it contains a map, all keys are sorted. So a `HashMap` gives the same bytes on every
/// node.
pub(super) fn encode_sorted(result: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    if !EncodingCheck::of(result, Format::Json).has_map {
        return serde_json::to_vec(result);
    }
    let json = serde_json::to_string(result)?;
    let mut sorted = Vec::with_capacity(json.len());
    push_sorted(&mut sorted, &json, 0)?;
    Ok(sorted)
}

fn push_sorted(out: &mut Vec<u8>, json: &str, depth: usize) -> serde_json::Result<()> {
    let (entries, brackets) = match json.as_bytes().first() {
        Some(b'{') if depth < MAX_DEPTH => {
            let mut entries = serde_json::Deserializer::from_str(json).deserialize_map(RawEntriesVisitor)?;
            entries.sort_by_cached_key(|(key, _)| key.map(rank));
            (entries, b"{}")
        }
        Some(b'[') if depth < MAX_DEPTH && json.contains('{') => {
            let items: Vec<&RawValue> = serde_json::from_str(json)?;
            (items.into_iter().map(|item| (None, item)).collect(), b"[]")
        }
        _ => {
            out.extend_from_slice(json.as_bytes());
            return Ok(());
        }
    };
    out.push(brackets[0]);
    for (position, (key, value)) in entries.into_iter().enumerate() {
        if position > 0 {
            out.push(b',');
        }
        if let Some(key) = key {
            out.extend_from_slice(key.get().as_bytes());
            out.push(b':');
        }
        push_sorted(out, value.get(), depth + 1)?;
    }
    out.push(brackets[1]);
    Ok(())
}

/// Orders keys: texts as they are written, and then whole numbers by their values.
fn rank(key: &RawValue) -> (Option<i128>, &str) {
    let quoted = key.get();
    let text = &quoted[1..quoted.len() - 1];
    (text.parse().ok(), text)
}

/// Reads the entries of an object as they are written.
struct RawEntriesVisitor;

impl<'de> Visitor<'de> for RawEntriesVisitor {
    /// Each has a key. The items of a list, which are written in the same way, have none.
    type Value = Vec<(Option<&'de RawValue>, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self::Value, A::Error> {
        let mut entries = Vec::new();
        while let Some((key, value)) = object.next_entry()? {
            entries.push((Some(key), value));
        }
        Ok(entries)
    }
}

//! One record of an export, and the checks of its fields.

use std::fmt;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use raft_core::kv::{Attach, Key, LeaseId, MAX_TTL, Operation, Set, Value};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::api::value::{from_json, resembles_bytes};

const EXAMPLE: &str = r#"{"key":"a","value":1}"#;

/// A key to set. It displays as its position and key.
#[derive(Debug)]
pub struct Record {
    /// Counted from 1.
    pub(super) number: usize,
    /// The key.
    pub key: Vec<u8>,
    /// The value.
    pub value: Value,
    /// The TTL that remained when the key was exported.
    pub ttl: Option<Duration>,
    /// The lease that the key had when it was exported.
    pub lease: Option<LeaseId>,
}

impl Record {
    /// Sets the key, with a new lease if it has a TTL.
    pub fn operation(&self) -> Operation {
        let key = Bytes::copy_from_slice(&self.key);
        let lease = self.ttl.map_or(Attach::Nothing, |ttl| Attach::New { ttl_ms: ttl.as_millis() as u64 });
        Operation::Set(Set { key, value: Some(self.value.clone()), lease, previous: false })
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "record {} (key {:?})", self.number, String::from_utf8_lossy(&self.key))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields<'a> {
    key: Option<String>,
    key_base64: Option<String>,
    #[serde(borrow)]
    value: &'a RawValue,
    /// `json` says that the value is not bytes, although it may resemble them.
    #[serde(rename = "type")]
    value_type: Option<String>,
    ttl_ms: Option<serde_json::Number>,
    lease: Option<String>,
    /// Marks a record of `consul kv export`, whose value is a string in Base64.
    flags: Option<u64>,
}

/// Parses the record with which a text begins. Also returns the length of its JSON.
pub(super) fn parse(number: usize, text: &str, max_value_bytes: usize) -> Result<(Record, usize), String> {
    let mut stream = serde_json::Deserializer::from_str(text).into_iter();
    let Some(fields) = stream.next().filter(|_| text.starts_with('{')) else {
        return Err(format!("expected an object such as {EXAMPLE}"));
    };
    let Fields { key, key_base64, value, value_type, ttl_ms, lease, flags } = fields.map_err(|error| {
        format!("{}; each key needs a record such as {EXAMPLE}", without_position(&error))
    })?;
    let key = match (key, key_base64) {
        (Some(key), None) => key.into_bytes(),
        (None, Some(key)) => {
            STANDARD.decode(key).map_err(|error| format!("`key_base64` is not Base64: {error}"))?
        }
        _ => return Err("give either `key` or `key_base64`".to_owned()),
    };
    if !Key::is_valid_length(key.len()) {
        return Err(format!("the key has {} bytes, but must have 1 to {}", key.len(), Key::MAX_LEN));
    }
    let value = match flags {
        None => parse_value(value.get())?,
        Some(0) => match value.get() {
            "null" => Value::Bytes(Vec::new().into()),
            text if text.starts_with('"') => parse_value(&format!(r#"{{"$base64":{text}}}"#))?,
            _ => return Err("with Consul's `flags`, the value must be a string in Base64".to_owned()),
        },
        Some(flags) => return Err(format!("Consul's `flags` cannot be stored: change {flags} to 0")),
    };
    check_type(&value, value_type.as_deref())?;
    if value.len() > max_value_bytes {
        return Err(format!(
            "the value has {} bytes: no node accepts more than {max_value_bytes}",
            value.len()
        ));
    }
    let parse_lease =
        |id: String| id.parse().map_err(|_| format!("`lease` is {id:?}, but must be a lease ID"));
    let lease = lease.map(parse_lease).transpose()?.map(LeaseId);
    let ttl = ttl_ms.as_ref().map(parse_ttl).transpose()?;
    Ok((Record { number, key, value, ttl, lease }, stream.byte_offset()))
}

/// Returns a message without its position, which is relative to the record.
pub(super) fn without_position(error: &serde_json::Error) -> String {
    let position = format!(" at line {} column {}", error.line(), error.column());
    error.to_string().replace(&position, "")
}

fn parse_value(json: &str) -> Result<Value, String> {
    from_json(json).map_err(|error| format!("the value {error}"))
}

fn check_type(value: &Value, value_type: Option<&str>) -> Result<(), String> {
    match (value_type, value) {
        (None, _) if resembles_bytes(value) => {
            Err(r#"the value is not valid Base64: if it is meant as JSON, add "type":"json""#.to_owned())
        }
        (None, _) | (Some("json"), Value::Json(_)) => Ok(()),
        (Some("json"), Value::Bytes(_)) => {
            Err(r#"`type` is "json", but the value stands for bytes: add another field to it"#.to_owned())
        }
        (Some(other), _) => Err(format!(r#"`type` is {other:?}, but must be "json" or absent"#)),
    }
}

fn parse_ttl(ms: &serde_json::Number) -> Result<Duration, String> {
    let ttl = ms.as_f64().filter(|ms| ms.fract() == 0.0).map(|ms| Duration::from_millis(ms as u64));
    ttl.filter(|ttl| !ttl.is_zero() && *ttl <= MAX_TTL)
        .ok_or_else(|| format!("`ttl_ms` is {ms}, but must be an integer from 1 to {}", MAX_TTL.as_millis()))
}

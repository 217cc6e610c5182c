//! The value with which a contender of a lock or semaphore names its process.

use raft_platform::process::host_name;
use serde::{Deserialize, Serialize};

use crate::api::Value;

/// No host name needs a longer value.
const MAX_VALUE_BYTES: usize = 1024;

/// A contender's value, such as `{"raft:holder":"web-1 (pid 4711)","permits":3}`. The reserved field tells it
/// from a value that a program publishes.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Holder {
    /// The host and the process ID.
    #[serde(rename = "raft:holder")]
    pub name: String,
    /// For a semaphore, how many holders this contender admits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub permits: Option<u64>,
}

impl Holder {
    /// Returns `None` for any other value.
    #[must_use]
    pub fn parse(value: &Value) -> Option<Holder> {
        match value {
            // serde would also accept an array of the fields.
            Value::Json(text) if text.starts_with(b"{") && text.len() <= MAX_VALUE_BYTES => {
                serde_json::from_slice(text).ok()
            }
            _ => None,
        }
    }
}

/// Names this process. The name is not cached, because a forked child has another one.
#[must_use]
pub fn process_name() -> String {
    format!("{} (pid {})", host_name().as_deref().unwrap_or("unknown host"), std::process::id())
}

/// Returns the JSON of this process as a contender.
#[must_use]
pub fn to_json(permits: u64) -> String {
    let holder = Holder { name: process_name(), permits: (permits > 1).then_some(permits) };
    serde_json::to_string(&holder).expect("encoding into memory")
}

/// Returns the value of this process as the contender of a lock.
#[must_use]
pub fn lock_value() -> Value {
    Value::Json(to_json(1).into())
}

//! The requests, responses and encodings that clients and nodes share.

pub mod encoding_check;
pub mod floats;
pub mod history;
pub mod http;
pub mod job_queue;
pub mod lease_id;
pub mod protocol;
pub mod requests;
pub mod rows;
pub mod value;

use std::time::Duration;

use raft_core::types::{LogIndex, NodeId, Term};
use serde::Deserialize;
use serde::de::IgnoredAny;

pub use raft_core::kv::{Changed, Changes, Item, Key, KeyValue, Keys, Value};
pub use raft_core::replica::Consistency;

/// Longer timeouts are reduced to this, so that clocks can represent the deadline.
pub const MAX_TIMEOUT: Duration = Duration::from_hours(24);

/// What to watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchRequest {
    /// The keys.
    pub keys: Keys,
    /// Only changes after this revision. `None` begins now, after every write that is acknowledged.
    pub since: Option<LogIndex>,
    /// Whether to return what the keys held before each change.
    pub previous: bool,
}

/// Replaces the last properties of deleted keys with those that `Watch` documents.
#[must_use]
pub fn normalize_deletions(mut event: Changes) -> Changes {
    for Changed { now, .. } in event.changes.iter_mut().filter(|change| change.deleted) {
        now.revision = event.revision;
        now.created = LogIndex::ZERO;
        now.version = 0;
        now.lease = None;
    }
    event
}

/// The result of setting a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// The log index of the write.
    pub revision: LogIndex,
    /// The key's other properties; `None` if the cluster version is below 2.
    pub properties: Option<raft_core::kv::WrittenKey>,
}

/// The result of deleting a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deleted {
    /// Whether the key existed.
    pub deleted: bool,
    /// The log index of the write.
    pub revision: LogIndex,
}

/// The leader of the cluster, as far as a node knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The latest term that the node has seen.
    pub term: Term,
    /// The leader of that term, if known.
    pub leader_id: Option<NodeId>,
    /// Whether the node itself leads. A partitioned leader does not know at once that it was replaced, so do
    /// not use this as a lock.
    pub is_leader: bool,
}

/// A request with the path and the JSON body that the HTTP API has for it. Besides the requests about the
/// store, there are those of operators: `/api/status`, `/api/why`, `/api/members`, `/api/transfer`,
/// `/api/snapshot` and `/api/tokens`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request<'a> {
    /// A write: `/api/txn`, an operation such as `/api/set` or `/api/increment`, `/api/leases` or
    /// `/api/leases/{id}/keep`.
    Post {
        /// The path.
        path: &'a str,
        /// The body.
        json: &'a str,
    },
    /// Ends a lease: `/api/leases/{id}`.
    Delete {
        /// The path.
        path: &'a str,
    },
    /// A read: `/api/keys`, `/api/leases` or `/api/leases/{id}`, with its query parameters. The client or
    /// the call adds `consistency` and `timeout_ms`.
    Get {
        /// The path and the query.
        path: &'a str,
    },
}

impl Request<'_> {
    /// Whether it changes nothing, so that it needs no session, and its outcome is never unknown.
    #[must_use]
    pub fn only_reads(self) -> bool {
        match self {
            Request::Get { .. } => true,
            Request::Post { path, json } if path.split('?').next() == Some("/api/txn") => {
                serde_json::from_str::<ReadOnlyBlock>(json).is_ok()
            }
            Request::Post { .. } | Request::Delete { .. } => false,
        }
    }
}

/// The JSON of a transaction that only reads. Parsing fails at the first other operation.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ReadOnlyBlock {
    #[serde(rename = "if")]
    _conditions: IgnoredAny,
    #[serde(rename = "then")]
    _then: Vec<ReadOnlyOperation>,
    #[serde(rename = "else")]
    _otherwise: Vec<ReadOnlyOperation>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ReadOnlyOperation {
    #[serde(rename = "get")]
    _get: IgnoredAny,
    #[serde(rename = "txn")]
    _nested: ReadOnlyBlock,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_only_reads_if_no_branch_writes() {
        let only_reads = |json: &str| Request::Post { path: "/api/txn", json }.only_reads();
        let nested = |operation: &str| {
            format!(r#"{{"if":[{{"key":"set"}}],"then":[{{"get":{{}}}}],"else":[{{"txn":{operation}}}]}}"#)
        };
        assert!(only_reads(&nested(r#"{"then":[{"get":{"key":"set"}}]}"#)));
        for write in ["set", "delete", "increment"] {
            assert!(!only_reads(&nested(&format!(r#"{{"else":[{{"{write}":{{"key":"a"}}}}]}}"#))));
        }
        assert!(!only_reads("{"));
        assert!(!Request::Post { path: "/api/leases", json: "{}" }.only_reads());
    }
}

//! Writes keys and leases to the cluster.

use std::time::Duration;

use bytes::Bytes;
use raft_etcd::import::{Write, size_check_body, transaction_body};
use raft_etcd::messages::KeyValue;
use raft_node::client::Client;
use raft_node::core::kv::Key;
use raft_node::store::{self, Range, Request};
use raft_node::{Failure, FailureCode, FailureReason};
use serde_json::{Value, json};

use super::run::ImportError;

/// The maximum number of keys that one request lists.
const PAGE_KEYS: usize = 10_000;

/// Shows the beginning of a key.
pub(super) fn shown(key: &[u8]) -> String {
    const MAX_SHOWN_BYTES: usize = 100;
    let more = if key.len() > MAX_SHOWN_BYTES { "…" } else { "" };
    format!("{:?}{more}", String::from_utf8_lossy(&key[..key.len().min(MAX_SHOWN_BYTES)]))
}

/// Reports that the cluster refuses a value for its size.
pub(super) fn too_large(item: &KeyValue) -> String {
    format!("the value of {} has {} bytes: raise --max-value-bytes", shown(&item.key), item.value.len())
}

/// The cluster that gets the keys.
pub(super) struct Target<'a> {
    pub(super) client: &'a Client,
}

impl Target<'_> {
    /// Returns the first `limit` keys with a prefix. Each page has its own revision, so that other clients'
    /// writes cannot make a long listing fail.
    pub(super) async fn keys(&self, prefix: &str, limit: usize) -> Result<Vec<Bytes>, ImportError> {
        let mut keys: Vec<Bytes> = Vec::new();
        loop {
            let count = PAGE_KEYS.min(limit - keys.len());
            let after = keys.last().cloned().unwrap_or_default();
            let range = Range::new(store::prefix(prefix)).keys_only().limit(count as u32).after(after);
            let page = self.client.store().range(range).await?;
            keys.extend(page.items.into_iter().map(|item| item.key));
            if !page.more || keys.len() >= limit {
                return Ok(keys);
            }
        }
    }

    /// Whether the cluster accepts a value of this size. The store stays as it is.
    pub(super) async fn accepts(&self, item: &KeyValue) -> Result<bool, ImportError> {
        match self.transact(&size_check_body(item)).await {
            // A node checks the value before the store's quota.
            Err(Failure { code: FailureCode::TooLarge, reason, .. }) => {
                Ok(reason == Some(FailureReason::StoreFull))
            }
            result => Ok(result.map(|()| true)?),
        }
    }

    /// Changes different keys in one transaction, or in several if the cluster finds one too large.
    pub(super) async fn write(&self, writes: &[Write]) -> Result<(), ImportError> {
        use FailureCode::{BadRequest, LeaseNotFound, TooLarge};
        let mut parts = vec![writes];
        while let Some(part) = parts.pop() {
            match (self.transact(&transaction_body(part)).await, part) {
                // The node's message is about the request, which has the value in base64.
                (Err(Failure { code: TooLarge, reason: None, .. }), [Write::Put(item)])
                    if item.key.len() <= Key::MAX_LEN =>
                {
                    return Err(ImportError::Refused(too_large(item)));
                }
                (Err(Failure { code: BadRequest | TooLarge, message, .. }), [write]) => {
                    let key = shown(write.key());
                    return Err(ImportError::Refused(format!("cannot copy {key}: {message}")));
                }
                (Err(Failure { code: BadRequest | TooLarge, .. }), [_, _, ..]) => {
                    let (first, second) = part.split_at(part.len() / 2);
                    parts.extend([second, first]);
                }
                (Err(Failure { code: LeaseNotFound, .. }), _) => return Err(LEASE_LOST),
                (result, _) => result?,
            }
        }
        Ok(())
    }

    async fn transact(&self, body: &[u8]) -> Result<(), Failure> {
        let json = str::from_utf8(body).map_err(|error| Failure::bad_request(error.to_string()))?;
        self.client.store().request(Request::Post { path: "/api/txn", json }).await.map(drop)
    }

    /// Raises the cluster's revision.
    pub(super) async fn bump_revision(&self, revision: u64, mark_compacted: bool) -> Result<(), ImportError> {
        let body = json!({"revision": revision, "mark_compacted": mark_compacted});
        match self.post("/api/bump_revision", &body).await {
            Err(Failure { code: FailureCode::Forbidden | FailureCode::Conflict, message, .. }) => {
                Err(ImportError::Refused(format!(
                    "nothing was copied, because the cluster's revision cannot be raised above etcd's \
                     ({message}). That needs the role admin and cluster version 6. If an earlier import has \
                     raised it, or no client has stored a revision, give --no-revision-bump"
                )))
            }
            result => Ok(result?),
        }
    }

    /// Creates a lease, unless an earlier attempt has.
    pub(super) async fn grant(&self, id: i64, time: Duration) -> Result<(), ImportError> {
        match self.post("/api/leases", &json!({"lease": id, "ttl_ms": time.as_millis() as u64})).await {
            Err(error) if error.code == FailureCode::Conflict => {
                let exists = self.keep(id).await?;
                if exists { Ok(()) } else { Err(error.into()) }
            }
            result => Ok(result?),
        }
    }

    /// Renews a lease. Returns whether it exists.
    pub(super) async fn keep(&self, id: i64) -> Result<bool, ImportError> {
        let path = &format!("/api/leases/{id}/keep");
        match self.client.store().request(Request::Post { path, json: "" }).await {
            Err(error) if error.code == FailureCode::LeaseNotFound => Ok(false),
            result => Ok(result.map(|_| true)?),
        }
    }

    /// Ends a lease, if it exists.
    pub(super) async fn revoke(&self, id: i64) -> Result<(), ImportError> {
        match self.client.store().request(Request::Delete { path: &format!("/api/leases/{id}") }).await {
            Err(error) if error.code != FailureCode::LeaseNotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    async fn post(&self, path: &str, body: &Value) -> Result<(), Failure> {
        self.client.store().request(Request::Post { path, json: &body.to_string() }).await.map(drop)
    }
}

pub(super) const LEASE_LOST: ImportError =
    ImportError::Overtaken("a copied lease has expired in the cluster");

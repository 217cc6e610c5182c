//! Writes keys and leases to the cluster.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::Method;
use raft_core::kv::Key;
use raft_etcd::messages::KeyValue;
use serde_json::{Value, json};

use super::ImportError;
use crate::client::connection::JSON;
use crate::client::{Client, ClientError, Request, wire};

/// A change of one key.
#[derive(Clone, Debug)]
pub(super) enum Write {
    Put(KeyValue),
    Delete(Bytes),
}

impl Write {
    pub(super) fn key(&self) -> &Bytes {
        match self {
            Write::Put(KeyValue { key, .. }) | Write::Delete(key) => key,
        }
    }

    /// The length of key and value.
    pub(super) fn size(&self) -> usize {
        match self {
            Write::Put(item) => item.key.len() + item.value.len(),
            Write::Delete(key) => key.len(),
        }
    }

    fn operation(&self) -> Value {
        let key = STANDARD.encode(self.key());
        let Write::Put(item) = self else { return json!({"delete": {"key_base64": key}}) };
        let lease = Some(item.lease).filter(|lease| *lease != 0);
        let value = STANDARD.encode(&item.value);
        json!({"set": {"key_base64": key, "value": {"$base64": value}, "lease": lease}})
    }
}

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
    /// Whether the cluster accepts a value of this size. The store stays as it is.
    pub(super) async fn accepts(&self, item: &KeyValue) -> Result<bool, ImportError> {
        let write = Write::Put(KeyValue { lease: 0, ..item.clone() });
        let (result, is_store_full) = self.transact(&json!({"else": [write.operation()]})).await;
        match result {
            // A node checks the value before the store's quota.
            Err(ClientError::Problem { status: 413, .. }) => Ok(is_store_full),
            result => Ok(result.map(|()| true)?),
        }
    }

    /// Changes different keys in one transaction, or in several if the cluster finds one too large.
    pub(super) async fn write(&self, writes: &[Write]) -> Result<(), ImportError> {
        let mut parts = vec![writes];
        while let Some(part) = parts.pop() {
            let operations: Vec<Value> = part.iter().map(Write::operation).collect();
            let (result, is_store_full) = self.transact(&json!({"then": operations})).await;
            match (result, part) {
                // The node's message is about the request, which has the value in base64.
                (Err(ClientError::Problem { status: 413, .. }), [Write::Put(item)])
                    if !is_store_full && item.key.len() <= Key::MAX_LEN =>
                {
                    return Err(ImportError::Refused(too_large(item)));
                }
                (Err(ClientError::Problem { status: 400 | 413, detail, .. }), [write]) => {
                    let key = shown(write.key());
                    return Err(ImportError::Refused(format!("cannot copy {key}: {detail}")));
                }
                (Err(ClientError::Problem { status: 400 | 413, .. }), [_, _, ..]) => {
                    let (first, second) = part.split_at(part.len() / 2);
                    parts.extend([second, first]);
                }
                (Err(error), _) if is_lease_missing(&error) => return Err(LEASE_LOST),
                (result, _) => result?,
            }
        }
        Ok(())
    }

    /// Raises the cluster's revision.
    pub(super) async fn bump_revision(&self, revision: u64, mark_compacted: bool) -> Result<(), ImportError> {
        let body = json!({"revision": revision, "mark_compacted": mark_compacted});
        match self.post("/api/bump_revision", &body).await {
            Err(ClientError::Problem { status: 403 | 404 | 409, detail, .. }) => {
                Err(ImportError::Refused(format!(
                    "nothing was copied, because the cluster's revision cannot be raised above etcd's \
                     ({detail}). That needs the role admin and cluster version 6. If no client has stored a \
                     revision, give --no-revision-bump"
                )))
            }
            result => Ok(result?),
        }
    }

    /// Creates a lease, unless an earlier attempt has.
    pub(super) async fn grant(&self, id: i64, time: Duration) -> Result<(), ImportError> {
        match self.post("/api/leases", &json!({"lease": id, "ttl_ms": time.as_millis() as u64})).await {
            Err(error @ ClientError::Problem { status: 409, .. }) => {
                let exists = self.keep(id).await?;
                if exists { Ok(()) } else { Err(error.into()) }
            }
            result => Ok(result?),
        }
    }

    /// Renews a lease. Returns whether it exists.
    pub(super) async fn keep(&self, id: i64) -> Result<bool, ImportError> {
        match self
            .client
            .send_request(Request::Post { path: &format!("/api/leases/{id}/keep"), json: "" })
            .await
        {
            Err(error) if is_lease_missing(&error) => Ok(false),
            result => Ok(result.map(|_| true)?),
        }
    }

    /// Ends a lease, if it exists.
    pub(super) async fn revoke(&self, id: i64) -> Result<(), ImportError> {
        match self.client.send_request(Request::Delete { path: &format!("/api/leases/{id}") }).await {
            Err(error) if !is_lease_missing(&error) => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Sends a transaction. Also returns whether it was rejected because the store is full. Every release
    /// that has transactions sends that reason.
    async fn transact(&self, body: &Value) -> (Result<(), ClientError>, bool) {
        let retry = self.client.retry_state();
        let body = body.to_string().into();
        let result = self.client.write(&retry, Method::POST, "/api/txn".to_owned(), JSON, body).await;
        (result.and_then(wire::text).map(drop), retry.is_store_full.load(Ordering::Relaxed))
    }

    async fn post(&self, path: &str, body: &Value) -> Result<(), ClientError> {
        self.client.send_request(Request::Post { path, json: &body.to_string() }).await.map(drop)
    }
}

pub(super) const LEASE_LOST: ImportError =
    ImportError::Overtaken("a copied lease has expired in the cluster");

fn is_lease_missing(error: &ClientError) -> bool {
    matches!(error, ClientError::Problem { code, .. } if code == "lease_not_found")
}

//! Creates, keeps, ends and lists leases.

use std::time::Duration;

use bytes::Bytes;
use raft_core::kv::{LeaseId, LeaseInfo, Refusal};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::given::{lease_id, wrong};
use crate::error::RequestError;
use crate::http::json::{self, maybe_whole, whole};
use crate::http::query::Query;
use crate::node::{Node, ReadOptions, Value, WriteOptions};
use crate::value::{BytesAs, to_json};

/// The most leases in one answer.
const MOST_LEASES: u32 = 10_000;

/// Creates a lease.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct LeaseRequest {
    /// How long the lease lasts unless it is kept.
    #[serde(deserialize_with = "whole")]
    #[schema(minimum = 1, maximum = 316224000000_u64)]
    ttl_ms: u64,
    /// Its id; a free one if missing.
    #[serde(default, deserialize_with = "maybe_whole")]
    #[schema(minimum = 1, maximum = 9223372036854775807_u64)]
    lease: Option<u64>,
}

/// The lease lasts this long from now on.
#[derive(Serialize, ToSchema)]
pub(crate) struct LeaseAnswer {
    lease: u64,
    ttl_ms: u64,
}

/// The lease has ended.
#[derive(Serialize, ToSchema)]
pub(crate) struct RevokeAnswer {
    success: bool,
    lease: u64,
    /// The number of deleted keys.
    count: u64,
}

/// A lease.
#[derive(Serialize, ToSchema)]
pub(crate) struct Lease {
    lease: u64,
    ttl_ms: u64,
    /// How long it still lasts, by the clock of the node that answers.
    remaining_ms: u64,
    /// Only for a single lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<serde_json::Value>>)]
    keys: Option<Vec<Box<RawValue>>>,
}

impl From<&LeaseInfo> for Lease {
    fn from(info: &LeaseInfo) -> Lease {
        Lease { lease: info.lease.0, ttl_ms: info.ttl_ms, remaining_ms: info.remaining_ms, keys: None }
    }
}

/// Leases, in the order of their ids.
#[derive(Serialize, ToSchema)]
pub(crate) struct Leases {
    leases: Vec<Lease>,
    more: bool,
}

fn document(answer: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(answer).expect("writing into memory")
}

/// Reads the lease in a path.
fn named(text: &str) -> Result<LeaseId, RequestError> {
    let detail = |_| wrong(format!("{text:?} in the path is no lease: a lease is a positive number"));
    text.parse().map_err(detail).and_then(lease_id)
}

/// `POST /api/leases`.
pub(crate) async fn grant(node: &Node, body: &Bytes, options: WriteOptions) -> Result<Vec<u8>, RequestError> {
    let LeaseRequest { ttl_ms, lease } = json::read(body).map_err(wrong)?;
    let lease = lease.map(lease_id).transpose()?;
    let LeaseId(lease) = node.grant_lease(lease, Duration::from_millis(ttl_ms), options).await?;
    Ok(document(&LeaseAnswer { lease, ttl_ms }))
}

/// `POST /api/leases/{id}/keep`.
pub(crate) async fn keep(node: &Node, id: &str, options: WriteOptions) -> Result<Vec<u8>, RequestError> {
    let lease = named(id)?;
    let ttl_ms = node.keep_lease(lease, options).await?.as_millis().try_into().unwrap_or(u64::MAX);
    Ok(document(&LeaseAnswer { lease: lease.0, ttl_ms }))
}

/// `DELETE /api/leases/{id}`.
pub(crate) async fn revoke(node: &Node, id: &str, options: WriteOptions) -> Result<Vec<u8>, RequestError> {
    let lease = named(id)?;
    let count = node.revoke_lease(lease, options).await?;
    Ok(document(&RevokeAnswer { success: true, lease: lease.0, count }))
}

/// `GET /api/leases/{id}`.
pub(crate) async fn show(node: &Node, id: &str, options: ReadOptions) -> Result<Vec<u8>, RequestError> {
    let id = named(id)?;
    let found = node.leases(LeaseId(id.0 - 1), 1, true, options).await?;
    let info = found.first().filter(|info| info.lease == id).ok_or(Refusal::NoSuchLease(id))?;
    // A key is a string, or `{"$base64":"…"}`.
    let name = |key: &Bytes| RawValue::from_string(to_json(&Value::Bytes(key.clone()), BytesAs::Text)).ok();
    Ok(document(&Lease { keys: info.keys.iter().map(name).collect(), ..info.into() }))
}

/// `GET /api/leases`.
pub(crate) async fn list(node: &Node, query: &Query, options: ReadOptions) -> Result<Vec<u8>, RequestError> {
    let found = node.leases(query.after_lease, MOST_LEASES, false, options).await?;
    let more = found.len() == MOST_LEASES as usize;
    Ok(document(&Leases { leases: found.iter().map(Lease::from).collect(), more }))
}

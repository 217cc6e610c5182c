//! Endpoints that grant, renew, revoke and list leases.

use std::time::Duration;

use bytes::Bytes;
use raft_common::api::protocol::MAX_LEASES_PER_PAGE;
use raft_common::api::value::{BytesAs, to_json};
use raft_common::leases::MAX_BATCH;
use raft_core::kv::{LeaseId, LeaseInfo, Refusal};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::json_request::{JsonRequest, JsonResult, document};
use crate::api::error::RequestError;
use crate::node::Value;
use crate::server::http::json::{WholeNumber, maybe_whole, whole};
use crate::server::store_json::{lease_id, wrong};

/// Creates a lease.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LeaseRequest {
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
pub(super) struct LeaseAnswer {
    lease: u64,
    ttl_ms: u64,
}

/// Renews several leases.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RenewRequest {
    /// Their IDs.
    #[schema(value_type = Vec<u64>, max_items = 1000)]
    leases: Vec<WholeNumber<u64>>,
}

/// The result of renewing several leases.
#[derive(Serialize, ToSchema)]
pub(super) struct RenewResponse {
    /// The leases that were renewed. The others do not exist, or the token may not use them.
    renewed: Vec<u64>,
}

/// The lease has ended.
#[derive(Serialize, ToSchema)]
pub(super) struct RevokeAnswer {
    success: bool,
    lease: u64,
    /// The number of deleted keys.
    count: u64,
}

/// A lease.
#[derive(Serialize, ToSchema)]
pub(super) struct Lease {
    lease: u64,
    ttl_ms: u64,
    /// How long it still lasts, by the leader's clock. A stale read uses that of the node that answers.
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
pub(super) struct Leases {
    leases: Vec<Lease>,
    more: bool,
}

/// Reads the lease in a path.
fn named(text: &str) -> Result<LeaseId, RequestError> {
    let detail = |reason| wrong(format!("{text:?} in the path is no lease: {reason}"));
    raft_common::api::lease_id::parse(text).map_err(detail).and_then(lease_id)
}

/// `POST /api/leases`.
pub(super) async fn grant(request: JsonRequest<'_>) -> JsonResult {
    let LeaseRequest { ttl_ms, lease } = request.parse()?;
    let lease = lease.map(lease_id).transpose()?;
    let LeaseId(lease) =
        request.node.create_lease(lease, Duration::from_millis(ttl_ms), request.write_options()).await?;
    document(&LeaseAnswer { lease, ttl_ms })
}

/// `POST /api/leases/{id}/keep`.
pub(super) async fn keep(request: JsonRequest<'_>) -> JsonResult {
    let lease = named(request.named)?;
    let ttl = request.node.renew_lease(lease, request.write_options()).await?;
    document(&LeaseAnswer { lease: lease.0, ttl_ms: ttl.as_millis().try_into().unwrap_or(u64::MAX) })
}

/// `POST /api/leases/keep`.
pub(super) async fn keep_all(request: JsonRequest<'_>) -> JsonResult {
    let RenewRequest { leases } = request.parse()?;
    if leases.len() > MAX_BATCH {
        return Err(wrong(format!("`leases` has {} items: at most {MAX_BATCH} are accepted", leases.len())));
    }
    let leases = leases.into_iter().map(|WholeNumber(id)| LeaseId(id)).collect();
    let renewed = request.node.keep_leases(leases, request.query.timeout).await?;
    document(&RenewResponse { renewed: renewed.into_iter().map(|lease| lease.0).collect() })
}

/// `DELETE /api/leases/{id}`.
pub(super) async fn revoke(request: JsonRequest<'_>) -> JsonResult {
    let lease = named(request.named)?;
    let count = request.node.delete_lease(lease, request.write_options()).await?;
    document(&RevokeAnswer { success: true, lease: lease.0, count })
}

/// `GET /api/leases/{id}`.
pub(super) async fn show(request: JsonRequest<'_>) -> JsonResult {
    let id = named(request.named)?;
    let info =
        &request.node.lease_info(id, request.query.read_options()).await?.ok_or(Refusal::NoSuchLease(id))?;
    // A key is a string, or `{"$base64":"…"}`.
    let name = |key: &Bytes| RawValue::from_string(to_json(&Value::Bytes(key.clone()), BytesAs::Text)).ok();
    document(&Lease { keys: info.keys.iter().map(name).collect(), ..info.into() })
}

/// `GET /api/leases`.
pub(super) async fn list(request: JsonRequest<'_>) -> JsonResult {
    let after = LeaseId(request.query.after_lease);
    let limit = request.query.limit.map_or(MAX_LEASES_PER_PAGE, |limit| limit.min(MAX_LEASES_PER_PAGE));
    let found = request.node.list_leases(after, limit, false, request.query.read_options()).await?;
    let more = found.len() == limit as usize;
    document(&Leases { leases: found.iter().map(Lease::from).collect(), more })
}

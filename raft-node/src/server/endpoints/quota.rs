//! `GET /api/quota`.

use serde::Serialize;
use utoipa::ToSchema;

use super::json_request::{JsonRequest, JsonResult, document};

/// The size of the store on this node, and its limits.
#[derive(Serialize, ToSchema)]
pub(super) struct Quota {
    keys: u64,
    /// `--max-keys`, or null without a limit.
    #[schema(required)]
    max_keys: Option<u64>,
    /// The size of all keys and values.
    bytes: u64,
    /// `--max-store-mib` in bytes, or null without a limit.
    #[schema(required)]
    max_bytes: Option<u64>,
}

pub(super) async fn show(request: JsonRequest<'_>) -> JsonResult {
    let node = request.node;
    let limits = node.config().limits;
    let limit = |max: u64| (max > 0).then_some(max);
    document(&Quota {
        keys: node.status().await.keys,
        max_keys: limit(limits.keys as u64),
        bytes: node.node_metrics().store_bytes.get(),
        max_bytes: limit((limits.store_mib as u64) << 20),
    })
}

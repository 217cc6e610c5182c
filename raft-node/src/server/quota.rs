//! The report of `GET /api/quota`, which the dashboard shows too.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::node::Node;

/// The size of the store on this node, and its limits.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct Quota {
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

pub(super) async fn report(node: &Node) -> Quota {
    let limits = node.config().limits;
    let limit = |max: u64| (max > 0).then_some(max);
    Quota {
        keys: node.status().await.keys,
        max_keys: limit(limits.keys as u64),
        bytes: node.node_metrics().store_bytes.get(),
        max_bytes: limit((limits.store_mib as u64) << 20),
    }
}

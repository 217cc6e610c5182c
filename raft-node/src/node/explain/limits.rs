//! Warns before the store is full.

use raft_core::kv::Store;

use super::{NodeView, Reason};

/// The alert `RaftNearLimit` begins at the same part of a limit.
const NEAR_LIMIT: f64 = 0.8;

/// Names the limit on the store that clients have nearly reached.
pub(super) fn store(view: NodeView<'_>) -> Option<Reason> {
    let store = view.replica.machine::<Store>()?;
    let limits = view.config.limits;
    let is_near = |used: u64, max: u64| max > 0 && used as f64 > max as f64 * NEAR_LIMIT;
    let keys = limits.keys as u64;
    let bytes = (limits.store_mib as u64) << 20;
    let detail = if is_near(store.keys(), keys) {
        format!("The store has {} keys, and its limit is {keys} (max-keys)", store.keys())
    } else if is_near(store.bytes(), bytes) {
        format!(
            "The store uses {:.1} MiB, and its limit is {} MiB (max-store-mib)",
            store.bytes() as f64 / f64::from(1 << 20),
            limits.store_mib
        )
    } else {
        return None;
    };
    let advice = "Remove keys, or raise the limit on every node. A full store refuses writes that make it \
        larger. To see what fills it, open Keys and then Tree in the dashboard (/#/keys?view=tree).";
    Some(Reason::new("near_limit", detail, advice))
}

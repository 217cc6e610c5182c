//! Checks etcd's data against the cluster's limits.

use raft_etcd::import::{sort_by_value_size, total_size};
use raft_etcd::messages::KeyValue;
use raft_node::core::kv::{KEY_OVERHEAD, Key};

use super::run::ImportError;
use super::target::{Target, shown, too_large};
use crate::quota::Quota;

/// Checks that the cluster accepts all items. `replaced` is the number of keys that they replace.
pub(super) async fn check(
    target: &Target<'_>,
    items: &[KeyValue],
    replaced: usize,
) -> Result<(), ImportError> {
    let mut found = Vec::new();
    let mut by_size = Vec::new();
    for item in items {
        let KeyValue { key, lease, .. } = item;
        if key.len() > Key::MAX_LEN {
            found.push(format!(
                "the key {} has {} bytes: at most {} are possible",
                shown(key),
                key.len(),
                Key::MAX_LEN
            ));
        } else if *lease < 0 {
            found.push(format!(
                "the key {} has the lease {lease}: only positive ids can be copied",
                shown(key)
            ));
        } else {
            by_size.push(item);
        }
    }
    sort_by_value_size(&mut by_size);
    let refused = count_too_large(target, &by_size).await?;
    found.extend(by_size.into_iter().take(refused).map(too_large));
    found.extend(store_limits(target, items, replaced).await);
    if found.is_empty() { Ok(()) } else { Err(ImportError::BeyondLimits(found)) }
}

/// Returns how many values the cluster refuses. The largest one comes first, and is usually accepted.
async fn count_too_large(target: &Target<'_>, by_size: &[&KeyValue]) -> Result<usize, ImportError> {
    let mut undecided = 0..by_size.len();
    let mut probe = 0;
    while !undecided.is_empty() {
        if target.accepts(by_size[probe]).await? {
            undecided.end = probe;
        } else {
            undecided.start = probe + 1;
        }
        probe = undecided.start.midpoint(undecided.end);
    }
    Ok(undecided.start)
}

/// Compares the items with the limits of the whole store.
async fn store_limits(target: &Target<'_>, items: &[KeyValue], replaced: usize) -> Vec<String> {
    // Without a quota, the writes find out whether they fit.
    let quota = Quota::read(target.client).await.ok().flatten().unwrap_or_default();
    let keys = items.len() + quota.keys.saturating_sub(replaced);
    let bytes = total_size(items) + items.len() * KEY_OVERHEAD as usize;
    // The size of the replaced keys is not known.
    let bytes = bytes + if replaced == 0 { quota.bytes } else { 0 };
    let mut found = Vec::new();
    if let Some(max) = quota.max_keys.filter(|max| keys > *max) {
        found.push(format!("the store would have {keys} keys: raise --max-keys, which is {max}"));
    }
    if let Some(max) = quota.max_bytes.filter(|max| bytes > *max) {
        let mib = bytes.div_ceil(1 << 20);
        found.push(format!("the store would have {mib} MiB: raise --max-store-mib, which is {}", max >> 20));
    }
    found
}

//! Looks up the leases of many keys, without a request for each.

use std::collections::HashMap;

use raft_node::store::{LeaseId, LeaseInfo, Store};

/// So many leases are read individually. Listing all of them is slow if the store has far more.
const MAX_SINGLE_READS: usize = 16;

/// A lease's TTL, and what was left of it when it was read.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeaseTimes {
    pub(super) ttl_ms: u64,
    pub(super) remaining_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct LeaseCache {
    known: HashMap<u64, Option<LeaseTimes>>,
    has_listed: bool,
}

impl LeaseCache {
    /// Returns `None` if the lease has ended, or was granted after the listing.
    pub(super) async fn get(
        &mut self,
        store: &Store,
        lease: LeaseId,
    ) -> Result<Option<LeaseTimes>, raft_node::Failure> {
        let times = |info: &LeaseInfo| LeaseTimes { ttl_ms: info.ttl_ms, remaining_ms: info.remaining_ms };
        if !self.has_listed && !self.known.contains_key(&lease.0) {
            if self.known.len() < MAX_SINGLE_READS {
                self.known.insert(lease.0, store.lease_info(lease).await?.as_ref().map(times));
            } else {
                let all = store.list_leases().await?;
                self.known.extend(all.iter().map(|info| (info.lease.0, Some(times(info)))));
                self.has_listed = true;
            }
        }
        Ok(self.known.get(&lease.0).copied().flatten())
    }
}

//! Admission control: rejects requests that exceed the node's limits before they reach the replica.
//!
//! Each node refuses the writes of its own clients, by the size of its own store. The leader also refuses
//! those that followers forward, because their stores may be behind. What is in the log is always applied, so
//! the members' stores stay the same even if their limits differ.

use std::sync::Arc;

use bytes::Bytes;
use raft_core::access::without_caller;
use raft_core::kv::{ExceededQuota, Quota, Store};
use raft_core::message::{ForwardOutcome, Message};
use raft_core::replica::{Refused, Replica, Reply, Role};

use super::{NodeReply, RequestError, claim_reserve};
use crate::api::metrics::NodeMetrics;
use crate::settings::limits::Limits;

pub(super) struct RequestLimiter {
    /// `None` if the store's size is unlimited.
    quota: Option<Quota>,
    limits: Limits,
    metrics: Arc<NodeMetrics>,
}

impl RequestLimiter {
    pub(super) fn new(limits: Limits, metrics: Arc<NodeMetrics>) -> RequestLimiter {
        let max = |limit: usize, unit: u64| match limit {
            0 => u64::MAX,
            limit => (limit as u64).saturating_mul(unit),
        };
        let quota = Quota { keys: max(limits.keys, 1), bytes: max(limits.store_mib, 1 << 20) };
        let is_limited = quota != Quota { keys: u64::MAX, bytes: u64::MAX };
        RequestLimiter { quota: is_limited.then_some(quota), limits, metrics }
    }

    /// Returns a rejection if the number of `open` requests has reached the limit.
    pub(super) fn refuse(&self, open: usize) -> Option<NodeReply> {
        if open < self.limits.requests {
            return None;
        }
        self.metrics.overloaded.add_one();
        Some(NodeReply::new(Reply::Refused(Refused::Overloaded), None))
    }

    /// Returns a rejection if there are too many requests, or if the write would exceed the store's quota.
    pub(super) fn refuse_write(&self, open: usize, replica: &Replica, command: &Bytes) -> Option<NodeReply> {
        if let Some(refusal) = self.refuse(open) {
            return Some(refusal);
        }
        let exceeded = self.exceeded_quota(replica, command)?;
        let Limits { keys, store_mib, .. } = self.limits;
        let reached = match exceeded {
            ExceededQuota::Keys => format!("has as many keys as it may have (max-keys is {keys})"),
            ExceededQuota::Bytes => format!("is as large as it may be (max-store-mib is {store_mib})"),
        };
        let reason = format!(
            "the store {reached}: delete keys, or raise the limit on every node; the dashboard's tree of \
             keys shows the size of each folder"
        );
        Some(NodeReply::new(Reply::Refused(Refused::Overloaded), Some(RequestError::StoreFull { reason })))
    }

    /// Returns a rejection if this node leads and a forwarded write would exceed the store's quota. The
    /// client may retry, and the follower will know the reason once it has caught up.
    pub(super) fn refuse_forwarded(&self, replica: &Replica, message: &Message) -> Option<Message> {
        let Message::Forward { request, command } = message else { return None };
        let leads = self.quota.is_some() && replica.consensus().role() == Role::Leader;
        let full = leads && self.exceeded_quota(replica, &command.data).is_some();
        full.then_some(Message::ForwardReply { request: *request, outcome: ForwardOutcome::Overloaded })
    }

    fn exceeded_quota(&self, replica: &Replica, command: &Bytes) -> Option<ExceededQuota> {
        let quota = self.quota?;
        let store = replica.machine::<Store>()?;
        let command = without_caller(command);
        let mut exceeded = store.outgrown_by(&command, quota)?;
        if claim_reserve::is_claim(&command) {
            exceeded = store.outgrown_by(&command, claim_reserve::added_to(quota))?;
        }
        match exceeded {
            ExceededQuota::Keys => self.metrics.too_many_keys.add_one(),
            ExceededQuota::Bytes => self.metrics.store_too_large.add_one(),
        }
        Some(exceeded)
    }
}

//! Checks that every lease expires on time once all faults have healed.

use std::time::Duration;

use raft_core::kv::LeaseInfo;
use raft_core::types::Time;

use super::World;
use super::node::Node;
use crate::recorded_store::Executed;

/// How long after its TTL a lease may expire.
const MAX_EXPIRY_DELAY: Duration = Duration::from_secs(1);

/// A disk that is unresponsive for this long counts as failed.
const DISK_TIMEOUT: Duration = Duration::from_millis(200);

/// Leases that last longer are not waited for.
const MAX_AWAITED_TTL: Duration = Duration::from_secs(5);

impl World {
    /// Records what the check for early expiry needs to know about a server's turn.
    pub(super) fn record_lease_times(&mut self, at: usize) {
        let leader =
            |executed: &Executed| self.checks.leader_of(self.checks.committed_at(executed.index)?.term);
        self.times.record_executed(self.checks.executed(), leader, self.now);
        let replica = self.nodes[at].replica.as_ref().expect("it is up");
        let refuses = replica.consensus().leadership().is_some() && replica.disk_health().is_full();
        self.times.record_refusing(at, refuses, self.now);
    }

    /// Advances time until all short leases must have expired, and checks that they have. The cluster is
    /// healthy, and no client renews a lease any more.
    pub(super) fn check_leases_expire(&mut self) {
        let mut works_since = self.now;
        while let Some((lease, ttl)) = self.next_lease() {
            let works =
                self.nodes.iter().all(|node| self.has_working_disk(node) && self.has_working_links(node));
            let by = works_since.max(self.leases_since) + ttl + MAX_EXPIRY_DELAY;
            if self.queue.next_at().is_some_and(|at| at <= by || !works) {
                self.next();
                if !works {
                    works_since = self.now;
                }
                continue;
            }
            panic!("Leases: {lease:?} was to end by {by:?}, and has not");
        }
    }

    /// Whether a server's disk is responsive and has free space. Some faults last for a while after healing.
    fn has_working_disk(&self, node: &Node) -> bool {
        let is_slow = |since: Time| node.clock.read(self.now).since(since) > DISK_TIMEOUT;
        !node.is_full && !node.syncing_since.is_some_and(is_slow)
    }

    /// Whether none of a server's connections is half-open. Such a connection lasts until its timeout.
    fn has_working_links(&self, node: &Node) -> bool {
        !self.nodes.iter().any(|peer| self.network.is_half_open(node.at, peer.at))
    }

    /// The lease that must expire first.
    fn next_lease(&self) -> Option<(LeaseInfo, Duration)> {
        let applied = |node: &&Node| node.replica.as_ref().map(|replica| replica.handed_out());
        let leases = self.nodes.iter().max_by_key(applied)?.memory.leases();
        let length = |lease: LeaseInfo| {
            let ttl = Duration::from_millis(lease.ttl_ms);
            (lease, ttl)
        };
        leases.into_iter().map(length).filter(|(_, ttl)| *ttl <= MAX_AWAITED_TTL).min_by_key(|(_, ttl)| *ttl)
    }
}

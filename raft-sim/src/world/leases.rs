//! The end of leases: once all is well, each must end in time.

use std::time::Duration;

use raft_core::kv::LeaseInfo;
use raft_core::types::Time;

use super::World;
use super::node::Node;

/// How long after its time a lease may end.
const LATEST: Duration = Duration::from_secs(1);

/// A disk that has not answered for this long does not work.
const SLOW: Duration = Duration::from_millis(200);

/// Leases that last longer are not waited for.
const LONGEST: Duration = Duration::from_secs(5);

impl World {
    /// Passes the time until all short leases must have ended, and checks that they have. The cluster
    /// works, and no client keeps a lease any more.
    pub(super) fn see_leases_end(&mut self) {
        let mut works_since = self.now;
        while let Some((lease, ttl)) = self.next_lease() {
            let works = self.nodes.iter().all(|node| self.has_working_disk(node));
            let by = works_since.max(self.leases_since) + ttl + LATEST;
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

    /// Whether a server's disk has room, and answers. Some faults that struck before all healed last a while.
    fn has_working_disk(&self, node: &Node) -> bool {
        let is_slow = |since: Time| node.clock.read(self.now).since(since) > SLOW;
        !node.is_full && !node.owes_since.is_some_and(is_slow)
    }

    /// The lease that must end first.
    fn next_lease(&self) -> Option<(LeaseInfo, Duration)> {
        let applied = |node: &&Node| node.replica.as_ref().map(|replica| replica.handed_out());
        let leases = self.nodes.iter().max_by_key(applied)?.memory.leases();
        let length = |lease: LeaseInfo| {
            let ttl = Duration::from_millis(lease.ttl_ms);
            (lease, ttl)
        };
        leases.into_iter().map(length).filter(|(_, ttl)| *ttl <= LONGEST).min_by_key(|(_, ttl)| *ttl)
    }
}

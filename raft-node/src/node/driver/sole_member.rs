//! Spares the only member of a cluster the election timeout after a restart.

use raft_core::consensus::Observation;
use raft_core::types::Time;

use super::Driver;
use crate::node::listen_address::bootstrap_delay;

impl Driver {
    /// Lets a node that has never had peers lead as soon as it has read its log. One with an address for
    /// other hosts waits: if its disk was restored from before they joined, they report that meanwhile.
    #[inline]
    pub(super) fn lead_if_alone(&mut self, now: Time) {
        if self.has_started || self.replica.is_starting() {
            return;
        }
        self.has_started = true;
        let config = self.node.config();
        if config.peers.len() <= 1 && bootstrap_delay(config).is_zero() {
            self.observe(now, Observation::NoPeersExpected);
        }
    }
}

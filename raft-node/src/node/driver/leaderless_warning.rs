//! Logs every few seconds why there is no leader, as long as this node does not reach one.

use std::time::Duration;

use raft_core::types::Time;

use super::Driver;
use crate::log_targets::VISIBLE_WARNING_SPAN;
use crate::node::event_logging::log_problems;
use crate::node::explain::UNREACHABLE_BY_PEERS;
use crate::node::peer_reachability;

/// How long a node has no leader before it logs the reason, and how often it repeats that.
const DELAY: Duration = Duration::from_secs(2);
const INTERVAL: Duration = Duration::from_secs(5);

/// The problems of a node that waits for its peers, rather than for a slow election.
const WAITING_FOR_PEERS: [&str; 6] = [
    "peer_unreachable",
    UNREACHABLE_BY_PEERS,
    "not_added",
    "unwelcome",
    "awaiting_peers",
    "separate_cluster",
];

pub(super) struct LeaderlessWarning {
    pub(super) due: Time,
    /// Whether the node has neither had a leader since its start, nor said that it waits for its peers.
    is_starting: bool,
}

impl LeaderlessWarning {
    pub(super) fn new(now: Time) -> LeaderlessWarning {
        LeaderlessWarning { due: now + DELAY, is_starting: true }
    }
}

impl Driver {
    pub(super) fn warn_if_leaderless(&mut self, now: Time) {
        let consensus = self.replica.consensus();
        if consensus.leader().is_some() {
            self.votes.forget();
        }
        if peer_reachability::has_leader(consensus) {
            self.warning = LeaderlessWarning { due: now + DELAY, is_starting: false };
        } else if self.warning.due <= now {
            self.warning.due = now + INTERVAL;
            let explanation = self.explain();
            let waits = explanation.reasons.iter().any(|reason| WAITING_FOR_PEERS.contains(&reason.code));
            let is_first = waits && self.warning.is_starting;
            if is_first {
                self.warning.is_starting = false;
            }
            let _span = is_first.then(|| tracing::trace_span!(VISIBLE_WARNING_SPAN).entered());
            log_problems(&explanation);
        }
    }
}

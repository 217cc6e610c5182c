//! Names the peers with a high network latency.

use std::time::Duration;

use raft_core::types::NodeId;

use super::{NodeView, Reason};

/// A round trip of this length is slow: half the default minimum election timeout.
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(75);

/// A younger connection has too few measurements to tell latency from a short stall.
const MIN_CONNECTION_AGE: Duration = Duration::from_secs(3);

pub(super) fn slow_link(view: NodeView<'_>, peer: &NodeId) -> Option<Reason> {
    let consensus = view.replica.consensus();
    let round_trip = consensus.round_trip(peer).filter(|time| *time >= SLOW_ROUND_TRIP)?;
    view.states.of(peer).opened.filter(|opened| opened.elapsed() >= MIN_CONNECTION_AGE)?;
    let timing = consensus.timing();
    let detail = format!(
        "The round trip from {} to {peer} takes {} ms, and the election timeout is {} to {} ms",
        consensus.id(),
        round_trip.as_millis(),
        timing.election_timeout_min.as_millis(),
        timing.election_timeout_max.as_millis()
    );
    let advice = if consensus.has_adaptive_timing() || round_trip < timing.election_timeout_min {
        "This is normal between regions: writes and linearizable reads wait for one round trip to a quorum, \
         and often for one more on a follower. Otherwise, look for a saturated link or an overloaded host."
    } else {
        "The election timeout is fixed, and too short for this link: votes arrive late, and a learner may \
         never be promoted. Remove the settings election-timeout-min, election-timeout-max and \
         heartbeat-interval from all nodes, so that the timeout adapts."
    };
    Some(Reason::about(peer, "link_slow", detail, advice))
}

//! The settings of a process. In some worlds they differ between servers, and change at each restart.

use std::time::Duration;

use raft_core::consensus::Timing;
use raft_core::replica::SnapshotEvery;

use super::World;
use super::slow_links::MAX_ADAPTED_TIMEOUT;
use crate::rng::SeededRng;

/// One in this many worlds has unequal settings.
const UNEQUAL_SETTINGS_ONE_IN: u64 = 4;

/// A process's election timeouts are up to this many times those of the plan.
const MAX_FACTOR: u32 = 3;

/// Returns the random numbers for the settings of a seed's processes, if they are unequal.
pub(super) fn draw(seed: u64) -> Option<SeededRng> {
    let mut rng = SeededRng::stream(seed, "settings");
    rng.one_in(UNEQUAL_SETTINGS_ONE_IN).then_some(rng)
}

impl World {
    /// Draws the settings of a process. Its heartbeats come often enough for every other server.
    pub(super) fn draw_settings(&mut self) -> (Timing, SnapshotEvery) {
        let mut timing = self.plan.timing;
        let mut entries = self.plan.snapshot_every;
        if let Some(rng) = &mut self.settings_rng {
            let factor = 1 + rng.below(MAX_FACTOR.into()) as u32;
            timing.election_timeout_min *= factor;
            timing.election_timeout_max *= factor;
            timing.heartbeat_interval /= 1 + u32::from(rng.one_in(4));
            entries = entries.map(|entries| rng.between(entries, entries * 4));
        }
        (timing, SnapshotEvery { bytes: u64::MAX, entries: entries.unwrap_or(u64::MAX) })
    }

    /// The longest election timeout that a process can have, unless its disk becomes slower.
    pub(super) fn longest_election_timeout(&self) -> Duration {
        let factor = if self.settings_rng.is_some() { MAX_FACTOR } else { 1 };
        let configured = self.plan.timing.election_timeout_max * factor;
        if !self.links.is_adaptive {
            return configured;
        }
        let running = self.nodes.iter().filter_map(|node| node.replica.as_ref());
        let adapted = running.map(|replica| replica.consensus().timing().election_timeout_max);
        adapted.fold(configured.max(MAX_ADAPTED_TIMEOUT), Duration::max)
    }
}

//! Widens the main run of some seeds. Each partition, pause and outage lasts from a millisecond up to the
//! whole run, and clients send bursts without waiting for responses. So logs diverge by many entries, and
//! hosts miss several terms, snapshots and membership changes. The run ends with the check of
//! `core_liveness.rs`.

use super::World;
use crate::fault::Fault;
use crate::history::OperationKind;
use crate::rng::SeededRng;

/// One in this many seeds has long faults.
const SEEDS_ONE_IN: u64 = 5;

/// The most requests in a burst.
const MAX_BURST: u64 = 24;

/// Returns the random numbers for the lengths of a seed's faults, if it has long ones.
pub(super) fn draw(seed: u64) -> Option<SeededRng> {
    let mut rng = SeededRng::stream(seed, "long faults");
    rng.one_in(SEEDS_ONE_IN).then_some(rng)
}

impl World {
    pub(super) fn has_long_faults(&self) -> bool {
        self.long_faults_rng.is_some()
    }

    /// How many milliseconds a partition, pause or outage lasts. Without long faults, that is `usual`.
    pub(super) fn fault_millis(&mut self, usual: u64) -> u64 {
        let (Some(rng), None) = (&mut self.long_faults_rng, self.healed_at) else { return usual };
        let whole_run = u64::try_from(self.plan.turmoil.as_millis()).expect("short");
        // Each order of magnitude is equally likely.
        let halvings = rng.between(0, whole_run.ilog2().into());
        let longest = whole_run >> halvings;
        rng.between(longest.div_ceil(2), longest)
    }

    /// Lets all clients send a request. With long faults, this server also gets a burst of further ones.
    pub(super) fn ask_in_burst(&mut self, fault: Fault, at: usize) {
        (0..self.clients.count()).for_each(|client| self.ask(client));
        if !self.has_long_faults() {
            return;
        }
        for _ in 0..self.faults.dice(fault).between(1, MAX_BURST) {
            let rng = self.faults.dice(fault);
            let key = rng.index(self.plan.keys);
            let is_read = rng.one_in(4);
            let kind = if is_read {
                OperationKind::Get { key }
            } else {
                OperationKind::Set { key, protected: false }
            };
            self.ask_once(at, kind);
        }
    }
}

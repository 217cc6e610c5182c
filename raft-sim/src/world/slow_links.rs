//! Limited bandwidth, and the measurements with which servers adapt their timeouts to the network.
//!
//! The tests below run without faults, with round trips of up to 400 ms or limited bandwidth. Load must cause
//! no election or timeout there.

use std::time::Duration;

use raft_core::replica::{Event, Observation};
use raft_core::types::Time;

use super::World;
use super::events::SimEvent;
use crate::rng::SeededRng;

/// One in this many worlds adapts its timeouts. Fixed timeouts cause more elections, which test more.
const ADAPTIVE: u64 = 4;

/// The longest election timeout that stalls can cause.
pub(super) const MAX_ADAPTED_TIMEOUT: Duration = Duration::from_secs(2);

/// The properties that all links of a world share, besides the plan's latency.
#[derive(Debug, Default)]
pub(super) struct LinkSettings {
    /// Whether servers measure the network and adapt their timeouts, as nodes with default settings do.
    pub(super) is_adaptive: bool,
    /// Whether attempts to connect take as long as between real hosts. Otherwise they fail at once, and are
    /// retried without a growing backoff, so that more happens in a run.
    pub(super) has_dial_timeouts: bool,
    /// The bandwidth of each direction of each link, if it is limited.
    bytes_per_second: Option<u64>,
    /// If present, clients wait this long, and no request may time out.
    pub(super) guaranteed_within: Option<Duration>,
}

impl LinkSettings {
    pub(super) fn draw(seed: u64) -> LinkSettings {
        let is_adaptive = SeededRng::stream(seed, "adaptive timing").one_in(ADAPTIVE);
        let has_dial_timeouts = SeededRng::stream(seed, "dial timeouts").one_in(2);
        LinkSettings { is_adaptive, has_dial_timeouts, ..LinkSettings::default() }
    }
}

impl World {
    /// Returns when a message has arrived completely, if its first byte could arrive at `earliest`.
    pub(super) fn limit_bandwidth(&mut self, from: usize, to: usize, bytes: usize, earliest: Time) -> Time {
        let Some(rate) = self.links.bytes_per_second else { return earliest };
        let mut at = earliest.max(self.network.link(from, to).last_arrival);
        let complete = at + Duration::from_micros(bytes as u64 * 1_000_000 / rate);
        loop {
            at = at + self.plan.timing.heartbeat_interval / 2;
            if at >= complete {
                return complete;
            }
            self.queue.put(at, SimEvent::PartialArrival { from, to });
        }
    }

    /// Tells a server that a part of a message has arrived.
    pub(super) fn arrive_partially(&mut self, from: usize, to: usize) {
        if self.links.is_adaptive && self.nodes[to].is_up() && self.network.is_open(from, to) {
            self.observe(to, Observation::Receiving { peer: self.nodes[from].id.clone() });
            self.drain(to);
        }
    }

    /// Returns the result of the ping on a new connection. A link's latency never changes, so one is enough.
    pub(super) fn ping(&mut self, event: &Event) -> Option<Observation> {
        let Event::Connected { peer } = event else { return None };
        self.links
            .is_adaptive
            .then(|| Observation::RoundTrip { peer: peer.clone(), time: self.way() + self.way() })
    }

    pub(super) fn observe(&mut self, at: usize, observation: Observation) {
        let node = &mut self.nodes[at];
        let now = node.clock.read(self.now);
        if let Some(recording) = &mut node.recording {
            recording.observe(now, &observation);
        }
        node.replica.as_mut().expect("it is up").observe(now, observation);
    }
}

#[cfg(test)]
mod tests {
    use raft_core::consensus::Timing;
    use raft_core::replica::Role;

    use super::*;
    use crate::disk::CrashKind;
    use crate::history::OperationKind;
    use crate::plan::{CrashMode, SimulationPlan};

    const SEEDS: u64 = 4;

    /// Returns a cluster without faults that has had time to elect a leader. The jitter is a fifth.
    fn cluster(seed: u64, round_trip_ms: u64, links: LinkSettings, clients: usize) -> World {
        let one_way = round_trip_ms * 500;
        let plan = SimulationPlan {
            servers: [3, 5][seed as usize % 2],
            latency: (one_way * 9 / 10, one_way * 11 / 10),
            clients,
            operations: u64::MAX,
            think: (20_000, 200_000),
            padding: links.bytes_per_second.unwrap_or(0) / 2,
            ..SimulationPlan::for_election(seed, Timing::default(), CrashMode::Power)
        };
        let mut world = World { links, ..World::for_election(seed, plan) };
        world.begin();
        world.pass(Time::ZERO + Duration::from_secs(8));
        world
    }

    fn adaptive(bytes_per_second: Option<u64>) -> LinkSettings {
        let guaranteed_within = Some(Duration::from_secs(10));
        LinkSettings { is_adaptive: true, bytes_per_second, guaranteed_within, ..LinkSettings::default() }
    }

    /// Returns the number of elections in 20 seconds of load. Panics if a request times out.
    fn elections_under_load(mut world: World) -> u64 {
        let (leaders, answered) = (world.counts.leaders, world.counts().answered);
        world.pass(world.now + Duration::from_secs(20));
        assert!(world.counts().answered >= answered + 10, "clients are served");
        world.counts.leaders - leaders
    }

    #[test]
    fn distant_servers_keep_their_leader_and_serve_all_requests() {
        for round_trip_ms in [40, 100, 200, 400] {
            for seed in 0..SEEDS {
                let world = cluster(seed, round_trip_ms, adaptive(None), 2);
                assert_eq!(elections_under_load(world), 0, "seed {seed}, {round_trip_ms} ms");
            }
        }
    }

    #[test]
    fn messages_that_take_longer_than_an_election_timeout_cause_no_election() {
        for seed in 0..SEEDS {
            let world = cluster(seed, 40, adaptive(Some(20_000)), 2);
            assert_eq!(elections_under_load(world), 0, "seed {seed}");
        }
    }

    /// The follower's acknowledgements wait behind the commands that it forwards. Each is too short to be
    /// observed while it arrives. The responses are small: large ones can still depose the leader.
    #[test]
    fn bursts_at_a_follower_cause_no_election_while_a_member_is_down() {
        const BYTES_PER_SECOND: u64 = 200_000;
        for seed in 0..2 * SEEDS {
            let mut world =
                cluster(seed, [2, 40][seed as usize / 2 % 2], adaptive(Some(BYTES_PER_SECOND)), 1);
            world.plan.padding = BYTES_PER_SECOND / 100;
            let (leading, term) = leader(&world).expect("a leader");
            let followers: Vec<usize> = (0..world.nodes.len()).filter(|at| *at != leading).collect();
            // The others are the smallest quorum.
            let (down, running) = followers.split_at(followers.len() / 2);
            world.pass(world.now + Duration::from_secs(5));
            down.iter().for_each(|at| world.crash(*at, CrashKind::Process));
            world.queue.retain(|event| !matches!(event, SimEvent::Start { .. }));
            for _ in 0..3 {
                let at = world.clients.rng.pick(running).expect("not empty");
                let count = world.clients.rng.between(100, 400);
                let write = OperationKind::Set { key: 0, protected: false };
                let writes: Vec<usize> = (0..count).map(|_| world.ask_once(at, write)).collect();
                world.pass(world.now + Duration::from_secs(5));
                assert_eq!(leader(&world), Some((leading, term)), "seed {seed}");
                assert!(writes.iter().any(|write| world.history.is_answered(*write)), "seed {seed}");
            }
        }
    }

    #[test]
    fn distant_servers_replace_a_leader_in_one_term() {
        for (crash, limit_ms) in [(CrashKind::Process, 500), (CrashKind::Power, 900)] {
            let is_quick = |seed: &u64| {
                let mut world = cluster(*seed, 100, adaptive(None), 0);
                let (old, term) = leader(&world).expect("a leader");
                world.crash(old, crash);
                world.queue.retain(|event| !matches!(event, SimEvent::Start { .. }));
                world.pass(world.now + Duration::from_millis(limit_ms));
                leader(&world).is_some_and(|(_, new)| new == term + 1)
            };
            let quick = (0..40).filter(is_quick).count();
            assert!(quick >= 38, "{crash:?}: {quick} of 40");
        }
    }

    fn leader(world: &World) -> Option<(usize, u64)> {
        world.nodes.iter().find_map(|node| {
            let consensus = node.replica.as_ref()?.consensus();
            (consensus.role() == Role::Leader).then(|| (node.at, consensus.term().0))
        })
    }
}

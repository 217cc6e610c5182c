//! Derives a simulation's parameters from its seed: cluster size, latencies and client workload.

use std::time::Duration;

use raft_core::consensus::Timing;
use raft_core::log::LogOptions;

use crate::rng::SeededRng;

/// The parameters of one simulation.
#[derive(Clone, Debug)]
pub struct SimulationPlan {
    /// The number of voters.
    pub servers: usize,
    /// The number of spare hosts, which operators may add to the cluster.
    pub spares: usize,
    /// Whether the cluster is already bootstrapped. Otherwise the servers have empty disks, and first have to
    /// form a cluster.
    pub acquainted: bool,
    /// The election timeout and the heartbeat interval.
    pub timing: Timing,
    /// Whether servers elect leaders exactly as the paper's do: without a pre-vote, and a candidate requests
    /// votes while it writes its own to its disk.
    pub elects_as_paper: bool,
    /// The layout of the log.
    pub log: LogOptions,
    /// The number of entries after which servers take a snapshot. `None` if servers take none by themselves.
    pub snapshot_every: Option<u64>,
    /// Which releases the servers run.
    pub releases: ReleaseMix,
    /// How many times a replica polls its state machine until the results are ready. 0 if they are ready
    /// immediately.
    pub answers_late: u32,
    /// The minimum and maximum message latency, in microseconds.
    pub latency: (u64, u64),
    /// Whether connections deliver messages in order, as real ones do.
    pub in_order: bool,
    /// The shortest and longest time that a flush takes, in microseconds.
    pub flush: (u64, u64),
    /// The shortest and longest time that a step of the replica takes, in microseconds.
    pub processor: (u64, u64),
    /// The number of clients. Each has one request in flight at a time.
    pub clients: usize,
    /// The number of keys.
    pub keys: usize,
    /// The number of operations that all clients together request.
    pub operations: u64,
    /// The largest number of bytes by which a value is padded.
    pub padding: u64,
    /// The shortest and longest pause of a client between requests, in microseconds.
    pub think: (u64, u64),
    /// How long faults happen.
    pub turmoil: Duration,
    /// How often a server or the network may fail, in microseconds.
    pub chaos_every: u64,
}

/// The releases that the servers of a world run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseMix {
    /// All servers run the first release.
    First,
    /// All servers run the latest release.
    Latest,
    /// Servers run both, and may change their release whenever they start.
    Mixed,
}

/// How the leader crashes, and by which rules its followers replace it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashMode {
    /// As in the paper. Followers detect the crash only by election timeouts. There is no pre-vote, and a
    /// candidate requests votes while it persists its own.
    Paper,
    /// The leader's host loses power. Followers detect this only by election timeouts.
    Power,
    /// The leader's process crashes. Its kernel closes the connections, so the followers detect it at once.
    Process,
}

/// The shortest and longest message latency, in microseconds. With these times and those of [`FLUSH`], the
/// simulated servers are as fast as the paper's were in their shortest trials.
const LATENCY: (u64, u64) = (300, 4500);
/// The shortest and longest time that a write to a disk takes, in microseconds.
const FLUSH: (u64, u64) = (2000, 6000);

impl SimulationPlan {
    /// Draws the world of a seed.
    #[must_use]
    pub fn draw(seed: u64) -> SimulationPlan {
        use ReleaseMix::{First, Latest, Mixed};
        let mut rng = SeededRng::stream(seed, "plan");
        let timing = if rng.one_in(4) {
            let min = rng.between(40, 400);
            Timing {
                election_timeout_min: Duration::from_millis(min),
                election_timeout_max: Duration::from_millis(min + rng.between(min / 4 + 1, min * 2)),
                heartbeat_interval: Duration::from_millis(rng.between(min / 10 + 1, min / 2)),
            }
        } else {
            Timing::default()
        };
        let fastest = [20, 50, 200, 1000][rng.index(4)];
        let fastest_flush = [50, 150, 1000, 5000][rng.index(4)];
        let speed = [500, 2000, 10_000, 40_000][rng.index(4)];
        let longest = [3000, 10_000, 20_000][rng.index(3)];
        let max = [100, 300, 600][rng.index(3)];
        let servers = [3, 3, 3, 3, 3, 5, 5, 5, 2, 1, 4, 7][rng.index(12)];
        let mut members = SeededRng::stream(seed, "members");
        let mut snapshots = SeededRng::stream(seed, "snapshots");
        let mut releases = SeededRng::stream(seed, "releases of a world");
        let mut machine = SeededRng::stream(seed, "state machine");
        let spares = if servers <= 5 { [0, 0, 0, 1, 3, 5][members.index(6)] } else { 0 };
        SimulationPlan {
            servers,
            spares,
            snapshot_every: [None, None, Some(5), Some(20), Some(60), Some(150)][snapshots.index(6)],
            releases: [First, Latest, Latest, Mixed, Mixed][releases.index(5)],
            answers_late: [0, 0, 0, 0, 1, 3][machine.index(6)],
            acquainted: !rng.one_in(5),
            timing,
            elects_as_paper: false,
            log: LogOptions { segment_size: [1024, 4096, 8192, 65_536][rng.index(4)] },
            latency: (fastest, fastest * rng.between(1, 8)),
            in_order: rng.one_in(2),
            flush: (fastest_flush, fastest_flush * rng.between(1, 4)),
            processor: (1, [2, 20, 200][rng.index(3)]),
            clients: usize::try_from(rng.between(1, 6)).expect("small"),
            keys: usize::try_from(rng.between(1, 4)).expect("small"),
            operations: rng.between(20, max),
            padding: [0, 0, 200, 3000][rng.index(4)],
            think: (speed / 4, speed * 2),
            turmoil: Duration::from_millis(rng.between(1000, longest)),
            chaos_every: rng.between(10, 150) * 1000,
        }
    }
    /// Draws a smaller world for a custom state machine. Its servers take snapshots often.
    pub(crate) fn draw_small(seed: u64) -> SimulationPlan {
        let mut rng = SeededRng::stream(seed, "small plan");
        SimulationPlan {
            servers: [3, 3, 3, 4, 5][rng.index(5)],
            spares: 0,
            acquainted: true,
            snapshot_every: Some([3, 6, 12, 25][rng.index(4)]),
            releases: ReleaseMix::Latest,
            answers_late: 0,
            clients: 2 + rng.index(4),
            operations: rng.between(30, 200),
            padding: 0,
            ..SimulationPlan::draw(seed)
        }
    }

    /// Returns a world for the playground. Its messages are slow enough to be seen beside the timers.
    pub(crate) fn calm(seed: u64, servers: usize) -> SimulationPlan {
        SimulationPlan {
            servers,
            log: LogOptions { segment_size: 65_536 },
            latency: (3000, 4000),
            flush: (1000, 2000),
            ..SimulationPlan::for_election(seed, Timing::default(), CrashMode::Power)
        }
    }

    /// Returns a world without faults and clients, in which five servers elect a leader.
    pub(crate) fn for_election(seed: u64, timing: Timing, crash: CrashMode) -> SimulationPlan {
        SimulationPlan {
            servers: 5,
            spares: 0,
            acquainted: true,
            timing,
            elects_as_paper: crash == CrashMode::Paper,
            log: LogOptions { segment_size: 4096 },
            snapshot_every: None,
            releases: ReleaseMix::Latest,
            answers_late: 0,
            latency: LATENCY,
            in_order: true,
            flush: FLUSH,
            processor: (1, 20),
            clients: 0,
            operations: 0,
            ..SimulationPlan::draw(seed)
        }
    }
}

//! The objects (additional state machines) that some simulations run alongside the store.

pub(crate) mod counting_object;
pub(crate) mod recorded_outcomes;

use raft_core::kv::Store;
use raft_core::parts::{Address, CompositeMachine, Object};
use raft_core::replica::{MAX_ANSWER_BYTES, Options, RecoveredState, Replica};
use raft_core::types::Level;

use crate::plan::{ReleaseMix, SimulationPlan};
use crate::rng::SeededRng;
use counting_object::{CommandLog, CountingObject, SimulatedThread};

/// One in this many seeds has objects.
const OBJECT_SEEDS_ONE_IN: u64 = 4;

/// The names of the objects. Only the first may be a default one. Snapshots have them in another order.
const NAMES: [&str; 3] = ["ledger", "users", "hits"];

/// The releases from which a world with objects may upgrade.
const OLD_RELEASES: [Level; 8] = [
    Level::FIRST,
    Level::TRANSACTIONS,
    Level::RIGHTS,
    Level::UNIQUE_IDS,
    Level::REVISION_BUMPS,
    Level::LEASE_CLOCK,
    Level::STEPWISE_MIGRATIONS,
    Level::TYPED_ORDER,
];

/// An object of a world.
#[derive(Debug)]
pub(crate) struct ObjectPlan {
    pub(crate) address: Address,
    /// The version that all servers support in the end.
    pub(crate) latest: u32,
    /// Whether all servers have it from their first start. Otherwise some get it later.
    pub(crate) is_everywhere: bool,
    /// Whether the log records the outcomes of its commands.
    pub(crate) has_records: bool,
    pub(crate) command_log: CommandLog,
}

/// The objects of a world.
#[derive(Debug)]
pub(crate) struct Objects {
    pub(crate) all: Vec<ObjectPlan>,
    /// The highest cluster version that the older release understands.
    pub(crate) old_release: Level,
    /// The size limit of the results that sessions cache, in bytes.
    pub(crate) answer_bytes: usize,
    /// Whether the next leader that sends a split record crashes before its last fragment.
    pub(crate) interrupts_fragments: bool,
    pub(crate) unawaited_commands: u64,
    /// Whether their replicas are compared at snapshots, and may become corrupt.
    pub(crate) are_compared: bool,
    /// How often one has become corrupt.
    pub(crate) corruptions: u64,
    pub(crate) rng: SeededRng,
}

impl Objects {
    /// Those of a world that has only a store, or a custom state machine.
    pub(crate) fn none() -> Objects {
        Objects {
            all: Vec::new(),
            old_release: Level::FIRST,
            answer_bytes: MAX_ANSWER_BYTES,
            interrupts_fragments: false,
            unawaited_commands: 0,
            are_compared: false,
            corruptions: 0,
            rng: SeededRng::new(0),
        }
    }

    /// Draws the objects of a seed, and adapts its plan to them.
    pub(crate) fn draw(seed: u64, plan: &mut SimulationPlan) -> Objects {
        let mut rng = SeededRng::stream(seed, "objects");
        if !rng.one_in(OBJECT_SEEDS_ONE_IN) {
            return Objects::none();
        }
        plan.answers_late = 0;
        let has_default = plan.releases == ReleaseMix::First || rng.one_in(2);
        let count = 1 + rng.index(NAMES.len());
        let mut records = SeededRng::stream(seed, "outcome records");
        let draw = |(at, name): (usize, &str)| {
            let is_default = has_default && at == 0;
            let address = if is_default { Address::default_object(name) } else { Address::shared(name) };
            ObjectPlan {
                address: address.expect("a valid name"),
                latest: [1, 1, 2, 4][rng.index(4)],
                is_everywhere: is_default || !rng.one_in(3),
                has_records: plan.releases != ReleaseMix::First && records.one_in(3),
                command_log: CommandLog::default(),
            }
        };
        Objects {
            all: NAMES.into_iter().take(count).enumerate().map(draw).collect(),
            old_release: OLD_RELEASES[rng.index(OLD_RELEASES.len())],
            answer_bytes: [MAX_ANSWER_BYTES, 1500, 6000][rng.index(3)],
            rng,
            ..Objects::none()
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether an object claims to be on disk. Where replicas are compared, the second of two is in memory.
    pub(crate) fn is_on_disk(&self, object: usize) -> bool {
        self.are_compared && (object, self.all.len()) != (1, 2)
    }

    /// Adds a copy of an object that supports this version.
    pub(crate) fn add_copy(
        &self,
        parts: CompositeMachine,
        object: usize,
        version: u32,
        thread: SimulatedThread,
        seed: u64,
    ) -> CompositeMachine {
        let ObjectPlan { address, command_log, has_records, .. } = &self.all[object];
        thread.speed().code = self.are_compared.then_some(u64::from(version));
        thread.speed().is_on_disk = self.is_on_disk(object);
        let machine = Box::new(CountingObject::new(command_log.clone(), thread, seed, *has_records));
        let object = Object { address: address.clone(), version, machine };
        if *has_records { parts.with_outcome_records(object) } else { parts.with(object) }
    }

    /// Creates a replica that applies its log sequentially. It has all objects, and they respond immediately.
    pub(crate) fn strict_replica(&self, stored: RecoveredState, options: Options) -> Replica {
        if self.is_empty() {
            return Replica::new(stored, Box::new(Store::new()), options);
        }
        let parts = self
            .all
            .iter()
            .enumerate()
            .fold(CompositeMachine::new(Box::new(Store::new())), |parts, (at, it)| {
                self.add_copy(parts, at, it.latest, SimulatedThread::default(), 0)
            });
        let mut replica = Replica::with_parts(stored, parts, options);
        replica.limit_lead(0);
        replica.limit_answers(self.answer_bytes);
        replica
    }
}

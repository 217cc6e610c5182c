//! The objects that stand beside the store in some worlds.

pub(crate) mod journal;

use raft_core::kv::Store;
use raft_core::parts::{Address, Object, Parts};
use raft_core::replica::{MAX_ANSWER_BYTES, Options, Replica, Stored};
use raft_core::types::Level;

use crate::dice::Dice;
use crate::plan::{Plan, Releases};
use journal::{Book, Journal, Thread};

/// One in this many seeds has objects.
const SHARE: u64 = 4;

/// The names of the objects. Only the first may be a founding one. Snapshots have them in another order.
const NAMES: [&str; 3] = ["ledger", "users", "hits"];

/// An object of a world.
#[derive(Debug)]
pub(crate) struct Planned {
    pub(crate) address: Address,
    /// The version that all servers support in the end.
    pub(crate) latest: u32,
    /// Whether all servers have it from their first start. Otherwise some get it later.
    pub(crate) is_everywhere: bool,
    pub(crate) book: Book,
}

/// The objects of a world.
#[derive(Debug)]
pub(crate) struct Objects {
    pub(crate) all: Vec<Planned>,
    /// The highest level that the older release understands.
    pub(crate) old_release: Level,
    /// The most bytes of answers that sessions remember.
    pub(crate) answer_bytes: usize,
    pub(crate) dice: Dice,
}

impl Objects {
    /// Those of a world that has only a store, or a user's state machine.
    pub(crate) fn none() -> Objects {
        Objects {
            all: Vec::new(),
            old_release: Level::FIRST,
            answer_bytes: MAX_ANSWER_BYTES,
            dice: Dice::new(0),
        }
    }

    /// Draws the objects of a seed, and adapts its plan to them.
    pub(crate) fn draw(seed: u64, plan: &mut Plan) -> Objects {
        let mut dice = Dice::stream(seed, "objects");
        if !dice.one_in(SHARE) {
            return Objects::none();
        }
        plan.answers_late = 0;
        let has_founding = plan.releases == Releases::First || dice.one_in(2);
        let count = 1 + dice.index(NAMES.len());
        let draw = |(at, name): (usize, &str)| {
            let is_founding = has_founding && at == 0;
            let address = if is_founding { Address::founding(name) } else { Address::shared(name) };
            Planned {
                address: address.expect("a valid name"),
                latest: [1, 1, 2, 4][dice.index(4)],
                is_everywhere: is_founding || !dice.one_in(3),
                book: Book::default(),
            }
        };
        Objects {
            all: NAMES.into_iter().take(count).enumerate().map(draw).collect(),
            old_release: [Level::FIRST, Level::TRANSACTIONS, Level::RIGHTS][dice.index(3)],
            answer_bytes: [MAX_ANSWER_BYTES, 1500, 6000][dice.index(3)],
            dice,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Makes a copy of an object that supports this version.
    pub(crate) fn copy(&self, object: usize, version: u32, thread: Thread, seed: u64) -> Object {
        let Planned { address, book, .. } = &self.all[object];
        Object {
            address: address.clone(),
            version,
            machine: Box::new(Journal::new(book.clone(), thread, seed)),
        }
    }

    /// Creates a replica that applies its log in strict order. It has all objects, and they answer at once.
    pub(crate) fn strict_replica(&self, stored: Stored, options: Options) -> Replica {
        if self.is_empty() {
            return Replica::new(stored, Box::new(Store::new()), options);
        }
        let copies =
            self.all.iter().enumerate().map(|(at, it)| self.copy(at, it.latest, Thread::default(), 0));
        let parts = copies.fold(Parts::new(Box::new(Store::new())), Parts::with);
        let mut replica = Replica::with_parts(stored, parts, options);
        replica.limit_lead(0);
        replica.limit_answers(self.answer_bytes);
        replica
    }
}

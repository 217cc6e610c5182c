//! Runs your own state machine on simulated clusters, and finds out whether all servers do the same.
//!
//! Each seed gives another cluster of 3 to 5 servers, with other faults: messages are lost and delayed, the
//! network splits, processes crash, machines lose power, and disks are lost. The servers take snapshots
//! often. They restore them after a restart, and when they have fallen behind. A [`Trial`] fails if
//!
//! - two servers give different answers to one command, or have different digests after it,
//! - a query changes the state, if [`Trial::with_queries`] is used,
//! - a restored state machine differs from the one that the snapshot was taken from,
//! - or the state machine panics.
//!
//! `examples/own_machine.rs` shows how to use it.

mod cause;
mod words;

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_core::state_machine::StateMachine;

use crate::dice::Dice;
use crate::plan::Plan;
use crate::report::Counts;
use crate::tested::{Flaw, Folders, Instance, Ledger, Make, Maker, Tested, UNSUITABLE};
use crate::world::World;
use crate::{Options, words_of};

/// When the commands of the first seed are applied again. A state machine that reads the seconds of a clock
/// then answers differently.
const LATER: Duration = Duration::from_millis(1050);

type Draw = Box<dyn FnMut(&mut Dice) -> Bytes>;

/// A state machine under test.
pub struct Trial {
    maker: Maker,
    draw: Draw,
    draw_query: Option<Draw>,
    options: Options,
    first: Option<Passed>,
}

/// How many queries are drawn for a seed.
const QUERIES: usize = 50;

/// A seed that passed, with everything that the state machine did.
struct Passed {
    seed: u64,
    /// Has the queries of that seed.
    maker: Maker,
    ledger: Ledger,
    at: Instant,
}

/// How a state machine failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("seed {seed}: {message}\nTo run this seed alone, pass {seed}..{} to `check`.", seed.wrapping_add(1))]
pub struct Failure {
    /// The seed that failed.
    pub seed: u64,
    /// What happened, and the usual cause. It has several lines.
    pub message: String,
    /// The description of the run, if [`Options::wants_story`] is set.
    pub story: Vec<String>,
}

impl Trial {
    /// Prepares a trial. `make` makes an empty state machine. `draw` makes the next command of a client, and
    /// must use no other random numbers than the given ones, so that a seed always gives the same commands.
    #[must_use]
    pub fn new(
        make: impl Fn() -> Box<dyn StateMachine> + 'static,
        draw: impl FnMut(&mut Dice) -> Bytes + 'static,
    ) -> Trial {
        Trial::of(Rc::new(move |_: &Path| make()), None, Box::new(draw))
    }

    /// Prepares a trial of a state machine that keeps its state in the given folder, such as
    /// `OnDisk::into_state_machine` of `raft_node` makes. A server that crashes goes on with a copy of its
    /// folder as `kill -9` would leave it, or sometimes with an empty one.
    ///
    /// The files of equal states may differ, so the trial compares no snapshots. A digest makes up for that.
    #[must_use]
    pub fn on_disk(
        make: impl Fn(&Path) -> Box<dyn StateMachine> + 'static,
        draw: impl FnMut(&mut Dice) -> Bytes + 'static,
    ) -> Trial {
        Trial::of(Rc::new(make), Some(Arc::new(Folders::new())), Box::new(draw))
    }

    fn of(make: Make, folders: Option<Arc<Folders>>, draw: Draw) -> Trial {
        let maker = Maker { make, folders, version: 1, queries: Arc::new([]) };
        Trial { maker, draw, draw_query: None, options: Options::default(), first: None }
    }

    /// Also asks the state machine queries. Servers with the same state must answer them alike, and a query
    /// must not change the state.
    #[must_use]
    pub fn with_queries(mut self, draw: impl FnMut(&mut Dice) -> Bytes + 'static) -> Trial {
        self.draw_query = Some(Box::new(draw));
        self
    }

    /// Raises the version of the state machine step by step, up to this one. Without this, it stays at 1.
    #[must_use]
    pub fn with_version(mut self, highest: u32) -> Trial {
        self.maker.version = highest;
        self
    }

    /// Sets the options: the number of commands, the faults to leave out, and whether a [`Failure`] describes
    /// the whole run.
    #[must_use]
    pub fn with(mut self, options: Options) -> Trial {
        self.options = options;
        self
    }

    /// Runs these seeds, then calls [`Trial::repeat`]. Takes at least a second.
    ///
    /// # Errors
    /// The first failure.
    pub fn check(&mut self, seeds: Range<u64>) -> Result<Counts, Failure> {
        let mut total = Counts::default();
        for seed in seeds {
            total.add(&self.run(seed)?);
        }
        self.repeat()?;
        Ok(total)
    }

    /// Runs one seed. The returned [`Counts::trace`] depends on all answers. If it differs between two runs
    /// of a program, the state machine depends on something that changes from one process to the next.
    ///
    /// # Errors
    /// When the state machine fails.
    pub fn run(&mut self, seed: u64) -> Result<Counts, Failure> {
        let plan = Plan::draw_small(seed);
        let mut options = self.options.clone();
        options.without.extend(UNSUITABLE);
        let mut dice = Dice::stream(seed, "commands");
        let count = options.operations.unwrap_or(plan.operations).max(1);
        let commands = (0..count).map(|_| (self.draw)(&mut dice)).collect();
        if let Some(draw) = &mut self.draw_query {
            let mut dice = Dice::stream(seed, "queries");
            self.maker.queries = (0..QUERIES).map(|_| draw(&mut dice)).collect();
        }
        if let Some(folders) = &self.maker.folders {
            folders.clear();
        }
        let ledger = Ledger::default();
        let tested = Tested::new(self.maker.clone(), commands, ledger.clone());
        let mut world = World::new(seed, plan, &options, Some(tested));
        let result = catch_unwind(AssertUnwindSafe(|| world.run()));
        let Err(panic) = result else {
            let passed = || Passed { seed, maker: self.maker.clone(), ledger, at: Instant::now() };
            self.first.get_or_insert_with(passed);
            return Ok(world.counts());
        };
        let message = match panic.downcast::<Flaw>() {
            Ok(flaw) => cause::explain(&self.maker, &ledger, *flaw),
            Err(panic) => words::of_cluster(&words_of(panic.as_ref())),
        };
        Err(Failure { seed, message, story: world.take_story() })
    }

    /// Applies the commands of the first seed that passed to a new state machine, at least a second after
    /// that seed. The answers must still be the same.
    ///
    /// # Errors
    /// When the state machine does something else.
    pub fn repeat(&mut self) -> Result<(), Failure> {
        let Some(Passed { seed, maker, ledger, at }) = self.first.take() else { return Ok(()) };
        std::thread::sleep((at + LATER).saturating_duration_since(Instant::now()));
        let again = || {
            let mut machine = maker.make(Instance::default(), &ledger);
            machine.follow(&ledger.steps());
            machine.compare_state();
        };
        let Some(flaw) = cause::flaw_of(again) else { return Ok(()) };
        Err(Failure { seed, message: cause::explain(&maker, &ledger, flaw), story: Vec::new() })
    }
}

//! Simulates a whole cluster in one thread, from one seed. The cluster runs the shipped code: the replica
//! with its log format, recovery, store and sessions.
//!
//! A seed switches on a random subset of the named [`Fault`]s, each at a random strength:
//!
//! - Messages are lost, delayed, repeated and reordered, and the network splits.
//! - Disks are slow, hang, fail, tear writes, lose unflushed data, and go back in time.
//! - Clocks drift and jump. Processes and machines die, sometimes all at once.
//! - Servers run different releases, and change them. Clients repeat their requests.
//! - Objects beside the store are slow, hang, and are added later.
//!
//! In some seeds, further clients use etcd's API.
//!
//! After every step, `checks` verifies what must always hold. At the end, all faults stop, and the cluster
//! must work again. Then `history` and [`linearizable`] check the answers that clients received.
//!
//! The same seed gives the same run, to the byte, on every machine and in every build. [`Counts::trace`]
//! proves it.
//!
//! [`own`] runs a state machine of the user on such a cluster. [`playground`] shows runs in a browser.
//!
//! Some seeds then run a second cluster, whose disks are rolled back and wiped without restriction. It may
//! lose writes, but must not serve two histories.
#![forbid(unsafe_code)]

#[cfg(feature = "planted-bugs")]
pub mod bugs;
mod checks;
mod dice;
mod disk;
pub mod elections;
mod etcd;
mod fault;
mod film;
mod history;
mod leases;
pub mod linearizable;
mod machine;
pub mod minimise;
mod model;
mod objects;
pub mod own;
mod past;
mod plan;
pub mod playground;
pub mod recorded;
mod report;
mod tested;
mod trace;
mod values;
mod watching;
mod world;

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

pub use dice::Dice;
pub use fault::{Fault, Faults, Tally};
pub use plan::{Plan, Releases};
pub use report::Counts;

use world::World;

/// How to run a seed.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The faults to leave out.
    pub without: Vec<Fault>,
    /// The number of operations that clients request. `None` for the number that the seed draws.
    pub operations: Option<u64>,
    /// Whether to describe the run, line by line.
    pub wants_story: bool,
}

/// Why a run failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The property that does not hold, or `Assertion` if the replica itself panicked.
    pub check: String,
    /// What is wrong.
    pub message: String,
}

/// The result of running a seed.
#[derive(Debug)]
pub struct Run {
    /// The seed.
    pub seed: u64,
    /// The numbers of the run.
    pub counts: Counts,
    /// The failed check, if any.
    pub failure: Option<Failure>,
    /// The description, if it was requested.
    pub story: Vec<String>,
}

/// Runs a seed.
#[must_use]
pub fn run(seed: u64, options: &Options) -> Run {
    run_forcing(seed, options, &[])
}

/// Runs a seed with these faults at full strength, whether or not the seed draws them.
#[must_use]
pub fn run_forcing(seed: u64, options: &Options, forced: &[Fault]) -> Run {
    let mut first = run_world(seed, World::of_seed(seed, options).forcing(forced), World::run);
    if first.failure.is_none()
        && let Some(world) = World::for_disaster(seed, options, forced)
    {
        let second = run_world(seed, world, World::run_disaster);
        first.counts.add(&Counts { seeds: 0, ..second.counts });
        first.story.extend(second.story);
        first.failure = second.failure;
    }
    first
}

fn run_world(seed: u64, mut world: World, run: fn(&mut World)) -> Run {
    let result = catch_unwind(AssertUnwindSafe(|| run(&mut world)));
    let failure = result.err().map(|panic| Failure::from_panic(panic.as_ref()));
    Run { seed, counts: world.counts(), failure, story: world.take_story() }
}

impl Failure {
    fn from_panic(panic: &(dyn Any + Send)) -> Failure {
        Failure::from_words(&words_of(panic))
    }

    fn from_words(text: &str) -> Failure {
        // `assert_eq!` puts this text before the message.
        let words = text.strip_prefix("assertion `left == right` failed: ").unwrap_or(text).to_owned();
        let check = words.split_once(':').map(|(check, _)| check).filter(|check| {
            check.len() < 40
                && check.split(' ').all(|word| word.starts_with(char::is_uppercase) || word.len() < 4)
        });
        Failure { check: check.unwrap_or("Assertion").to_owned(), message: words }
    }
}

/// Returns the message of a panic.
pub(crate) fn words_of(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
    text.unwrap_or_else(|| "a panic without words".to_owned())
}

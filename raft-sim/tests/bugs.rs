//! Checks that the simulator catches planted bugs: `testing/mutants/plant.py test -p raft-sim --test bugs`.
//!
//! `bugs.txt` has each bug with the first seed and the check that caught it. It is the output of
//! `testing/mutants/plant.py run -p raft-sim -- --bugs --seeds 10000`.

use planted::Bug;
use raft_sim::bugs::{find_failing_seed, forced_for};
use raft_sim::{Options, run_forcing};

/// Many changes of the code give a seed another run. The test then tries this many seeds, and leaves out the
/// bugs that may take more. `raft-sim --bugs` checks all of them.
const MAX_SEEDS: u64 = 400;

fn recorded_seed(bug: Bug) -> Option<u64> {
    let mut rows = include_str!("bugs.txt").lines().map(str::split_whitespace);
    rows.find_map(|mut row| if row.next()? == bug.name() { row.next()?.parse().ok() } else { None })
}

fn is_caught_at(seed: u64, bug: Bug) -> bool {
    planted::plant(Some(bug));
    let failure = run_forcing(seed, &Options::default(), forced_for(bug)).failure;
    planted::plant(None);
    failure.is_some()
}

#[test]
fn every_bug_is_caught_near_its_recorded_seed() {
    let jobs = std::thread::available_parallelism().map_or(1, Into::into);
    for bug in Bug::simulated() {
        let seed = recorded_seed(bug).unwrap_or_else(|| panic!("bugs.txt has no seed for {}", bug.name()));
        if !is_caught_at(seed, bug) && seed * 4 < MAX_SEEDS {
            let caught = find_failing_seed(bug, MAX_SEEDS, jobs);
            assert!(caught.is_some(), "{} was caught at seed {seed}, and is not any more", bug.name());
        }
    }
}

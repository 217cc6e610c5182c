//! Minimises a failing run: finds fewer faults and operations that still cause the same failure.

use crate::fault::Fault;
use crate::{Options, RunResult, run_forcing};

/// Leaves out everything that the failure does not need. Returns the smallest options found and their run,
/// or `None` if the seed does not fail.
#[must_use]
pub fn minimise(seed: u64, options: &Options) -> Option<(Options, RunResult)> {
    minimise_forcing(seed, options, &[])
}

/// As [`minimise`], for a run with forced faults. These stay.
#[must_use]
pub fn minimise_forcing(seed: u64, options: &Options, forced: &[Fault]) -> Option<(Options, RunResult)> {
    let mut smallest = options.clone();
    let mut failing = run_forcing(seed, &smallest, forced);
    let check = failing.failure.as_ref()?.check.clone();
    let tries = |candidate: &Options| {
        let found = run_forcing(seed, candidate, forced);
        found.failure.as_ref().is_some_and(|failure| failure.check == check).then_some(found)
    };
    // Try to leave out many of the faults that fired at once, then smaller groups, then single faults.
    let mut step = Fault::ALL.len();
    while step > 0 {
        let struck: Vec<Fault> = Fault::ALL
            .iter()
            .copied()
            .filter(|fault| !forced.contains(fault))
            .filter(|&fault| failing.counts.fired[fault as usize] > 0 && !smallest.without.contains(&fault))
            .collect();
        let mut has_shrunk = false;
        for group in struck.chunks(step) {
            let mut candidate = smallest.clone();
            candidate.without.extend(group);
            if let Some(found) = tries(&candidate) {
                smallest = candidate;
                failing = found;
                has_shrunk = true;
            }
        }
        if !has_shrunk || step > 1 {
            step /= 2;
        }
    }
    let mut operations = smallest.operations.unwrap_or(failing.counts.operations);
    let mut cut = operations / 2;
    while cut > 0 {
        let candidate = Options { operations: Some(operations - cut), ..smallest.clone() };
        match tries(&candidate) {
            Some(found) => {
                operations -= cut;
                smallest = candidate;
                failing = found;
                cut = cut.min(operations / 2);
            }
            None => cut /= 2,
        }
    }
    Some((smallest, failing))
}

//! Finds out why a state machine failed, by applying the same commands to new ones.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use raft_core::types::LogIndex;

use super::words;
use crate::tested::{Flaw, Instance, Ledger, Maker, Step};

/// How many new state machines are compared. Even two hash sets often have the same order if they are small.
const NEW: u64 = 32;

/// The likely cause of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The state machine depends on more than the commands.
    Outside,
    /// The same, or where a batch of commands ends makes a difference.
    Unclear,
    /// A query changes the state.
    Query,
    /// This instance restored a snapshot, and has another state since then.
    Snapshot(Instance),
    /// The pieces of a snapshot change while commands are applied.
    Freeze,
}

/// Describes a flaw, with its cause.
pub(super) fn explain(maker: &Maker, ledger: &Ledger, flaw: Flaw) -> String {
    let (last, instances) = match &flaw {
        Flaw::Answers { index, gave, .. } => (*index, vec![gave[0].0, gave[1].0]),
        Flaw::Queries { index, gave, .. } => (*index, vec![gave[0].0, gave[1].0]),
        Flaw::Digests { index, gave } => (*index, vec![gave[0].0, gave[1].0]),
        Flaw::Snapshots { index, gave } => (*index, vec![gave[0].0, gave[1].0]),
        Flaw::Panic { by, after, .. } | Flaw::Rule { by, after, .. } => (*after, vec![*by]),
    };
    let mut steps = ledger.steps();
    steps.truncate(end_of(&steps, last));
    if let Flaw::Panic { steps: during, .. } = &flaw {
        steps.extend_from_slice(during);
    }
    let (cause, repeated) = find(maker, &steps, &flaw, &instances);
    match (flaw, repeated) {
        // The new state machines got one command at a time, so this names the command that causes the panic.
        (Flaw::Panic { by, .. }, Some(Flaw::Panic { after, doing, words, steps: during, .. })) => {
            words::of(&Flaw::Panic { by, after, doing, words, steps: during }, &steps, cause)
        }
        (flaw, _) => words::of(&flaw, &steps, cause),
    }
}

/// Takes the same steps with new state machines: first without snapshots and queries, then with them. The
/// first of these that fails shows the cause. Also returns how it failed.
fn find(maker: &Maker, steps: &[Step], flaw: &Flaw, instances: &[Instance]) -> (Cause, Option<Flaw>) {
    let silent = maker.without_queries();
    if let Some(repeated) = flaw_of(|| compare_new(&silent, steps)) {
        return (Cause::Outside, Some(repeated));
    }
    for by in instances {
        let restore = |snapshot| flaw_of(|| compare_restored(&silent, steps, snapshot));
        if let Some(repeated) = by.restored.and_then(restore) {
            return (Cause::Snapshot(*by), Some(repeated));
        }
    }
    if let Some(repeated) = flaw_of(|| compare_asked(maker, steps)) {
        return (Cause::Query, Some(repeated));
    }
    // Only queries may show what a snapshot has lost.
    for by in instances {
        if by.restored.is_some_and(|snapshot| flaw_of(|| compare_restored(maker, steps, snapshot)).is_some())
        {
            return (Cause::Snapshot(*by), None);
        }
    }
    match flaw {
        Flaw::Snapshots { .. } => (Cause::Freeze, None),
        Flaw::Queries { .. } => (Cause::Outside, None),
        _ => (Cause::Unclear, None),
    }
}

/// The number of steps up to the command at this log index.
fn end_of(steps: &[Step], last: LogIndex) -> usize {
    let is_later = |step: &Step| matches!(step, Step::Command(index, _) if *index > last);
    steps.iter().position(is_later).unwrap_or(steps.len())
}

/// Applies the steps to several new state machines, and compares them.
fn compare_new(maker: &Maker, steps: &[Step]) {
    let ledger = Ledger::default();
    (0..NEW).for_each(|_| follow(maker, &ledger, steps));
}

fn follow(maker: &Maker, ledger: &Ledger, steps: &[Step]) {
    let mut machine = maker.make(Instance::default(), ledger);
    machine.follow(steps);
    machine.compare_state();
}

/// Applies the steps to a new state machine, and to one that restores a snapshot on the way, and compares
/// them. `at` is the log index of the last command in the snapshot.
fn compare_restored(maker: &Maker, steps: &[Step], at: LogIndex) {
    let ledger = Ledger::default();
    let new = || maker.make(Instance::default(), &ledger);
    follow(maker, &ledger, steps);
    let (before, after) = steps.split_at(end_of(steps, at));
    let mut taker = new();
    let mut restored = new();
    taker.follow(before);
    restored.copy(&mut taker);
    restored.follow(after);
    restored.compare_state();
}

/// Applies the steps to a new state machine, and to one that also answers queries. Compares the two.
fn compare_asked(maker: &Maker, steps: &[Step]) {
    let ledger = Ledger::default();
    follow(&maker.without_queries(), &ledger, steps);
    follow(maker, &ledger, steps);
}

/// Returns the flaw that ends a function, if one does.
pub(super) fn flaw_of(function: impl FnOnce()) -> Option<Flaw> {
    let panic = catch_unwind(AssertUnwindSafe(function)).err()?;
    Some(*panic.downcast::<Flaw>().unwrap_or_else(|panic| resume_unwind(panic)))
}

//! Diagnoses why a state machine failed, by applying the same commands to fresh instances.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use raft_core::types::LogIndex;

use super::failure_messages;
use crate::under_test::{Defect, InstanceId, MachineCall, MachineFactory, ReferenceLog};

/// How many fresh instances are compared. Two are too few, because small hash sets often have the same order.
const FRESH_INSTANCES: u64 = 32;

/// The likely cause of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailureCause {
    /// The state machine is not deterministic: it depends on more than the commands.
    Outside,
    /// The same, or the result depends on batch boundaries.
    Unclear,
    /// A query changes the state.
    Query,
    /// This instance restored a snapshot, and has diverged since.
    Snapshot(InstanceId),
    /// The pieces of a snapshot change while commands are applied.
    Freeze,
}

/// Describes a defect, with its cause.
pub(super) fn explain(factory: &MachineFactory, ledger: &ReferenceLog, defect: Defect) -> String {
    let (last, instances) = match &defect {
        Defect::Answers { index, gave, .. } => (*index, vec![gave[0].0, gave[1].0]),
        Defect::Queries { index, gave, .. } => (*index, vec![gave[0].0, gave[1].0]),
        Defect::Digests { index, gave } => (*index, vec![gave[0].0, gave[1].0]),
        Defect::Snapshots { index, gave } => (*index, vec![gave[0].0, gave[1].0]),
        Defect::Panic { by, after, .. } | Defect::Rule { by, after, .. } => (*after, vec![*by]),
    };
    let mut steps = ledger.steps();
    steps.truncate(end_of(&steps, last));
    if let Defect::Panic { steps: during, .. } = &defect {
        steps.extend_from_slice(during);
    }
    let (cause, repeated) = find(factory, &steps, &defect, &instances);
    match (defect, repeated) {
        // The new state machines got one command at a time, so this names the command that causes the panic.
        (Defect::Panic { by, .. }, Some(Defect::Panic { after, doing, words, steps: during, .. })) => {
            failure_messages::describe_defect(
                &Defect::Panic { by, after, doing, words, steps: during },
                &steps,
                cause,
            )
        }
        (defect, _) => failure_messages::describe_defect(&defect, &steps, cause),
    }
}

/// Repeats the same calls on fresh instances: first without snapshots and queries, then with them. The first
/// variant that fails shows the cause. Also returns how it failed.
fn find(
    factory: &MachineFactory,
    steps: &[MachineCall],
    defect: &Defect,
    instances: &[InstanceId],
) -> (FailureCause, Option<Defect>) {
    let silent = factory.without_queries();
    if let Some(repeated) = catch_defect(|| compare_new(&silent, steps)) {
        return (FailureCause::Outside, Some(repeated));
    }
    for by in instances {
        let restore = |snapshot| catch_defect(|| compare_restored(&silent, steps, snapshot));
        if let Some(repeated) = by.restored.and_then(restore) {
            return (FailureCause::Snapshot(*by), Some(repeated));
        }
    }
    if let Some(repeated) = catch_defect(|| compare_queried(factory, steps)) {
        return (FailureCause::Query, Some(repeated));
    }
    // Only queries may show what a snapshot has lost.
    for by in instances {
        if by
            .restored
            .is_some_and(|snapshot| catch_defect(|| compare_restored(factory, steps, snapshot)).is_some())
        {
            return (FailureCause::Snapshot(*by), None);
        }
    }
    match defect {
        Defect::Snapshots { .. } => (FailureCause::Freeze, None),
        Defect::Queries { .. } => (FailureCause::Outside, None),
        _ => (FailureCause::Unclear, None),
    }
}

/// The number of steps up to the command at this log index.
fn end_of(steps: &[MachineCall], last: LogIndex) -> usize {
    let is_later = |step: &MachineCall| matches!(step, MachineCall::Command(index, _) if *index > last);
    steps.iter().position(is_later).unwrap_or(steps.len())
}

/// Applies the steps to several new state machines, and compares them.
fn compare_new(factory: &MachineFactory, steps: &[MachineCall]) {
    let ledger = ReferenceLog::default();
    (0..FRESH_INSTANCES).for_each(|_| follow(factory, &ledger, steps));
}

fn follow(factory: &MachineFactory, ledger: &ReferenceLog, steps: &[MachineCall]) {
    let mut machine = factory.make(InstanceId::default(), ledger);
    machine.follow(steps);
    machine.compare_state();
}

/// Applies the steps to a new state machine, and to one that restores a snapshot on the way, and compares
/// them. `at` is the log index of the last command in the snapshot.
fn compare_restored(factory: &MachineFactory, steps: &[MachineCall], at: LogIndex) {
    let ledger = ReferenceLog::default();
    let new = || factory.make(InstanceId::default(), &ledger);
    follow(factory, &ledger, steps);
    let (before, after) = steps.split_at(end_of(steps, at));
    let mut taker = new();
    let mut restored = new();
    taker.follow(before);
    restored.copy(&mut taker);
    restored.follow(after);
    restored.compare_state();
}

/// Applies the steps to a new state machine, and to one that also answers queries. Compares the two.
fn compare_queried(factory: &MachineFactory, steps: &[MachineCall]) {
    let ledger = ReferenceLog::default();
    follow(&factory.without_queries(), &ledger, steps);
    follow(factory, &ledger, steps);
}

/// Runs a function, and returns the defect that it raises, if any.
pub(super) fn catch_defect(function: impl FnOnce()) -> Option<Defect> {
    let panic = catch_unwind(AssertUnwindSafe(function)).err()?;
    Some(*panic.downcast::<Defect>().unwrap_or_else(|panic| resume_unwind(panic)))
}

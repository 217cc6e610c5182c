//! Converts the operations on one key to calls of a register.

use std::collections::HashMap;

use super::{Operation, OperationKind, Outcome};
use crate::linearizable::{RegisterCall, RegisterOp};

/// The calls on one key.
#[derive(Debug, Default)]
pub(super) struct RegisterHistory<'a> {
    pub(super) calls: Vec<RegisterCall>,
    /// The position in the history of each call's operation.
    pub(super) places: Vec<usize>,
    /// The values. Calls use their positions here as numbers.
    pub(super) values: Vec<&'a str>,
    numbers: HashMap<&'a str, u64>,
    evidence: HashMap<u64, ReadEvidence>,
}

/// What the reads of a value show about its write.
#[derive(Debug, Default)]
struct ReadEvidence {
    revision: Option<u64>,
    /// The earliest time at which a read had returned the value. Its write took effect before.
    by: Option<u64>,
}

impl<'a> RegisterHistory<'a> {
    pub(super) fn of(operations: &'a [Operation], places: &[usize]) -> RegisterHistory<'a> {
        let mut register = RegisterHistory::default();
        for &at in places {
            register.add(&operations[at], at);
        }
        register.look();
        register
    }

    fn number(&mut self, value: &'a str) -> u64 {
        *self.numbers.entry(value).or_insert_with(|| {
            self.values.push(value);
            self.values.len() as u64 - 1
        })
    }

    fn add(&mut self, operation: &'a Operation, at: usize) {
        let value = operation.value.as_deref().map(|value| self.number(value));
        // The clock has limited precision. So if one operation ends at the same time as another begins, the
        // end may have been later.
        let answered = operation.end.filter(|_| operation.is_ok()).map(|end| end * 2 + 1);
        let revision = operation.revisions.first().copied();
        if let (OperationKind::Get | OperationKind::GetStale, Some(value), true) =
            (operation.kind, value, operation.is_ok())
        {
            let evidence = self.evidence.entry(value).or_default();
            evidence.revision = evidence.revision.or(revision);
            evidence.by = evidence.by.into_iter().chain(answered).min();
        }
        let action = match (operation.kind, operation.outcome) {
            (_, Outcome::Failed) | (OperationKind::Get, Outcome::Unknown) | (OperationKind::GetStale, _) => {
                return;
            }
            (OperationKind::Set, _) => RegisterOp::Write(value.unwrap_or_default()),
            (OperationKind::Delete, Outcome::Unknown) => RegisterOp::Delete(None),
            (OperationKind::Delete, Outcome::Ok) => RegisterOp::Delete(operation.deleted),
            (OperationKind::Get, Outcome::Ok) => RegisterOp::Read(value),
        };
        let suggested = revision.unwrap_or(u64::MAX);
        self.calls.push(RegisterCall { action, asked: operation.begin * 2, answered, suggested });
        self.places.push(at);
    }

    /// Adds what reads have shown to the writes, for example when an unanswered write took effect at the
    /// latest.
    fn look(&mut self) {
        for call in &mut self.calls {
            if let RegisterOp::Write(value) = call.action
                && let Some(evidence) = self.evidence.get(&value)
            {
                call.answered = call.answered.into_iter().chain(evidence.by).min();
                call.suggested =
                    evidence.revision.map_or(call.suggested, |revision| revision.min(call.suggested));
            }
        }
    }
}

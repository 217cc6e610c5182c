//! Checks the history of an object. The object's counter orders all its commands and reads.

use std::collections::BTreeMap;

use raft_core::parts::is_unknown;

use super::{ClientResult, History, Operation, OperationKind};
use crate::objects::counting_object::{ExecutedCommand, ObjectState};

impl Operation {
    /// The state of the object that the response showed.
    fn state(&self) -> Option<ObjectState> {
        let Some(ClientResult::Own(result)) = &self.reported else { return None };
        let decode =
            || ObjectState::decode(result).unwrap_or_else(|| panic!("A Value From Nowhere: {self:?}"));
        (!is_unknown(result)).then(decode)
    }
}

impl History {
    /// Checks the operations on an object against the commands that it has executed.
    pub(crate) fn check_object(&self, object: usize, lines: &[ExecutedCommand]) {
        let mut ran = BTreeMap::new();
        for line in lines {
            let before = ran.insert(line.operation, line);
            assert!(before.is_none(), "Exactly Once: {line:?} ran before, as {before:?}");
        }
        let mut seen = Vec::new();
        for (number, operation) in (0..).zip(&self.operations) {
            match operation.kind {
                OperationKind::ObjectCommand { object: its, .. } if its == object => {
                    check_command(operation, ran.get(&number).copied())
                }
                OperationKind::ObjectQuery { object: its } if its == object => check_read(operation, lines),
                _ => continue,
            }
            seen.extend(operation.state().map(|state| (operation, state.count)));
        }
        check_order(&seen);
    }
}

fn check_command(operation: &Operation, ran: Option<&ExecutedCommand>) {
    if let Some(state) = operation.state() {
        let found = ran.map(|line| (line.index.0, line.after));
        assert_eq!(found, Some((operation.index, state)), "Nothing Acknowledged Is Lost: {operation:?}");
    } else if operation.reported.is_some() || operation.attempts == operation.without_effect {
        assert_eq!(ran, None, "Without Effect: {operation:?} was refused, and executed");
    }
}

fn check_read(operation: &Operation, lines: &[ExecutedCommand]) {
    let Some(state) = operation.state().filter(|state| *state != ObjectState::default()) else { return };
    let line = lines.get((state.count as usize).wrapping_sub(1));
    assert!(line.is_some_and(|line| line.after == state), "A Value From Nowhere: {operation:?}");
}

/// Checks that each operation saw every operation that completed before it began. They are in the order of
/// their requests, each with the count that it saw.
fn check_order(seen: &[(&Operation, u64)]) {
    let mut answered: Vec<(u64, u64)> =
        seen.iter().filter_map(|(operation, count)| Some((operation.answered?, *count))).collect();
    answered.sort_unstable();
    let mut answered = answered.into_iter().peekable();
    let mut latest = 0;
    for (operation, count) in seen {
        while let Some((_, count)) = answered.next_if(|(at, _)| *at < operation.asked) {
            latest = latest.max(count);
        }
        let least = latest + u64::from(matches!(operation.kind, OperationKind::ObjectCommand { .. }));
        assert!(
            *count >= least,
            "Linearizability: {operation:?} saw {count} commands, and others {latest} before"
        );
    }
}

//! What reaches a state machine through the node's wrappers.

use std::sync::Arc;

use bytes::Bytes;
use raft_core::access::AccessGuard;
use raft_core::types::{Level, LogIndex};

use crate::machine::error_slot::ErrorSlot;
use crate::machine::guarded::GuardedMachine;
use crate::machine::threaded::ThreadedMachine;
use crate::machine::watchdog::spawn_watchdog;
use crate::machine::{Committed, RestoreError, RunningObject, StateMachine};

/// Its size is the number of its commands. It panics when it classifies an empty one.
struct Probe(u64);

impl StateMachine for Probe {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        self.0 += batch.len() as u64;
        vec![Bytes::new(); batch.len()]
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn size_in_bytes(&self) -> u64 {
        self.0
    }

    fn level_of(&self, command: &Bytes) -> Level {
        Level(command[0].into())
    }

    fn is_repeatable(&self, command: &Bytes) -> bool {
        command[0] > 0
    }
}

fn guarded() -> Box<dyn StateMachine> {
    let watchdog = Arc::new(spawn_watchdog(Vec::new(), || {}).unwrap());
    Box::new(GuardedMachine::new(Box::new(Probe(0)), ErrorSlot::new(), RunningObject::for_tests(), watchdog))
}

#[test]
fn wrappers_forward_the_optional_methods() {
    let command = Bytes::from_static(&[3]);
    let threaded = ThreadedMachine::spawn(guarded(), RunningObject::for_tests(), |_| {}).unwrap();
    let mut wrappers = [guarded(), Box::new(AccessGuard::new(guarded())), Box::new(threaded)];
    let seen = wrappers.each_mut().map(|wrapper| {
        wrapper.apply(&[Committed { index: LogIndex(1), command: &command }]);
        (wrapper.size_in_bytes(), wrapper.level_of(&command), wrapper.is_repeatable(&command))
    });
    assert_eq!(seen, [(1, Level(3), true), (1, Level(3), true), (1, Level::FIRST, false)]);
    assert!(!wrappers[0].is_repeatable(&Bytes::new()) && wrappers[0].level_of(&Bytes::new()) == Level::FIRST);
}

/// It restores no snapshot.
struct RejectsSnapshots;

impl StateMachine for RejectsSnapshots {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        vec![Bytes::new(); batch.len()]
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        Err(RestoreError::new("as planned"))
    }
}

#[test]
fn a_snapshot_that_is_refused_takes_no_answers_away() {
    let mut threaded =
        ThreadedMachine::spawn(Box::new(RejectsSnapshots), RunningObject::for_tests(), |_| {}).unwrap();
    let command = Bytes::from_static(b"command");
    threaded.submit(&[Committed { index: LogIndex(1), command: &command }]);
    threaded.restored().unwrap_err();
    assert_eq!(threaded.answers().map(|results| results.len()), Some(1));
}

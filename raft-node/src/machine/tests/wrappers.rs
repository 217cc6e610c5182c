//! What reaches a state machine through the node's wrappers.

use std::sync::Arc;

use bytes::Bytes;
use raft_core::access::AccessGuard;
use raft_core::types::{Level, LogIndex};

use super::until;
use crate::machine::guarded::GuardedMachine;
use crate::machine::threaded::ThreadedMachine;
use crate::machine::watchdog::spawn_watchdog;
use crate::machine::{Committed, Machine, RestoreError, RunningObject, StateMachine};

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

/// Runs a state machine as a node does.
pub(in crate::machine) fn threaded(machine: impl StateMachine + 'static) -> ThreadedMachine {
    spawn(Machine::new("test", machine))
}

fn spawn(mut machine: Machine) -> ThreadedMachine {
    let object = machine.objects.remove(0);
    let running = Arc::new(RunningObject::of(&object).unwrap());
    let watchdog = Arc::new(spawn_watchdog(Vec::new(), || {}).unwrap());
    ThreadedMachine::spawn(GuardedMachine::new(object, running, watchdog), |_| {}).unwrap()
}

#[test]
fn wrappers_forward_the_optional_methods() {
    let command = Bytes::from_static(&[3]);
    let mut wrappers: [Box<dyn StateMachine>; 2] =
        [Box::new(AccessGuard::new(Box::new(Probe(0)))), Box::new(threaded(Probe(0)))];
    let seen = wrappers.each_mut().map(|wrapper| {
        wrapper.apply(&[Committed { index: LogIndex(1), command: &command }]);
        (wrapper.size_in_bytes(), wrapper.level_of(&command), wrapper.is_repeatable(&command))
    });
    assert_eq!(seen, [(1, Level(3), true); 2]);
}

#[test]
fn a_command_has_the_defaults_after_a_panic_or_if_the_node_must_not_wait() {
    let probe = || Machine::new("test", Probe(0));
    let classes = |it: &ThreadedMachine, command| (it.level_of(&command), it.is_repeatable(&command));
    let (default_object, command) = (spawn(probe()), Bytes::from_static(&[3]));
    assert_eq!(classes(&default_object, Bytes::new()), (Level::FIRST, false));
    assert_eq!(classes(&default_object, command.clone()), (Level(3), true));
    let named_object = spawn(Machine::store().and(probe()));
    assert_eq!(classes(&named_object, command), (Level::FIRST, false));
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

    fn is_on_disk(&self) -> bool {
        true
    }
}

#[test]
fn a_refused_snapshot_loses_no_results() {
    let mut threaded = threaded(RejectsSnapshots);
    let command = Bytes::from_static(b"command");
    threaded.submit(&[Committed { index: LogIndex(1), command: &command }]);
    threaded.restored().unwrap_err();
    assert_eq!(threaded.answers().map(|results| results.len()), Some(1));
}

/// Counts its restores in its size.
struct CountsRestores(u64);

impl StateMachine for CountsRestores {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        vec![Bytes::new(); batch.len()]
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        self.0 += 1;
        Ok(())
    }

    fn size_in_bytes(&self) -> u64 {
        self.0
    }
}

/// A halted object whose thread has restored a snapshot.
fn restored_early() -> ThreadedMachine {
    let mut threaded = threaded(CountsRestores(0));
    threaded.invalidate("as planned");
    until("it has restored the snapshot", || threaded.poll_restore());
    threaded
}

#[test]
fn a_failure_lasts_until_the_replica_installs_the_restored_snapshot() {
    let mut threaded = restored_early();
    assert!(threaded.has_failed());
    threaded.restored().unwrap();
    assert_eq!((threaded.has_failed(), threaded.size_in_bytes()), (false, 1));
}

#[test]
fn an_abandoned_restore_does_not_count_for_the_next_snapshot() {
    let mut threaded = restored_early();
    threaded.abandon_restore();
    assert!(threaded.has_failed());
    threaded.restored().unwrap();
    assert_eq!((threaded.has_failed(), threaded.size_in_bytes()), (false, 2));
}

//! A program that is built with `panic = "abort"` ends at the first unwinding. These tests call the state
//! machines without their guard, so that any unwinding fails them too.

use std::path::PathBuf;

use super::*;
use crate::machine::{CopyTask, Object, OnDisk};

type Call = fn(&mut dyn StateMachine);

fn apply(machine: &mut dyn StateMachine, command: &'static str) {
    machine.apply(&[Committed { index: LogIndex(1), command: &command.into() }]);
}

fn assert_reported(machine: Machine, calls: &[(Call, &str)]) {
    let Object { mut machine, errors, .. } = machine.objects.into_iter().next().unwrap();
    for (call, expected) in calls {
        call(&mut *machine);
        let reason = errors.take().unwrap();
        assert!(reason.contains(expected), "{reason}");
    }
}

/// Every call fails.
#[derive(Serialize, Deserialize)]
struct Failing;

impl App for Failing {
    const NAME: &'static str = "failing";
    type Command = u8;
    type Answer = ();
    type Question = ();
    type Reply = BTreeMap<(u8, u8), u8>;

    fn apply(&mut self, _: u8) {}

    fn apply_batch(&mut self, _: Vec<u8>) -> impl IntoIterator<Item = ()> {
        []
    }

    fn query(&self, (): ()) -> Self::Reply {
        BTreeMap::from([((1, 2), 3)])
    }
}

impl Hosted for Failing {
    fn name(&self) -> String {
        "failing".into()
    }

    fn version(&self) -> u32 {
        2
    }

    fn apply(&mut self, _: &[Committed<'_>]) -> Result<Vec<Bytes>, String> {
        Err("no command".into())
    }

    fn query(&mut self, _: &Bytes) -> Result<Bytes, String> {
        Err("no query".into())
    }

    fn snapshot(&mut self) -> Result<Bytes, String> {
        Err("no snapshot".into())
    }

    fn restore(&mut self, _: &Bytes) -> Result<(), String> {
        Err("no restore".into())
    }

    fn run_version(&mut self, _: u32) -> Result<(), String> {
        Err("no version".into())
    }
}

impl OnDisk for Failing {
    fn open(&mut self, _: &Path) -> Result<Option<String>, String> {
        Ok(None)
    }

    fn apply(&mut self, batch: &[Committed<'_>]) -> Result<Vec<Bytes>, String> {
        Hosted::apply(self, batch)
    }

    fn query(&mut self, query: &Bytes) -> Result<Bytes, String> {
        Hosted::query(self, query)
    }

    fn save(&mut self, _: &str) -> Result<(), String> {
        self.snapshot().map(drop)
    }

    fn copy(&mut self, _: PathBuf) -> CopyTask {
        panic!("a state that was not saved must not be copied")
    }

    fn run_version(&mut self, version: u32) -> Result<(), String> {
        Hosted::run_version(self, version)
    }
}

#[test]
fn the_errors_of_an_app_do_not_unwind() {
    let calls: [(Call, _); 3] = [
        (|machine| apply(machine, "not JSON"), "command 1 of the log cannot be read"),
        (|machine| apply(machine, "1"), "gave 0 answers to 1 commands"),
        (|machine| drop(machine.query(&"null".into())), "the reply cannot be encoded as JSON"),
    ];
    assert_reported(Failing.into(), &calls);
}

#[test]
fn the_errors_of_other_state_machines_do_not_unwind() {
    let calls: [(Call, _); 3] = [
        (|machine| apply(machine, ""), "no command"),
        (|machine| drop(machine.query(&Bytes::new())), "no query"),
        (|machine| machine.version_raised(2), "no version"),
    ];
    assert_reported(Machine::from(Box::new(Failing) as Box<dyn Hosted>), &calls);
    assert_reported(Machine::on_disk("failing", Failing), &calls);
    assert_reported(Machine::on_disk("failing", Failing), &[(|machine| machine.freeze(), "no snapshot")]);
}

#[test]
fn a_failed_snapshot_does_not_halt_an_object_in_memory() {
    let Object { mut machine, errors, .. } =
        Machine::from(Box::new(Failing) as Box<dyn Hosted>).objects.remove(0);
    machine.freeze();
    assert_eq!((machine.next_piece(), errors.take()), (None, None));
    assert_eq!(machine.snapshot_problem().unwrap(), "no snapshot");
}

//! Restarts with code that does not reproduce the earlier outcomes.

use bytes::Bytes;
use raft_core::state_machine::RestoreError;

use super::{Sum, TIMEOUT, alone, patient};
use crate::NodeBuilder;
use crate::blocking::tests::explain_json;
use crate::blocking::{Administration, Node, Value};
use crate::machine::{Committed, Machine, StateMachine};

#[test]
fn a_replay_with_another_result_halts_the_object() {
    let dir = tempfile::tempdir().unwrap();
    let config = alone(dir.path());
    let start = |value| {
        NodeBuilder::new(config.clone())
            .start_blocking(Machine::store().and(Sum { value, version: 0 }), patient())
            .unwrap()
    };
    let ask =
        |node: &Node| node.store().with_timeout(TIMEOUT).query(Some("sum"), Bytes::from_static(b"null"));
    assert_eq!(
        start(0).store().with_timeout(TIMEOUT).propose(Some("sum"), Bytes::from_static(b"7")).unwrap(),
        r#"{"Ok":7}"#
    );

    let changed = start(100);
    changed.store().with_timeout(TIMEOUT).set("the store", Value::Json("1".into())).unwrap();
    let message = ask(&changed).unwrap_err().message;
    assert!(message.contains(", 7, has another result on replay"), "{message}");
    drop(changed);
    assert_eq!(ask(&start(0)).unwrap(), "[7,0]");

    let (_, path) = message.split_once("delete ").unwrap();
    std::fs::remove_dir_all(path.split_once(" and restart").unwrap().0).unwrap();
    assert_eq!(ask(&start(100)).unwrap(), "[107,0]");
}

struct PanicsInRestore;

impl StateMachine for PanicsInRestore {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        vec![Bytes::new(); batch.len()]
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn takes_snapshots(&self) -> bool {
        true
    }

    fn restored(&mut self) -> Result<(), RestoreError> {
        panic!("an unknown field")
    }
}

#[test]
fn a_panic_in_a_restore_halts_the_object() {
    let dir = tempfile::tempdir().unwrap();
    let config = alone(dir.path());
    let start = || {
        NodeBuilder::new(config.clone())
            .start_blocking(Machine::new("seats", PanicsInRestore), patient())
            .unwrap()
    };
    let node = start();
    node.store().with_timeout(TIMEOUT).set("the store", Value::Json("1".into())).unwrap();
    node.snapshot(patient()).unwrap();
    drop(node);
    let node = start();
    assert!(node.store().with_timeout(TIMEOUT).get("the store").unwrap().is_some());
    assert!(explain_json(&node.store()).contains("an unknown field"));
}

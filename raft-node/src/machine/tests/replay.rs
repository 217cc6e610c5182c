//! Restarts with code that does not reproduce the earlier outcomes.

use bytes::Bytes;
use raft_core::state_machine::RestoreError;

use super::{Sum, alone, patient};
use crate::blocking::{Administration, Node, Store, Value};
use crate::machine::{Committed, Machine, StateMachine};

#[test]
fn a_replay_with_another_result_halts_the_object() {
    let dir = tempfile::tempdir().unwrap();
    let config = alone(dir.path());
    let start = |value| {
        Node::start_with(config.clone(), Machine::store().and(Sum { value, version: 0 }), patient()).unwrap()
    };
    let ask = |node: &Node| node.query_on(Some("sum"), Bytes::from_static(b"null"), patient());
    assert_eq!(start(0).propose_on(Some("sum"), Bytes::from_static(b"7"), patient()).unwrap(), r#"{"Ok":7}"#);

    let changed = start(100);
    changed.set("the store", Value::Json("1".into()), patient()).unwrap();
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
    let start =
        || Node::start_with(config.clone(), Machine::new("seats", PanicsInRestore), patient()).unwrap();
    let node = start();
    node.set("the store", Value::Json("1".into()), patient()).unwrap();
    node.snapshot(patient()).unwrap();
    drop(node);
    let node = start();
    assert!(node.get("the store", patient()).unwrap().is_some());
    assert!(node.explain(patient()).unwrap().contains("an unknown field"));
}

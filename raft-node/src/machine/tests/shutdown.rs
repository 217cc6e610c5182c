use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use bytes::Bytes;
use raft_core::types::NodeId;

use super::{TIMEOUT, cluster, patient, until};
use crate::NodeBuilder;
use crate::blocking::FailureCode;
use crate::blocking::tests::{explain_json, status_json};
use crate::machine::{Committed, Machine, StateMachine};
use crate::node::{ReadOptions, RequestError, WriteOptions};
use crate::settings::config::Config;

const SHORT_WAIT: Duration = Duration::from_millis(300);

/// Is slow for each query, and for the command `fail`, which makes it fail.
struct FailingMachine;

static IS_FAILING: AtomicBool = AtomicBool::new(false);

impl StateMachine for FailingMachine {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        if batch.iter().any(|committed| committed.command == "fail") {
            IS_FAILING.store(true, SeqCst);
            std::thread::sleep(SHORT_WAIT);
            panic!("it sleeps");
        }
        vec![Bytes::new(); batch.len()]
    }

    fn query(&self, query: &Bytes) -> Bytes {
        std::thread::sleep(if query == "slow" { SHORT_WAIT * 5 } else { SHORT_WAIT / 10 });
        query.clone()
    }
}

fn tired() -> Machine {
    Machine::new("tired", FailingMachine)
}

fn config() -> Config {
    Config::for_tests(NodeId::new("a").unwrap())
}

#[test]
fn a_read_during_which_the_node_fails_says_why() {
    let node = NodeBuilder::new(config()).start_blocking(tired(), patient()).unwrap();
    node.store().with_timeout(TIMEOUT).propose(None, Bytes::new()).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            node.store().with_timeout(TIMEOUT).propose(None, Bytes::from_static(b"fail")).unwrap_err()
        });
        until("the command is applied", || IS_FAILING.swap(false, SeqCst));
        let failed = node.store().with_timeout(TIMEOUT).query(None, Bytes::new()).unwrap_err();
        assert_eq!(failed.code, FailureCode::Failed, "{failed}");
        assert!(failed.message.contains("it sleeps"), "{failed}");
    });
    let message = explain_json(&node.store());
    assert!(message.contains("halted the object tired: the state machine tired"), "{message}");
}

#[test]
fn a_read_during_which_the_node_stops_says_so() {
    let dir = tempfile::tempdir().unwrap();
    // Its peer never starts, so it has no leader.
    let config = cluster(&["a", "b"], dir.path()).remove(0);
    let node = NodeBuilder::new(config).start_blocking(tired(), patient()).unwrap();
    std::thread::scope(|scope| {
        let read = scope.spawn(|| node.store().with_timeout(TIMEOUT).query(None, Bytes::new()).unwrap_err());
        std::thread::sleep(SHORT_WAIT / 3);
        node.stop(patient()).unwrap();
        assert_eq!(read.join().unwrap().code, FailureCode::ShuttingDown);
    });
}

/// Tokio's clock then jumps ahead whenever the test waits for the node.
#[tokio::test(start_paused = true)]
async fn a_test_may_stop_the_clock() {
    let node = NodeBuilder::new(config()).start(tired()).unwrap();
    node.as_root().propose_command(None, Bytes::new(), WriteOptions::default()).await.unwrap();
    let query = Bytes::from_static(b"x");
    assert_eq!(node.as_root().run_query(None, query.clone(), ReadOptions::default()).await.unwrap(), query);
    let endless = ReadOptions { timeout: Some(Duration::MAX), ..ReadOptions::default() };
    assert_eq!(node.as_root().run_query(None, query.clone(), endless).await.unwrap(), query);
    let short = ReadOptions { timeout: Some(SHORT_WAIT), ..ReadOptions::default() };
    let late = node.as_root().run_query(None, Bytes::from_static(b"slow"), short).await;
    assert_eq!(late, Err(RequestError::ReadTimeout));
    node.stop().await;
}

#[test]
fn a_stop_takes_a_snapshot_only_if_the_object_wants_one() {
    for is_wanted in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let config = cluster(&["a"], dir.path()).remove(0);
        let start = || {
            let machine = Machine::from(super::Sum::default());
            let machine =
                machine.with_replay_guard(String::new(), drop, move |is_final, _| is_final && is_wanted);
            NodeBuilder::new(config.clone()).start_blocking(machine, patient()).unwrap()
        };
        let node = start();
        node.store().with_timeout(TIMEOUT).propose(None, Bytes::from_static(b"1")).unwrap();
        node.stop(patient()).unwrap();
        drop(node);
        assert_eq!(status_json(&start().store()).contains(r#""snapshot_index":0,"#), !is_wanted);
    }
}

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use bytes::Bytes;

use super::{cluster, patient, until};
use crate::blocking::{Call, FailureCode, Node, Store, Value};
use crate::machine::{Committed, Machine, StateMachine};
use crate::settings::config::{Config, Storage};

/// A state machine whose commands wait as long as it is stuck.
#[derive(Clone, Default)]
struct HangingMachine(Arc<AtomicBool>);

impl HangingMachine {
    fn machine(&self) -> Machine {
        Machine::new("sticky", self.clone())
    }
}

impl StateMachine for HangingMachine {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        while self.0.load(SeqCst) {
            std::thread::sleep(Duration::from_millis(5));
        }
        vec![Bytes::new(); batch.len()]
    }

    fn query(&self, query: &Bytes) -> Bytes {
        query.clone()
    }
}

fn briefly() -> Call<'static> {
    Call { timeout: Some(Duration::from_millis(500)), ..Call::default() }
}

#[test]
fn a_node_says_that_its_state_machine_hangs() {
    let sticky = HangingMachine::default();
    let config = Config::for_tests("a".parse().unwrap());
    let node = Node::start_with(config, sticky.machine(), patient()).unwrap();
    node.propose(Bytes::new(), patient()).unwrap();
    sticky.0.store(true, SeqCst);
    node.propose(Bytes::new(), briefly()).unwrap_err();
    until("it says so", || node.explain(patient()).unwrap().contains("machine_hung"));
    let message = node.explain(patient()).unwrap();
    assert!(
        message.contains(r#""ok":false"#) && message.contains("'s state machine sticky has not"),
        "{message}"
    );
    assert!(node.status(patient()).unwrap().contains("machine_hung"));
    node.set("the store continues", Value::Json("1".into()), patient()).unwrap();
    let late = node.stop(briefly()).unwrap_err();
    assert_eq!(late.code, FailureCode::Timeout);
    assert!(late.message.contains("its state machine sticky has not responded"), "{late}");
    sticky.0.store(false, SeqCst);
    node.stop(patient()).unwrap();
}

#[test]
fn a_leader_whose_state_machine_hangs_transfers_leadership() {
    let dir = tempfile::tempdir().unwrap();
    let machines = [(); 3].map(|()| HangingMachine::default());
    let configs = cluster(&["a", "b", "c"], dir.path()).into_iter();
    let start = |(config, sticky): (Config, &HangingMachine)| {
        let config = Config { storage: Storage::Ephemeral, ..config };
        Node::start_with(config, sticky.machine(), patient()).unwrap()
    };
    let nodes: Vec<Node> = configs.zip(&machines).map(start).collect();
    nodes[0].propose(Bytes::new(), patient()).unwrap();
    let leads = |node: &Node| node.status(patient()).unwrap().contains(r#""state":"leader""#);
    let leader = nodes.iter().position(leads).unwrap();
    machines[leader].0.store(true, SeqCst);
    nodes[leader].propose(Bytes::new(), briefly()).unwrap_err();
    until("another one leads", || nodes.iter().any(leads) && !leads(&nodes[leader]));
    // The hung node still passes commands on.
    nodes[leader].propose(Bytes::new(), patient()).unwrap();
    let message = nodes[leader].explain(patient()).unwrap();
    assert!(message.contains("machine_hung"), "{message}");
    machines[leader].0.store(false, SeqCst);
    until("it is well again", || nodes[leader].explain(patient()).unwrap().contains(r#""ok":true"#));
}

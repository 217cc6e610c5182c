use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use bytes::Bytes;

use super::{TIMEOUT, cluster, patient, until};
use crate::NodeBuilder;
use crate::blocking::tests::{explain_json, status_json};
use crate::blocking::{Call, FailureCode, Node, Value};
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

const SHORT_WAIT: Duration = Duration::from_millis(500);

#[test]
fn a_node_says_that_its_state_machine_hangs() {
    let sticky = HangingMachine::default();
    let config = Config::for_tests("a".parse().unwrap());
    let node = NodeBuilder::new(config).start_blocking(sticky.machine(), patient()).unwrap();
    node.store().with_timeout(TIMEOUT).propose(None, Bytes::new()).unwrap();
    sticky.0.store(true, SeqCst);
    node.store().with_timeout(SHORT_WAIT).propose(None, Bytes::new()).unwrap_err();
    until("it says so", || explain_json(&node.store()).contains("machine_hung"));
    let message = explain_json(&node.store());
    assert!(
        message.contains(r#""ok":false"#) && message.contains("'s state machine sticky has not"),
        "{message}"
    );
    assert!(status_json(&node.store()).contains("machine_hung"));
    node.store().with_timeout(TIMEOUT).set("the store continues", Value::Json("1".into())).unwrap();
    let late = node.stop(Call { timeout: Some(SHORT_WAIT), ..Call::default() }).unwrap_err();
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
        NodeBuilder::new(config).start_blocking(sticky.machine(), patient()).unwrap()
    };
    let nodes: Vec<Node> = configs.zip(&machines).map(start).collect();
    nodes[0].store().with_timeout(TIMEOUT).propose(None, Bytes::new()).unwrap();
    let leads = |node: &Node| status_json(&node.store()).contains(r#""state":"leader""#);
    let leader = nodes.iter().position(leads).unwrap();
    machines[leader].0.store(true, SeqCst);
    nodes[leader].store().with_timeout(SHORT_WAIT).propose(None, Bytes::new()).unwrap_err();
    until("another one leads", || nodes.iter().any(leads) && !leads(&nodes[leader]));
    // The hung node still passes commands on.
    nodes[leader].store().with_timeout(TIMEOUT).propose(None, Bytes::new()).unwrap();
    let message = explain_json(&nodes[leader].store());
    assert!(message.contains("machine_hung"), "{message}");
    machines[leader].0.store(false, SeqCst);
    until("it is well again", || explain_json(&nodes[leader].store()).contains(r#""ok":true"#));
}

//! Runs the load generators against a node in this process, and against nodes in their own.
#![expect(clippy::unwrap_used, reason = "in a test a panic is the message")]

use std::process::{Command, Output};

use raft_node::core::types::NodeId;
use raft_node::machine::Machine;
use raft_node::{Config, Node, NodeBuilder};
use serde_json::{Value, json};

const OWN: &str = env!("CARGO_BIN_EXE_raft-bench");
const GRPC: &str = env!("CARGO_BIN_EXE_raft-bench-grpc");

fn run(program: &str, node: &Node, options: &str) -> Output {
    let command =
        format!("{options} --seconds 0.2 --warmup 0 --keys 3 --endpoints {}", node.config().advertised());
    Command::new(program).args(command.split(' ')).output().unwrap()
}

#[test]
fn requests_are_counted_however_they_are_sent() {
    let node =
        NodeBuilder::new(Config::for_tests(NodeId::new("a").unwrap())).start(Machine::store()).unwrap();
    // The first writes its keys again and again until the node leads.
    for (program, options) in [
        (OWN, "get --connections 2"),
        (OWN, "put --connections 2 --values drawn"),
        (OWN, "get --in-flight 9"),
        (OWN, "put --in-flight 9 --rate 100"),
        (OWN, "put --in-flight 9 --protocol http2"),
        (OWN, "get --in-flight 9 --protocol http2 --value-bytes 100000"),
        (GRPC, "get --in-flight 2000"),
        (GRPC, "get --connections 2 --value-bytes 100000"),
    ] {
        let output = run(program, &node, options);
        let report: Value = serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|_| panic!("{options}: {}", String::from_utf8_lossy(&output.stderr)));
        assert_eq!(report["errors"], json!({}), "{options}");
        let operations = report["operations"].as_u64().unwrap();
        // 20 are due at this rate.
        assert!(
            if report["rate"].is_null() { operations > 0 } else { operations <= 21 },
            "{options}: {report}"
        );
    }
    assert!(!run(OWN, &node, "txn --in-flight 9").status.success());
    let held = run(GRPC, &node, "watch --connections 2 --watches 100 --leases 5");
    assert_eq!(serde_json::from_slice::<Value>(&held.stdout).unwrap()["ended_early"], 0);
}

#[test]
fn nodes_in_the_same_process_answer() {
    for operation in ["put", "get"] {
        let options = [operation, "--in-flight", "9", "--seconds", "0.2", "--warmup", "0", "--keys", "3"];
        let output = Command::new(env!("CARGO_BIN_EXE_raft-bench-embedded")).args(options).output().unwrap();
        let report: Value = serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|_| panic!("{operation}: {}", String::from_utf8_lossy(&output.stderr)));
        assert_eq!(report["errors"], json!({}), "{operation}");
        assert!(report["operations"].as_u64().unwrap() > 0, "{report}");
    }
}

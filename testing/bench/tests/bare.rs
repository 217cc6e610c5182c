//! Runs the nodes that only sync and forward, and puts load on them.
#![expect(clippy::unwrap_used, reason = "in a test a panic is the message")]

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

const PROGRAM: &str = env!("CARGO_BIN_EXE_raft-bench-bare");

/// A node and its address.
struct Node(Child, String);

impl Node {
    fn start(name: &str, followers: &[&str]) -> Node {
        let log = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        let mut command = Command::new(PROGRAM);
        command.args(["node", "127.0.0.1:0"]).arg(log).args(followers).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut message = String::new();
        BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut message).unwrap();
        Node(child, message.trim_start_matches("listens on ").trim().to_owned())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_put_is_answered() {
    let followers = ["bare-1", "bare-2"].map(|name| Node::start(name, &[]));
    let leader = Node::start("bare-0", &followers.each_ref().map(|node| node.1.as_str()));
    let options = ["put", "--connections", "1", "--seconds", "0.2", "--warmup", "0", "--endpoints"];
    let output = Command::new(PROGRAM).args(options).arg(&leader.1).output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["errors"], json!({}));
    assert!(report["operations"].as_u64().unwrap() > 0, "{report}");
}

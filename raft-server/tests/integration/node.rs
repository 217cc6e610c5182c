//! Tests `raft-server <NODE_ID> <PORT>` from start to end.

use std::net::TcpListener;
use std::path::Path;

use crate::common::{RunningCommand, command, free_ports, is_free, refusal, run, wait_until_ready};
use rustix::process::Signal;
use tempfile::tempdir;

/// Starts a cluster with one node.
fn solo(directory: &Path, port: u16, more: &[&str]) -> RunningCommand {
    let peers = format!("solo=127.0.0.1:{port}");
    let port = port.to_string();
    let arguments = [&["solo", &port, "--peers", &peers], more].concat();
    RunningCommand::start(command(directory, &arguments))
}

#[test]
fn a_signal_stops_it_cleanly_and_its_data_are_kept() {
    let directory = tempdir().unwrap();
    let port = free_ports(1);
    for signal in [Signal::TERM, Signal::INT] {
        let mut node = solo(directory.path(), port, &[]);
        let line = node.line("started");
        for part in ["node_id=solo", &format!("127.0.0.1:{port}"), "raft-data/solo", "peers="] {
            assert!(line.contains(part), "{part:?} is missing in {line}");
        }
        assert!(!line.contains('\u{1b}'), "colour where there is no terminal: {line:?}");
        node.signal(signal);
        assert_eq!(node.end().code(), Some(0), "{:?}", node.seen);
        assert!(node.seen.last().unwrap().contains("stopped"), "{:?}", node.seen);
        assert!(is_free(port));
    }
    assert!(directory.path().join("raft-data/solo").is_dir());
}

/// `timeout 2 raft-server …` sends SIGTERM to the command, and right after that to its process group.
#[test]
fn one_request_to_stop_may_come_as_several_signals() {
    let directory = tempdir().unwrap();
    for _ in 0..5 {
        let mut node = solo(directory.path(), free_ports(1), &["--ephemeral"]);
        node.line("started");
        node.signal(Signal::TERM);
        node.line("stopping");
        node.signal(Signal::TERM);
        assert_eq!(node.end().code(), Some(0), "{:?}", node.seen);
    }
}

#[test]
fn json_lines_are_json() {
    let directory = tempdir().unwrap();
    let mut node = solo(directory.path(), free_ports(1), &["--ephemeral", "--log-format", "json"]);
    let line: serde_json::Value = serde_json::from_str(&node.line("started")).unwrap();
    assert_eq!((line["node_id"].as_str(), line["level"].as_str()), (Some("solo"), Some("INFO")));
    node.signal(Signal::TERM);
    assert_eq!(node.end().code(), Some(0));
    for line in &node.seen {
        assert!(serde_json::from_str::<serde_json::Value>(line).unwrap()["timestamp"].is_string(), "{line}");
    }
    assert!(!directory.path().join("raft-data").exists(), "ephemeral, and yet on disk");
}

#[test]
fn a_node_stops_with_its_parent_if_requested() {
    let directory = tempdir().unwrap();
    let mut node = solo(directory.path(), free_ports(1), &["--exit-with-parent"]);
    node.line("started");
    node.close_stdin();
    assert_eq!(node.end().code(), Some(0));
}

#[test]
fn a_port_in_use_is_refused() {
    let directory = tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let peers = format!("solo=127.0.0.1:{port}");
    let line = refusal(&run(directory.path(), &["solo", &port.to_string(), "--peers", &peers]));
    assert!(line.contains(&port.to_string()) && line.contains("in use"), "{line}");
}

#[test]
fn an_invalid_data_directory_is_refused() {
    let directory = tempdir().unwrap();
    std::fs::write(directory.path().join("file"), "").unwrap();
    let port = free_ports(1);
    let peers = format!("solo=127.0.0.1:{port}");
    let arguments = ["solo", &port.to_string(), "--peers", &peers, "--data-dir", "file/solo"];
    let line = refusal(&run(directory.path(), &arguments));
    assert!(line.contains("file/solo"), "{line}");
}

#[test]
fn a_data_directory_of_another_node_is_refused() {
    let directory = tempdir().unwrap();
    let port = free_ports(1);
    let mut node = solo(directory.path(), port, &["--data-dir", "data"]);
    node.line("started");
    node.signal(Signal::TERM);
    node.end();
    let peers = format!("other=127.0.0.1:{port}");
    let arguments = ["other", &port.to_string(), "--peers", &peers, "--data-dir", "data"];
    let line = refusal(&run(directory.path(), &arguments));
    assert!(line.contains("solo") && line.contains("other"), "{line}");
}

#[test]
fn the_log_has_the_address_that_a_name_stands_for_and_variables_without_effect() {
    let directory = tempdir().unwrap();
    let port = free_ports(1);
    let peers = format!("solo=127.0.0.1:{port}");
    let arguments =
        ["solo", &port.to_string(), "--peers", &peers, "--host", "127.1", "--insecure", "--ephemeral"];
    let mut command = command(directory.path(), &arguments);
    command.env("RAFT_DATADIR", "data").env("RAFT_SERVICE_HOST", "127.0.0.1");
    let mut node = RunningCommand::start(command);
    let line = node.line("started");
    assert!(line.contains(&format!("address=127.0.0.1:{port}")), "{line}");
    let warning = node.line("no effect");
    assert!(warning.contains("RAFT_DATADIR"), "{warning}");
}

#[test]
fn a_lost_connection_is_logged_once_and_so_is_its_return() {
    let directory = tempdir().unwrap();
    let base = free_ports(2);
    let peers = format!("a=127.0.0.1:{base},b=127.0.0.1:{}", base + 1);
    let start = |id: &str, port: u16| {
        let arguments = [id, &port.to_string(), "--peers", &peers];
        RunningCommand::start(command(directory.path(), &arguments))
    };
    let mut a = start("a", base);
    let b = start("b", base + 1);
    wait_until_ready(base);
    wait_until_ready(base + 1);
    drop(b);
    let line = a.line("lost the connection to a peer");
    let address = format!("127.0.0.1:{}", base + 1);
    assert!(["WARN", "peer=b", &address, "refused"].iter().all(|part| line.contains(part)), "{line}");
    let _b = start("b", base + 1);
    a.line("connected to a peer again");
    let lost = a.seen.iter().filter(|line| line.contains("lost the connection")).count();
    assert_eq!(lost, 1, "{:?}", a.seen);
}

//! Tests `raft-server cluster` with real processes on free ports.

use std::net::TcpListener;
use std::path::Path;

use crate::common::{
    RunningCommand, client, command, free_ports, get, is_free, refusal, run, signal_to, stdout, wait_until,
    wait_until_ready,
};
use rustix::process::Signal;
use tempfile::tempdir;

/// Starts a cluster of three, and waits until it has formed. Returns its first port as well.
fn formed(directory: &Path, more: &[&str]) -> (RunningCommand, u16) {
    let base = free_ports(4);
    let port = base.to_string();
    let dashboard = (base + 3).to_string();
    let arguments = [&["cluster", "--base-port", &port, "--dashboard-port", &dashboard], more].concat();
    let mut cluster = RunningCommand::start(command(directory, &arguments));
    cluster.line("Ctrl-C stops");
    (cluster, base)
}

/// Returns the process id and name of a node, as the command printed them.
fn pid_of(cluster: &RunningCommand, what: impl Fn(&str) -> bool) -> (u32, String) {
    let line = cluster.seen.iter().find(|line| line.contains("  pid ") && what(line)).unwrap();
    let pid = line.split("pid ").nth(1).unwrap().split(',').next().unwrap();
    (pid.trim().parse().unwrap(), line.split_whitespace().next().unwrap().to_owned())
}

/// Starts a cluster of this size without a dashboard.
fn start_nodes(directory: &Path, base: u16, size: usize) -> RunningCommand {
    let (base, size) = (base.to_string(), size.to_string());
    let arguments = ["cluster", "--no-dashboard", "--base-port", &base, "--nodes", &size];
    RunningCommand::start(command(directory, &arguments))
}

/// Starts a killed node with the command that the report about it suggests.
fn restart(directory: &Path, report: &str) -> RunningCommand {
    let (_, again) = report.split_once("in another terminal: ").unwrap();
    let arguments: Vec<&str> = again.split_whitespace().skip(1).collect();
    let mut node = RunningCommand::start(command(directory, &arguments));
    node.line("started");
    node
}

/// Runs a command of the client that must succeed, and returns its output.
#[track_caller]
fn ask(base: u16, arguments: &[&str]) -> String {
    let endpoints = [0, 1, 2].map(|n| format!("127.0.0.1:{}", base + n)).join(",");
    let output = client(Path::new("."), &endpoints, arguments).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    stdout(&output)
}

fn all_free(base: u16) -> bool {
    (base..base + 3).all(is_free)
}

#[test]
fn the_cluster_forms_reports_it_and_stops_on_a_signal() {
    let directory = tempdir().unwrap();
    for signal in [Signal::INT, Signal::TERM] {
        let (mut cluster, base) = formed(directory.path(), &["--data-dir", "data"]);
        let text = cluster.seen.join("\n");
        for n in 0..3 {
            assert!(text.contains(&format!("node_{n}  http://127.0.0.1:{}", base + n)), "{text}");
        }
        assert_eq!(text.matches(", the leader\n").count(), 1, "{text}");
        assert!(text.contains("--endpoints") && text.contains("/api/set"), "{text}");
        assert!(text.contains("  kill -9 ") && text.contains("  kill -STOP "), "{text}");
        let table = ask(base, &["status"]);
        assert!(["node_0", "node_1", "node_2"].iter().all(|name| table.contains(name)), "{table}");
        cluster.signal(signal);
        assert_eq!(cluster.end().code(), Some(0), "{:?}", cluster.seen);
        assert!(all_free(base), "a node outlived the cluster");
    }
    assert!(directory.path().join("data/node_2").is_dir());
}

#[test]
fn a_killed_leader_is_reported_replaced_and_can_be_restarted() {
    let directory = tempdir().unwrap();
    let (mut cluster, base) = formed(directory.path(), &[]);
    let (pid, name) = pid_of(&cluster, |line| line.contains(", the leader"));
    signal_to(pid, Signal::KILL);
    let report = cluster.line(&format!("{name} was killed by signal 9"));
    assert!(report.contains("2 of 3 nodes continue"), "{report}");
    cluster.lines(" leads now", 1);
    let wrong = format!("{name} leads now");
    assert!(!cluster.seen.iter().any(|line| line.contains(&wrong)), "{:?}", cluster.seen);

    ask(base, &["set", "k", "v"]);
    let mut node = restart(directory.path(), &report);
    wait_until_ready(base + name.strip_prefix("node_").unwrap().parse::<u16>().unwrap());
    node.signal(Signal::TERM);
    assert_eq!(node.end().code(), Some(0));

    cluster.signal(Signal::INT);
    assert_eq!(cluster.end().code(), Some(0));
    assert!(all_free(base));
}

#[test]
fn the_cluster_continues_with_nodes_that_were_all_restarted() {
    let directory = tempdir().unwrap();
    let (mut cluster, base) = formed(directory.path(), &[]);
    let mut back = Vec::new();
    for n in 0..3 {
        let (pid, name) = pid_of(&cluster, |line| line.contains(&format!("node_{n} ")));
        signal_to(pid, Signal::KILL);
        let report = cluster.line(&format!("{name} was killed by signal 9"));
        assert!(report.contains("2 of 3 nodes continue"), "{report}");
        back.push(restart(directory.path(), &report));
        wait_until_ready(base + n);
        cluster.lines(" leads now", back.len());
    }
    assert!(get(base + 3, "/").contains("<title>Raft"));
    cluster.signal(Signal::INT);
    assert_eq!(cluster.end().code(), Some(0), "{:?}", cluster.seen);
    assert!(
        cluster.seen.last().unwrap().contains("node_0, node_1, node_2 keep running"),
        "{:?}",
        cluster.seen
    );
    for node in &mut back {
        node.signal(Signal::TERM);
        assert_eq!(node.end().code(), Some(0));
    }
    assert!(all_free(base));
}

#[test]
fn the_cluster_exits_once_the_restarted_nodes_have_exited_too() {
    let directory = tempdir().unwrap();
    let base = free_ports(2);
    let mut cluster = start_nodes(directory.path(), base, 2);
    cluster.line("Ctrl-C stops");
    let pids = [0, 1].map(|n| pid_of(&cluster, |line| line.contains(&format!("node_{n} "))).0);
    signal_to(pids[0], Signal::KILL);
    let report = cluster.line("node_0 was killed");
    let mut node = restart(directory.path(), &report);
    signal_to(pids[1], Signal::KILL);
    assert!(cluster.line("node_1 was killed").contains("1 of 2 nodes are not a quorum"));
    node.signal(Signal::TERM);
    node.end();
    assert_eq!(cluster.end().code(), Some(1), "{:?}", cluster.seen);
    assert!(cluster.seen.last().unwrap().contains("no node is left"), "{:?}", cluster.seen);
}

#[test]
fn nodes_do_not_outlive_a_cluster_that_is_killed() {
    let directory = tempdir().unwrap();
    let (mut cluster, base) = formed(directory.path(), &["--ephemeral"]);
    cluster.signal(Signal::KILL);
    cluster.end();
    wait_until("the nodes are gone", || all_free(base));
}

#[test]
fn a_second_signal_ends_a_stop_that_takes_long() {
    let directory = tempdir().unwrap();
    let (mut cluster, base) = formed(directory.path(), &["--ephemeral"]);
    let (pid, _) = pid_of(&cluster, |line| line.contains("node_1 "));
    signal_to(pid, Signal::STOP);
    cluster.signal(Signal::INT);
    wait_until("the others have stopped", || is_free(base) && is_free(base + 2));
    cluster.signal(Signal::INT);
    assert_eq!(cluster.end().code(), Some(130), "{:?}", cluster.seen);
    assert!(all_free(base));
}

#[test]
fn a_cluster_without_running_nodes_exits() {
    let directory = tempdir().unwrap();
    let (mut cluster, _) = formed(directory.path(), &["--ephemeral"]);
    for n in 0..3 {
        let (pid, _) = pid_of(&cluster, |line| line.contains(&format!("node_{n} ")));
        signal_to(pid, Signal::KILL);
    }
    assert_eq!(cluster.end().code(), Some(1), "{:?}", cluster.seen);
    assert!(cluster.seen.iter().any(|line| line.contains("no node is left")), "{:?}", cluster.seen);
}

#[test]
fn a_port_in_use_stops_it_before_it_starts() {
    let directory = tempdir().unwrap();
    let base = free_ports(3);
    let _taken = TcpListener::bind(("127.0.0.1", base + 1)).unwrap();
    let line =
        refusal(&run(directory.path(), &["cluster", "--no-dashboard", "--base-port", &base.to_string()]));
    assert!(line.contains(&(base + 1).to_string()) && line.contains("--base-port"), "{line}");
    assert!(is_free(base) && is_free(base + 2));
    assert!(!directory.path().join("raft-data").exists());
}

#[test]
fn a_dashboard_whose_port_is_in_use_stops_it_before_it_starts() {
    let directory = tempdir().unwrap();
    let base = free_ports(4);
    let _taken = TcpListener::bind(("127.0.0.1", base + 3)).unwrap();
    let port = base.to_string();
    let dashboard = (base + 3).to_string();
    let arguments = ["cluster", "--base-port", &port, "--dashboard-port", &dashboard];
    let line = refusal(&run(directory.path(), &arguments));
    assert!(line.contains(&dashboard) && line.contains("--dashboard-port"), "{line}");
    assert!(all_free(base));
    assert!(!directory.path().join("raft-data").exists());
}

#[test]
fn the_dashboard_is_served_and_outlives_all_nodes() {
    let directory = tempdir().unwrap();
    let (mut cluster, base) = formed(directory.path(), &[]);
    let text = cluster.seen.join("\n");
    assert!(text.contains(&format!("The dashboard is at http://localhost:{}", base + 3)), "{text}");
    let mut reports = Vec::new();
    for n in 0..3 {
        let (pid, _) = pid_of(&cluster, |line| line.contains(&format!("node_{n} ")));
        signal_to(pid, Signal::KILL);
        let report = cluster.line(&format!("node_{n} was killed"));
        assert!(get(base + 3, "/").contains("<title>Raft"), "the dashboard went with node_{n}");
        reports.push(report);
    }
    let _nodes: Vec<_> = reports.iter().map(|report| restart(directory.path(), report)).collect();
    cluster.line(" leads now");
    wait_until("it lists the keys", || get(base + 3, "/api/dashboard/contents").contains("\"items\":[]"));
    cluster.signal(Signal::INT);
    assert_eq!(cluster.end().code(), Some(0));
    assert!(is_free(base + 3), "the dashboard outlived the cluster");
}

#[test]
fn without_a_dashboard_none_is_served() {
    let directory = tempdir().unwrap();
    let base = free_ports(3);
    let arguments = ["cluster", "--ephemeral", "--no-dashboard", "--base-port", &base.to_string()];
    let mut cluster = RunningCommand::start(command(directory.path(), &arguments));
    cluster.line("Ctrl-C stops");
    assert!(!cluster.seen.join("\n").contains("dashboard"), "{:?}", cluster.seen);
}

#[test]
fn a_node_that_refuses_to_start_ends_the_others_too() {
    let directory = tempdir().unwrap();
    std::fs::create_dir(directory.path().join("raft-data")).unwrap();
    std::fs::write(directory.path().join("raft-data/node_1"), "").unwrap();
    let base = free_ports(3);
    let line =
        refusal(&run(directory.path(), &["cluster", "--no-dashboard", "--base-port", &base.to_string()]));
    assert!(line.contains("node_1 did not start"), "{line}");
    assert!(all_free(base));
}

#[test]
fn it_names_the_successor_of_a_paused_leader() {
    let directory = tempdir().unwrap();
    let (mut cluster, _) = formed(directory.path(), &["--ephemeral"]);
    let (pid, name) = pid_of(&cluster, |line| line.contains(", the leader"));
    signal_to(pid, Signal::STOP);
    while cluster.line(" leads now, in term ").starts_with(&name) {}
    signal_to(pid, Signal::KILL);
}

/// Runs a cluster of this size until it has answered a command of the client. Returns both outputs.
fn run_once(directory: &Path, base: u16, size: usize, arguments: &[&str]) -> (String, String) {
    let mut cluster = start_nodes(directory, base, size);
    cluster.line("Ctrl-C stops");
    let response = ask(base, arguments);
    cluster.signal(Signal::INT);
    assert_eq!(cluster.end().code(), Some(0), "{:?}", cluster.seen);
    let text = cluster.seen.join("\n");
    assert_eq!(text.matches("  pid ").count(), size, "{text}");
    (text, response)
}

#[test]
fn its_data_is_kept_and_refuses_a_size_that_cannot_use_it() {
    for (size, refused) in [(1, &["3"][..]), (3, &["5", "4", "1"]), (5, &[])] {
        let directory = tempdir().unwrap();
        let base = free_ports(5);
        run_once(directory.path(), base, size, &["set", "k", "v"]);
        for other in refused {
            let arguments = ["cluster", "--no-dashboard", "--base-port", &base.to_string(), "--nodes", other];
            let line = refusal(&run(directory.path(), &arguments));
            let advice = format!("give --nodes {size} to use that data, or give --data-dir");
            assert!(line.contains("the data in raft-data") && line.contains(&advice), "{line}");
            assert_eq!(directory.path().join("raft-data").read_dir().unwrap().count(), size);
        }
        assert_eq!(run_once(directory.path(), base, size, &["get", "k"]).1, "v\n");
    }
}

#[test]
fn it_names_the_members_that_it_does_not_start_but_no_deleted_one() {
    let directory = tempdir().unwrap();
    let base = free_ports(3);
    run_once(directory.path(), base, 3, &["set", "k", "v"]);
    let (fewer, _) = run_once(directory.path(), base, 2, &["get", "k"]);
    assert!(fewer.contains("node_2 is also a member"), "{fewer}");
    std::fs::remove_dir_all(directory.path().join("raft-data/node_0")).unwrap();
    let (again, _) = run_once(directory.path(), base, 3, &["get", "k"]);
    assert!(!again.contains("also a member"), "{again}");
}

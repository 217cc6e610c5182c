//! Tests settings with the extra characters that users, Windows and supervisors add, in a running node.

use std::fs;
use std::path::Path;

use crate::common::{RunningCommand, command, free_ports, refusal, run, run_with, stderr};
use rustix::process::Signal;
use tempfile::tempdir;

/// Starts a cluster with one node, stops it, and returns the line that shows its settings.
#[track_caller]
fn started(directory: &Path, port: u16, more: &[&str], variables: &[(&str, &str)]) -> String {
    let port = port.to_string();
    let mut command = command(directory, &[&["solo", &port], more].concat());
    command.envs(variables.iter().copied());
    let mut node = RunningCommand::start(command);
    let line = node.line("started");
    node.signal(Signal::TERM);
    assert_eq!(node.end().code(), Some(0), "{:?}", node.seen);
    line
}

fn names(directory: &Path) -> Vec<String> {
    let names = fs::read_dir(directory).unwrap().map(|file| file.unwrap().file_name());
    let mut names: Vec<String> = names.map(|name| name.into_string().unwrap()).collect();
    names.sort();
    names
}

#[test]
fn blanks_carriage_returns_and_quotes_around_a_value_are_not_part_of_it() {
    let directory = tempdir().unwrap();
    let port = free_ports(1);
    let peers = format!("\"solo=127.0.0.1:{port},\"\r");
    let variables = [("RAFT_PEERS", &*peers), ("RAFT_LOG_LEVEL", "info\r"), ("RAFT_DATA_DIR", "'data'\r")];
    let line = started(directory.path(), port, &["--host", " [::1] ", "--log-format", "text "], &variables);
    assert!(line.contains(&format!("address=[::1]:{port}")), "{line}");
    assert_eq!(names(directory.path()), ["data"]);
}

#[test]
fn a_variable_whose_name_has_a_byte_order_mark_is_that_variable() {
    let directory = tempdir().unwrap();
    let variables = [("\u{feff}RAFT_REQUEST_TIMEOUT", "soon")];
    let line = refusal(&run_with(directory.path(), &["node_0", "12000"], &variables));
    assert!(line.contains("RAFT_REQUEST_TIMEOUT: \"soon\""), "{line}");
}

#[test]
fn a_tilde_is_expanded_where_no_shell_expands_it() {
    let directory = tempdir().unwrap();
    let port = free_ports(1);
    let home = directory.path().join("home");
    let at = directory.path().join("at");
    fs::create_dir(&home).unwrap();
    fs::create_dir(&at).unwrap();
    let peers = format!("--peers=solo=127.0.0.1:{port}");
    let variables = [("HOME", home.to_str().unwrap())];
    started(&at, port, &[&peers, "--data-dir=~/flag"], &variables);
    fs::write(at.join("raft.toml"), "data_dir = \"$HOME/file\"").unwrap();
    started(&at, port, &[&peers], &variables);
    assert_eq!((names(&home), names(&at)), (vec!["file".into(), "flag".into()], vec!["raft.toml".into()]));

    let line = refusal(&run(&at, &["node_0", "12000", "--data-dir=$NO_SUCH_VARIABLE/raft"]));
    assert!(line.contains("--data-dir: ") && line.contains("NO_SUCH_VARIABLE"), "{line}");
}

#[test]
fn a_node_does_not_start_without_the_data_under_the_literal_name() {
    let directory = tempdir().unwrap();
    let port = free_ports(1);
    let peers = format!("--peers=solo=127.0.0.1:{port}");
    started(directory.path(), port, &[&peers, "--data-dir", "./data"], &[]);
    fs::rename(directory.path().join("data"), directory.path().join("data\r")).unwrap();
    let arguments = ["solo", &port.to_string(), &peers];
    let line = refusal(&run_with(directory.path(), &arguments, &[("RAFT_DATA_DIR", "data\r")]));
    assert!(line.contains("RAFT_DATA_DIR: ") && line.contains("literally named"), "{line}");
    assert_eq!(names(directory.path()), ["data\r"]);
}

#[test]
fn a_file_is_read_in_the_encoding_that_it_is_in() {
    let directory = tempdir().unwrap();
    let port = free_ports(1);
    let text = format!("data_dir = 'dâta'\r\n[peers]\r\nsolo = '127.0.0.1:{port}'\r\n");
    let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [format!("\u{feff}{text}").into_bytes(), utf16] {
        fs::write(directory.path().join("raft.toml"), bytes).unwrap();
        started(directory.path(), port, &[], &[]);
        assert_eq!(names(directory.path()), ["dâta", "raft.toml"]);
    }
    fs::write(directory.path().join("raft.toml"), b"# one\ndata_dir = 'd\xe2ta'").unwrap();
    let line = refusal(&run(directory.path(), &["solo", "12000"]));
    assert!(line.contains("raft.toml is not UTF-8"), "{line}");
    fs::write(directory.path().join("raft.toml"), b"#\0\n\0").unwrap();
    let line = refusal(&run(directory.path(), &["solo", "12000"]));
    assert!(line.contains("UTF-16 without a byte-order mark"), "{line}");
}

#[test]
fn a_carriage_return_is_seen_in_a_refusal() {
    let output = run(Path::new("."), &["node_0", "12000\r"]);
    assert!(stderr(&output).contains(r"'12000\r'"), "{output:?}");
}

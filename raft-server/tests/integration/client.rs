//! Tests `raft-server client` with real nodes: the results on stdout, the messages on stderr, and the exit
//! codes.

use std::io::Write;
use std::path::Path;
use std::process::{Output, Stdio};

use crate::common::{
    RunningCommand, client, command, free_ports, refusal, run_with, stderr, stdout, wait_until,
};
use serde_json::{Value, json};
use tempfile::{TempDir, tempdir};

/// A cluster with one node, which leads.
struct SingleNodeCluster {
    directory: TempDir,
    endpoint: String,
    _node: RunningCommand,
}

impl SingleNodeCluster {
    fn start() -> SingleNodeCluster {
        let directory = tempdir().unwrap();
        let port = free_ports(1).to_string();
        let endpoint = format!("127.0.0.1:{port}");
        let peers = format!("solo={endpoint}");
        let node = ["solo", &port, "--ephemeral", "--peers", &peers];
        let mut node = RunningCommand::start(command(directory.path(), &node));
        node.line("started");
        let solo = SingleNodeCluster { directory, endpoint, _node: node };
        assert_eq!(solo.client(&["get", "nothing"]).status.code(), Some(1));
        solo
    }

    fn client(&self, arguments: &[&str]) -> Output {
        client(self.directory.path(), &self.endpoint, arguments).output().unwrap()
    }

    fn client_with_stdin(&self, arguments: &[&str], stdin: &[u8]) -> Output {
        let mut command = client(self.directory.path(), &self.endpoint, arguments);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(stdin).unwrap();
        child.wait_with_output().unwrap()
    }

    /// Runs a command that must succeed, and returns its output.
    #[track_caller]
    fn done(&self, arguments: &[&str]) -> String {
        let output = self.client(arguments);
        assert_eq!((output.status.code(), stderr(&output).as_str()), (Some(0), ""), "{arguments:?}");
        stdout(&output)
    }

    #[track_caller]
    fn json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.done(&[&["--output", "json"], arguments].concat())).unwrap()
    }
}

#[test]
fn values_keep_their_types() {
    let solo = SingleNodeCluster::start();
    assert!(solo.done(&["set", "text", "1.0"]).starts_with("set, revision "));
    assert_eq!(solo.done(&["get", "text"]), "1.0\n");
    assert_eq!(solo.json(&["get", "text"])["value"], json!("1.0"));
    solo.done(&["set", "number", "-1.50", "--json"]);
    assert_eq!(solo.done(&["get", "number", "--consistency", "stale"]), "-1.50\n");
    solo.done(&["set", "object", r#"{"b": [1, null]}"#, "--json"]);
    assert_eq!(solo.json(&["get", "object"])["value"], json!({ "b": [1, null] }));
    assert_eq!(solo.done(&["get", "object"]), "{\"b\": [1, null]}\n");

    let bytes = [0, 255, b'\n'];
    assert!(solo.client_with_stdin(&["set", "bytes", "-"], &bytes).status.success());
    assert_eq!(solo.client(&["get", "bytes"]).stdout, bytes);
    assert_eq!(solo.json(&["get", "bytes"])["value"], json!({ "$base64": "AP8K" }));
    assert!(solo.client_with_stdin(&["set", "lines", "-"], b"a\nb\n").status.success());
    assert_eq!(solo.json(&["get", "lines"])["value"], json!("a\nb\n"));

    assert_eq!(solo.client(&["set", "bad", "{", "--json"]).status.code(), Some(2));
    assert_eq!(solo.client(&["set", "", "x"]).status.code(), Some(2));
    assert_eq!(solo.done(&["keys"]), "bytes\nlines\nnumber\nobject\ntext\n");
    assert_eq!(solo.json(&["keys", "n"])["keys"], json!(["number"]));
}

/// A shell gives an empty argument for a variable that is not set.
#[test]
fn an_empty_prefix_does_not_stand_for_all_keys() {
    let solo = SingleNodeCluster::start();
    solo.done(&["set", "a", "1"]);
    for arguments in [
        &["delete", "--prefix", ""][..],
        &["tokens", "add", "app", "--role", "read", "--prefix", ""],
        &["keys", ""],
        &["watch", "", "--", "true"],
        &["lock", "", "--", "true"],
        &["elect", "", "here", "--", "true"],
    ] {
        let output = solo.client(arguments);
        assert_eq!((output.status.code(), stdout(&output).as_str()), (Some(2), ""), "{arguments:?}");
    }
    assert_eq!(solo.done(&["keys"]), "a\n");
    assert!(solo.done(&["delete", "--all"]).starts_with("count 1, "));
}

#[test]
fn each_key_has_one_line_and_controls_nothing() {
    let solo = SingleNodeCluster::start();
    for key in ["a b", "t\n9 set root fake", "t\u{1b}[2J"] {
        solo.done(&["set", key, "{\n\"a\":1}", "--json"]);
    }
    let lines = "a b\n\"t\\n9 set root fake\"\n\"t\\u001b[2J\"\n";
    assert_eq!(solo.done(&["keys"]), lines);
    let watch = client(solo.directory.path(), &solo.endpoint, &["watch", "--since", "0"]);
    let mut watch = RunningCommand::start(watch);
    let seen = ["a b", "root fake", "2J"].map(|part| watch.line(part));
    let keys = ["\"a b\"", "\"t\\n9 set root fake\"", "\"t\\u001b[2J\""];
    for (line, key) in seen.iter().zip(keys) {
        assert!(line.ends_with(&format!(" set {key} {{ \"a\":1}}")), "{line:?}");
    }
}

#[test]
fn a_negative_result_is_an_exit_code_without_output() {
    let solo = SingleNodeCluster::start();
    for arguments in [["get", "missing"], ["delete", "missing"]] {
        let output = solo.client(&arguments);
        assert_eq!((output.status.code(), stdout(&output).as_str()), (Some(1), ""));
        assert_eq!(stderr(&output), "raft-server: key \"missing\" not found\n");
    }
    let output = solo.client(&["get", "missing", "--output", "json"]);
    assert_eq!(output.status.code(), Some(1));
    let result: Value = serde_json::from_str(&stdout(&output)).unwrap();
    assert_eq!(result, json!({ "key": "missing", "value": null, "found": false }));

    solo.done(&["set", "k", "v"]);
    assert!(solo.done(&["delete", "k"]).starts_with("deleted, revision "));
    solo.done(&["set", "--", "-dashed", "--value"]);
    assert_eq!(solo.json(&["delete", "--", "-dashed"])["deleted"], json!(true));
}

#[test]
fn bad_endpoints_are_reported_with_their_source() {
    let directory = tempdir().unwrap();
    let get = ["client", "get", "k", "--timeout", "1"];
    for (flag, variable, expected) in [
        (&["--endpoints", "a"][..], "c:3", "raft-server: --endpoints: bad endpoint: "),
        (&["--endpoints", ","], "c:3", "raft-server: --endpoints: there is no endpoint"),
        (&[], "a", "raft-server: RAFT_ENDPOINTS: bad endpoint: "),
        (&[], ",", "raft-server: RAFT_ENDPOINTS: there is no endpoint"),
    ] {
        let output = run_with(directory.path(), &[&get, flag].concat(), &[("RAFT_ENDPOINTS", variable)]);
        let text = refusal(&output);
        assert!(text.starts_with(expected), "{text}");
    }
}

#[test]
fn status_why_and_demo() {
    let solo = SingleNodeCluster::start();
    let table = solo.done(&["status"]);
    assert!(table.contains("LEADER") && table.contains("solo") && table.contains("leader"), "{table}");
    let status = &solo.json(&["status"])["nodes"][0];
    assert_eq!(
        (&status["endpoint"], &status["status"]["leader_id"]),
        (&json!(solo.endpoint), &json!("solo"))
    );
    assert!(!solo.done(&["why"]).trim().is_empty());
    assert_eq!(solo.json(&["why"])["ok"], json!(true));
    let demo = solo.done(&["demo"]);
    assert!(demo.contains("All results were as expected"), "{demo}");
    assert_eq!(solo.done(&["keys"]), "", "the demo left keys behind");
}

#[test]
fn an_unreachable_or_leaderless_cluster_is_exit_code_3() {
    let directory = tempdir().unwrap();
    let port = free_ports(2);
    let endpoints = format!("127.0.0.1:{},127.0.0.1:{}", port, port + 1);
    let asked = |arguments: &[&str]| {
        let more = ["--timeout", "300"];
        run_with(
            directory.path(),
            &[&["client"], arguments, &more].concat(),
            &[("RAFT_ENDPOINTS", endpoints.as_str())],
        )
    };
    let commands: [&[&str]; 6] =
        [&["get", "k"], &["set", "k", "v"], &["delete", "k"], &["keys"], &["why"], &["demo"]];
    for arguments in commands {
        let output = asked(arguments);
        assert_eq!(output.status.code(), Some(3), "{arguments:?}: {}", stderr(&output));
        assert_eq!(stderr(&output).lines().count(), 1, "{arguments:?}: {}", stderr(&output));
        assert!(stderr(&output).contains("127.0.0.1:"), "{arguments:?}: {}", stderr(&output));
        assert!(stdout(&output).is_empty() || arguments == ["demo"], "{arguments:?}");
    }
    let status = asked(&["status"]);
    assert_eq!(status.status.code(), Some(3));
    assert_eq!(stdout(&status).matches("no answer").count(), 2, "{}", stdout(&status));

    let mut lonely = lonely(directory.path(), port);
    lonely.line("started");
    for arguments in [["get", "k"], ["delete", "k"]] {
        assert_eq!(asked(&arguments).status.code(), Some(3));
    }
    assert_eq!(asked(&["status"]).status.code(), Some(3));
    let why = client(directory.path(), &endpoints, &["why"]).output().unwrap();
    assert_eq!(why.status.code(), Some(0));
    assert!(stdout(&why).contains("b"), "{}", stdout(&why));
}

/// Starts one of two members, which cannot lead without the other.
fn lonely(directory: &Path, port: u16) -> RunningCommand {
    let peers = format!("a=127.0.0.1:{port},b=127.0.0.1:{}", port + 1);
    let arguments = ["a", &port.to_string(), "--peers", &peers, "--ephemeral"];
    RunningCommand::start(command(directory, &arguments))
}

#[test]
fn a_broken_pipe_causes_no_panic() {
    let solo = SingleNodeCluster::start();
    let long = "x".repeat(500_000);
    assert!(solo.client_with_stdin(&["set", "long", "-"], long.as_bytes()).status.success());
    let at = solo.directory.path();
    let get = client(at, &solo.endpoint, &["get", "long"]);
    for mut command in [get, command(at, &["--help"]), command(at, &["completions", "bash"])] {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        drop(child.stdout.take());
        let output = child.wait_with_output().unwrap();
        assert_eq!((output.status.code(), stderr(&output).as_str()), (Some(0), ""), "{command:?}");
    }
}

/// Encodes a text as Windows does.
fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn utf8(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").into_bytes()
}

#[test]
fn commands_and_values_are_read_in_the_encoding_that_they_are_in() {
    let solo = SingleNodeCluster::start();
    for (n, encode) in [utf16, utf8].into_iter().enumerate() {
        let commands = encode(&format!("set é{n} 'grün 🦀'\r\nget é{n}\r\n"));
        let output = solo.client_with_stdin(&[], &commands);
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        assert!(stdout(&output).ends_with("\ngrün 🦀\n"), "{output:?}");
        for (more, want) in [("--string", json!("{\"a\": 1}")), ("--json", json!({ "a": 1 }))] {
            let arguments = ["set", "value", "-", more];
            assert!(solo.client_with_stdin(&arguments, &encode("{\"a\": 1}")).status.success());
            assert_eq!(solo.json(&["get", "value"])["value"], want);
        }
        assert!(solo.client_with_stdin(&["set", "value", "-", "--bytes"], &encode("a")).status.success());
        assert_eq!(solo.client(&["get", "value"]).stdout, encode("a"), "--bytes keeps each of them");
        solo.done(&["delete", "value"]);
    }
}

#[test]
fn a_value_that_begins_with_a_dash_is_explained() {
    let solo = SingleNodeCluster::start();
    let refused = solo.client(&["set", "opts", "-Xmx2g"]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(stderr(&refused).contains("'-- -X'"), "{refused:?}");
    solo.done(&["set", "opts", "--", "-Xmx2g"]);
    assert_eq!(solo.done(&["get", "opts"]), "-Xmx2g\n");
}

#[test]
fn a_condition_reads_its_value_like_the_new_one() {
    let solo = SingleNodeCluster::start();
    for value in ["5", "true", "null", "-1"] {
        solo.done(&["delete", "--all"]);
        solo.done(&["set", "k", value]);
        let refused = solo.client(&["set", "k", "new", "--json", "--if-value", value]);
        assert_eq!(refused.status.code(), Some(2), "new is not JSON");
        let refused = solo.client(&["set", "k", "0", "--json", "--if-value", value]);
        assert_eq!(refused.status.code(), Some(1), "the key has a string");
        solo.done(&["set", "k", "new", "--if-value", value]);
        solo.done(&["set", "k", value, "--json"]);
        solo.done(&["set", "k", "0", "--json", "--if-value", value]);
    }
    solo.done(&["set", "k", "a", "--bytes"]);
    solo.done(&["set", "k", "b", "--bytes", "--if-value", "a"]);
}

#[test]
fn a_watch_outlasts_an_outage() {
    let directory = tempdir().unwrap();
    let port = free_ports(1).to_string();
    let endpoint = format!("127.0.0.1:{port}");
    let peers = format!("solo={endpoint}");
    let start = || {
        let mut node = RunningCommand::start(command(directory.path(), &["solo", &port, "--peers", &peers]));
        node.line("started");
        node
    };
    let set = |value| {
        let output = client(directory.path(), &endpoint, &["set", "app/k", value]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    let node = start();
    set("1");
    let watch = ["client", "--endpoints", &endpoint, "--timeout", "2000", "watch", "app/", "--since", "0"];
    let mut watch = RunningCommand::start(command(directory.path(), &watch));
    watch.line("set app/k \"1\"");
    drop(node);
    watch.line("the watch resumes when a node responds");
    std::thread::sleep(std::time::Duration::from_millis(2500));
    let _node = start();
    set("2");
    watch.line("set app/k \"2\"");
    let text = watch.seen.iter().filter(|line| line.contains("resumes")).count();
    assert_eq!(text, 1, "{:?}", watch.seen);
}

#[test]
fn a_member_can_be_replaced_before_its_successor_is_started() {
    let solo = SingleNodeCluster::start();
    let port = free_ports(1).to_string();
    let address = format!("127.0.0.1:{port}");
    let output = solo.client(&["members", "replace", "solo", "later", &address, "--timeout", "1500"]);
    let text = stderr(&output);
    assert_eq!((output.status.code(), stdout(&output).as_str()), (Some(3), ""), "it is not done: {text}");
    assert!(text.contains("later is a learner and votes once it has started"), "{text}");
    let arguments = format!("later {port} --join {}", solo.endpoint);
    assert!(text.contains("Waiting until later runs") && text.contains(&arguments), "{text}");

    let words: Vec<&str> = arguments.split(' ').chain(["--ephemeral"]).collect();
    let _later = RunningCommand::start(command(solo.directory.path(), &words));
    wait_until("it votes", || {
        let listed = client(solo.directory.path(), &address, &["members", "list"]).output().unwrap();
        let listed = stdout(&listed);
        listed.contains(" voter ") && !listed.contains("solo")
    });
}

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::time::Duration;

use raft_node::config::Storage;

use super::*;
use crate::settings::{CONFIG, SETTINGS};

type Pairs<'a> = &'a [(&'a str, &'a str)];

/// Returns the settings of node_0 on port 1, from flags, variables and the text of a file.
fn settings(flags: Pairs<'_>, variables: Pairs<'_>, file: &str) -> Result<NodeSettings, SettingsError> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("some.toml");
    fs::write(&path, file).unwrap();
    let variables: BTreeMap<&str, OsString> =
        variables.iter().map(|(name, value)| (*name, OsString::from(value))).collect();
    let mut texts: BTreeMap<&'static str, String> = BTreeMap::new();
    for (name, text) in flags {
        let setting = SETTINGS.iter().find(|setting| setting.name == *name).unwrap();
        texts.insert(setting.name, (*text).to_owned());
    }
    texts.insert(CONFIG, path.display().to_string());
    let layers = SettingLayers::load(&texts, |name| variables.get(name).cloned())?;
    layers.node(NodeId::new("node_0").unwrap(), 1)
}

fn refusal(flags: Pairs<'_>, variables: Pairs<'_>, file: &str) -> String {
    settings(flags, variables, file).unwrap_err()
}

/// A setting with three valid values (for the file, the environment and the flag), an invalid one, its
/// default, and a function that returns the resulting value.
struct Row {
    name: &'static str,
    given: [&'static str; 3],
    bad: &'static str,
    default: &'static str,
    place: fn(&NodeSettings) -> String,
}

const ROWS: &[Row] = &[
    Row {
        name: "peers",
        given: ["a=h:1", "a=h:2", "a=h:3"],
        bad: "a=h",
        default: "127.0.0.1:12000",
        place: |s| s.builder.config().peers.values().next().unwrap().clone(),
    },
    Row {
        name: "join",
        given: ["a:1", "a:2,b:1", "a:3"],
        bad: "a",
        default: "",
        place: |s| s.builder.config().join.join(","),
    },
    Row {
        name: "host",
        given: ["::1", "localhost", "127.0.0.2"],
        bad: "",
        default: "127.0.0.1",
        place: |s| s.builder.config().host.clone(),
    },
    Row {
        name: "advertise",
        given: ["a:1", "a:2", "a:3"],
        bad: "a",
        default: "",
        place: |s| s.builder.config().advertise.clone().unwrap_or_default(),
    },
    Row {
        name: "single",
        given: ["yes", "0", "true"],
        bad: "perhaps",
        default: "false",
        place: |s| (s.builder.config().peers.len() == 1).to_string(),
    },
    Row {
        name: "data-dir",
        given: ["a", "b", "c"],
        bad: "",
        default: "raft-data/node_0",
        place: |s| match &s.builder.config().storage {
            Storage::Directory(directory) => directory.display().to_string(),
            Storage::Ephemeral => "ephemeral".to_owned(),
        },
    },
    Row {
        name: "ephemeral",
        given: ["yes", "0", "true"],
        bad: "perhaps",
        default: "false",
        place: |s| (s.builder.config().storage == Storage::Ephemeral).to_string(),
    },
    Row {
        name: "election-timeout-min",
        given: ["1", "2", "3"],
        bad: "soon",
        default: "150",
        place: |s| s.builder.config().timing.election_timeout_min.as_millis().to_string(),
    },
    Row {
        name: "election-timeout-max",
        given: ["1", "2", "3"],
        bad: "-1",
        default: "300",
        place: |s| s.builder.config().timing.election_timeout_max.as_millis().to_string(),
    },
    Row {
        name: "heartbeat-interval",
        given: ["1", "2", "3"],
        bad: "1.5",
        default: "50",
        place: |s| s.builder.config().timing.heartbeat_interval.as_millis().to_string(),
    },
    Row {
        name: "tls-ca",
        given: ["a.pem", "b.pem", "c.pem"],
        bad: "",
        default: "",
        place: |s| s.builder.config().tls.ca.display().to_string(),
    },
    Row {
        name: "tls-cert",
        given: ["a.pem", "b.pem", "c.pem"],
        bad: "",
        default: "",
        place: |s| s.builder.config().tls.cert.display().to_string(),
    },
    Row {
        name: "tls-key",
        given: ["a.pem", "b.pem", "c.pem"],
        bad: "",
        default: "",
        place: |s| s.builder.config().tls.key.display().to_string(),
    },
    Row {
        name: "tls-mode",
        given: ["Required", "optional", "off"],
        bad: "tls",
        default: "off",
        place: |s| format!("{:?}", s.builder.config().tls.mode).to_lowercase(),
    },
    Row {
        name: "tls-client-auth",
        given: ["yes", "0", "true"],
        bad: "perhaps",
        default: "false",
        place: |s| s.builder.config().tls.client_auth.to_string(),
    },
    Row {
        name: "tls-members-by-host",
        given: ["yes", "0", "true"],
        bad: "perhaps",
        default: "false",
        place: |s| s.builder.config().tls_members_by_host.to_string(),
    },
    Row {
        name: "tls-common-name-auth",
        given: ["yes", "0", "true"],
        bad: "perhaps",
        default: "false",
        place: |s| s.builder.config().tls_common_name_auth.to_string(),
    },
    Row {
        name: "metrics-address",
        given: ["a:1", "a:2", "a:3"],
        bad: "a",
        default: "",
        place: |s| s.builder.config().metrics_address.clone().unwrap_or_default(),
    },
    Row {
        name: "max-cluster-version",
        given: ["4", "5", "6"],
        bad: "0",
        default: "",
        place: |s| {
            s.builder.config().max_cluster_version.map(|version| version.to_string()).unwrap_or_default()
        },
    },
    Row {
        name: "replace",
        given: ["a", "b", "c"],
        bad: "a b",
        default: "",
        place: |s| s.builder.config().replace.as_ref().map(ToString::to_string).unwrap_or_default(),
    },
    Row {
        name: "token-file",
        given: ["a.token", "b.token", "c.token"],
        bad: "",
        default: "",
        place: |s| {
            s.builder.config().access.token_file.as_deref().unwrap_or(Path::new("")).display().to_string()
        },
    },
    Row {
        name: "token-mode",
        given: ["Optional", "required", "optional"],
        bad: "off",
        default: "required",
        place: |s| format!("{:?}", s.builder.config().access.mode).to_lowercase(),
    },
    Row {
        name: "allow-origin",
        given: ["http://a", "http://a:1,https://b", "*"],
        bad: "a",
        default: "",
        place: |s| s.builder.config().allow_origin.to_string(),
    },
    Row {
        name: "insecure",
        given: ["on", "false", "TRUE"],
        bad: "2",
        default: "false",
        place: |s| s.builder.config().insecure.to_string(),
    },
    Row {
        name: "max-value-bytes",
        given: ["1", "2", "3"],
        bad: "1MB",
        default: "1572864",
        place: |s| s.builder.config().max_value_bytes.to_string(),
    },
    Row {
        name: "max-connections",
        given: ["1", "2", "3"],
        bad: "many",
        default: "16384",
        place: |s| s.builder.config().limits.connections.to_string(),
    },
    Row {
        name: "max-requests",
        given: ["1", "2", "3"],
        bad: "-1",
        default: "32768",
        place: |s| s.builder.config().limits.requests.to_string(),
    },
    Row {
        name: "max-buffer-mib",
        given: ["1", "2", "3"],
        bad: "1G",
        default: "256",
        place: |s| s.builder.config().limits.buffer_mib.to_string(),
    },
    Row {
        name: "max-head-bytes",
        given: ["1", "2", "3"],
        bad: "32K",
        default: "32768",
        place: |s| s.builder.config().limits.head_bytes.to_string(),
    },
    Row {
        name: "head-timeout",
        given: ["1", "2", "3"],
        bad: "soon",
        default: "5000",
        place: |s| s.builder.config().limits.head_timeout.as_millis().to_string(),
    },
    Row {
        name: "body-timeout",
        given: ["1", "2", "3"],
        bad: "never",
        default: "60000",
        place: |s| s.builder.config().limits.body_timeout.as_millis().to_string(),
    },
    Row {
        name: "max-watchers",
        given: ["1", "2", "3"],
        bad: "all",
        default: "10000",
        place: |s| s.builder.config().limits.watchers.to_string(),
    },
    Row {
        name: "max-txn-ops",
        given: ["1", "1024", "65536"],
        bad: "65537",
        default: "",
        place: |s| s.builder.config().max_txn_ops.map(|limit| limit.to_string()).unwrap_or_default(),
    },
    Row {
        name: "max-keys",
        given: ["1", "2", "3"],
        bad: "1e6",
        default: "0",
        place: |s| s.builder.config().limits.keys.to_string(),
    },
    Row {
        name: "max-store-mib",
        given: ["1", "2", "3"],
        bad: "0.5",
        default: "0",
        place: |s| s.builder.config().limits.store_mib.to_string(),
    },
    Row {
        name: "request-timeout",
        given: ["1", "2", "3"],
        bad: "soon",
        default: "5000",
        place: |s| s.builder.config().request_timeout.as_millis().to_string(),
    },
    Row {
        name: "io-threads",
        given: ["1", "2", "3"],
        bad: "many",
        default: "0",
        place: |s| s.builder.config().io_threads.to_string(),
    },
    Row {
        name: "record-mib",
        given: ["0", "1", "2"],
        bad: "64M",
        default: "64",
        place: |s| s.builder.config().record_mib.to_string(),
    },
    Row {
        name: "history-mib",
        given: ["4", "5", "6"],
        bad: "all",
        default: "64",
        place: |s| s.builder.config().history_mib.to_string(),
    },
    Row {
        name: "snapshot-mib",
        given: ["0", "1", "2"],
        bad: "64M",
        default: "64",
        place: |s| s.builder.config().snapshot_mib.to_string(),
    },
    Row {
        name: "drain-delay",
        given: ["1", "0", "3"],
        bad: "soon",
        default: "0",
        place: |s| s.drain_delay.as_millis().to_string(),
    },
    Row {
        name: "log-level",
        given: ["warn", "raft_node=trace", "off"],
        bad: "loud",
        default: "info",
        place: |s| s.log.filter.to_string(),
    },
    Row {
        name: "log-format",
        given: ["json", "text", "json"],
        bad: "xml",
        default: "text",
        place: |s| format!("{:?}", s.log.format).to_lowercase(),
    },
    Row {
        name: "log-slow",
        given: ["1", "0", "3"],
        bad: "soon",
        default: "1000",
        place: |s| s.builder.config().log_slow.as_millis().to_string(),
    },
];

/// The settings that have no effect without a certificate.
const NEED_TLS: [&str; 4] = ["tls-key", "tls-client-auth", "tls-members-by-host", "tls-common-name-auth"];

/// Returns the expected result for a given value.
fn expected(row: &Row, text: &str) -> String {
    match (row.name, text.to_lowercase().as_str()) {
        ("peers", text) => text.strip_prefix("a=").unwrap().to_owned(),
        (_, text) if row.default == "false" => switch(text).unwrap().to_string(),
        (_, text) => text.to_owned(),
    }
}

fn names(row: &Row) -> (String, String) {
    let setting = SETTINGS.iter().find(|setting| setting.name == row.name).unwrap();
    (setting.variable(), setting.key())
}

#[test]
fn every_setting_has_a_row() {
    let tested: Vec<_> = ROWS.iter().map(|row| row.name).chain([CONFIG]).collect();
    assert_eq!(tested, SETTINGS.iter().map(|setting| setting.name).collect::<Vec<_>>());
}

#[test]
fn flag_then_environment_then_file_then_default() {
    for row in ROWS {
        let (variable, key) = names(row);
        let [in_file, in_environment, in_flag] = row.given;
        let file = format!("{key} = {in_file:?}");
        let flags = [(row.name, in_flag)];
        let variables = [(variable.as_str(), in_environment)];
        // Without a certificate, these need to be told that TLS is off.
        let needs_mode = NEED_TLS.contains(&row.name);
        let mode = if needs_mode { &[("RAFT_TLS_MODE", "off")][..] } else { &[] };
        let check = |flags: Pairs<'_>, variables: Pairs<'_>, file: &str, want: &str| {
            let found = settings(flags, &[variables, mode].concat(), file);
            let found = found.unwrap_or_else(|e| panic!("{}: {e}", row.name));
            assert_eq!((row.place)(&found), want, "{} {flags:?} {variables:?} {file:?}", row.name);
        };
        check(&[], &[], "", row.default);
        check(&[], &[], &file, &expected(row, in_file));
        check(&[], &[], &file.replacen(&key, row.name, 1), &expected(row, in_file));
        check(&[], &variables, &file, &expected(row, in_environment));
        check(&[], &[(&variable, "")], &file, &expected(row, in_file));
        check(&flags, &variables, &file, &expected(row, in_flag));
        check(&flags, &[], "", &expected(row, in_flag));
    }
}

#[test]
fn a_timeout_that_is_given_is_fixed_even_at_its_default_value() {
    let is_fixed =
        |flags, variables, file| settings(flags, variables, file).unwrap().builder.config().fixed_timing;
    assert!(!is_fixed(&[("request-timeout", "5s")], &[], ""));
    assert!(is_fixed(&[("election-timeout-min", "150")], &[], ""));
    assert!(is_fixed(&[], &[("RAFT_ELECTION_TIMEOUT_MAX", "300")], ""));
    assert!(is_fixed(&[], &[], "heartbeat_interval = 50"));
}

#[test]
fn incomplete_tls_settings_do_not_disable_tls() {
    for name in NEED_TLS {
        let error = settings(&[(name, "true")], &[("RAFT_TLS_CERT", "")], "").err().unwrap();
        assert!(error.contains(name) && error.contains("--tls-cert"), "{error}");
    }
}

#[test]
fn a_bad_value_is_reported_under_the_name_of_its_source() {
    for row in ROWS {
        let (variable, key) = names(row);
        let flag = refusal(&[(row.name, row.bad)], &[], "");
        assert!(flag.starts_with(&format!("--{}: ", row.name)), "{flag}");
        let file = refusal(&[], &[], &format!("{key} = {:?}", row.bad));
        assert!(file.contains(&format!("some.toml: {key}: ")), "{file}");
        if !row.bad.is_empty() {
            let environment = refusal(&[], &[(&variable, row.bad)], "");
            assert!(environment.starts_with(&format!("{variable}: ")), "{environment}");
        }
    }
}

#[test]
fn toml_values_keep_their_own_types() {
    let file = "ephemeral = true\nrequest-timeout = 250\n[peers]\nnode_0 = \"h:1\"\nnode_1 = \"h:2\"";
    let found = settings(&[], &[], file).unwrap().builder.config().clone();
    assert_eq!(found.storage, Storage::Ephemeral);
    assert_eq!(found.request_timeout, Duration::from_millis(250));
    assert_eq!(found.peers.len(), 2);
    let file = "join = [\"h:1\", \"h:2\"]";
    assert_eq!(settings(&[], &[], file).unwrap().builder.config().join, ["h:1", "h:2"]);
}

#[test]
fn an_invalid_settings_file_is_refused() {
    let unknown = refusal(&[], &[], "data_dri = \"x\"");
    assert!(
        unknown.contains("some.toml: unknown key \"data_dri\"") && unknown.contains("data_dir"),
        "{unknown}"
    );
    assert!(refusal(&[], &[], "config = \"x\"").contains("unknown key"));
    assert!(refusal(&[], &[], "data_dir = \"x\"\ndata-dir = \"y\"").contains("data_dir occurs twice"));
    assert!(refusal(&[], &[], "\n\nhost = [").contains("some.toml line 3 is not valid TOML: "));
    assert!(refusal(&[], &[], "host = [1]").contains("host: a value of type array"));
    assert!(refusal(&[], &[], "join = [1]").contains("join: the list has a value of type integer"));
    assert!(refusal(&[], &[], "peers = { a = 1 }").contains("peers: the address of a"));
}

#[test]
fn a_syntax_error_names_its_line_without_quoting_it() {
    for line in [
        "token = hunter2",
        "token = “hunter2”",
        "token = \"hunter2",
        "token = \"C:\\Users\\hunter2\"",
        "token: hunter2",
        "token\u{a0}= 'hunter2'",
        "hunter2",
        "host = 'hunter2'",
    ] {
        let refusal = refusal(&[], &[], &format!("host = 'a'\n{line}\n"));
        assert!(refusal.contains("some.toml line 2 is not valid TOML: "), "{line}: {refusal}");
        assert!(refusal.contains("key = \"text\"") && !refusal.contains("hunter"), "{refusal}");
    }
}

#[test]
fn a_misnamed_or_misplaced_key_is_explained() {
    for (file, want) in [
        ("RAFT_HOST = \"::1\"", "RAFT_HOST is called host in this file"),
        ("--max-keys = 5", "--max-keys is called max_keys in this file"),
        ("[peers]\n# a = \"h:1\"", "peers: no members are listed below [peers]"),
        ("[peers]\nnode_0 = \"h:1\"\njoin = \"h:2\"", "peers: join is below [peers]"),
        ("[peers]\nnode_0 = \"h:1\"\nio-threads = 1", "peers: io-threads is below [peers]"),
    ] {
        let refusal = refusal(&[], &[], file);
        assert!(refusal.contains(want), "{file:?}: {refusal}");
    }
}

#[test]
fn a_comment_behind_a_variable_is_no_part_of_a_path() {
    let refusal = refusal(&[], &[("RAFT_DATA_DIR", "data  # here")], "");
    assert!(refusal.starts_with("RAFT_DATA_DIR: ") && refusal.contains("comment"), "{refusal}");
    let found = settings(&[], &[("RAFT_DATA_DIR", "data#1")], "").unwrap();
    assert_eq!(found.builder.config().storage, Storage::Directory("data#1".into()));
}

#[test]
fn a_named_file_must_exist() {
    let nowhere = BTreeMap::from([(CONFIG, "/nowhere/raft.toml".to_owned())]);
    assert!(SettingLayers::load(&nowhere, |_| None).unwrap_err().contains("/nowhere/raft.toml"));
    assert!(SettingLayers::load(&BTreeMap::new(), |_| None).is_ok());
}

#[test]
fn ephemeral_and_data_dir_the_stronger_layer_decides() {
    let storage =
        |flags, variables, file| settings(flags, variables, file).unwrap().builder.config().storage.clone();
    let x = || Storage::Directory("x".into());
    assert_eq!(storage(&[("ephemeral", "true")], &[], "data_dir = \"x\""), Storage::Ephemeral);
    assert_eq!(storage(&[("data-dir", "x")], &[("RAFT_EPHEMERAL", "1")], ""), x());
    assert_eq!(storage(&[("ephemeral", "false")], &[], "data_dir = \"x\""), x());
    let both = refusal(&[], &[], "data_dir = \"x\"\nephemeral = true");
    assert!(both.contains("some.toml: ephemeral: contradicts") && both.contains("data_dir"), "{both}");
}

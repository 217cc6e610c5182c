//! The target `config`: settings from flags, environment variables and `raft.toml`, and peer lists.
//!
//! Each chunk is the text of the file, the value of a flag or variable, or a peer list.
//!
//! - Nothing panics. Each error names the flag, the variable or the file that it is about.
//! - An environment variable has the same effect as the flag of that setting, unless the flag is given. The
//!   file is the weakest: it never changes a setting that a flag determines alone.
//! - An accepted peer list can be written out and read again. Each id and address is valid and occurs once.
//! - A cluster can run with any configuration that passes validation.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use raft_core::types::NodeId;
use raft_node::Config;
use raft_node::config::{parse_peers, split_address};
use raft_server::fuzzing::{self, Names, Settings};

use crate::chunks::{Chunk, Chunks};

/// These two settings together decide where the log is stored, and a flag overrides a variable of either one.
/// So the test below leaves them out.
const STORAGE: [&str; 2] = ["ephemeral", "data-dir"];

/// The kind of a chunk with the text of the file.
pub const FILE: u8 = 0;
/// The kind of a chunk with a peer list.
pub const PEERS: u8 = 1;
/// The kind of a chunk with a flag's value. The setting's number is added to it.
pub const FLAG: u8 = 0x40;
/// The kind of a chunk with a variable's value. The setting's number is added to it.
pub const VARIABLE: u8 = 0x80;

#[derive(Default)]
struct ConfigSources {
    flags: BTreeMap<&'static str, String>,
    variables: BTreeMap<String, OsString>,
    file: String,
}

/// Runs one input.
pub fn run(input: &[u8]) {
    let names = fuzzing::names();
    let mut given = ConfigSources::default();
    for Chunk { kind, data } in Chunks::of(input) {
        let text = || String::from_utf8_lossy(data).into_owned();
        let setting = &names[usize::from(kind & 0x3f) % names.len()];
        match kind {
            VARIABLE.. => {
                drop(given.variables.insert(setting.variable.clone(), OsString::from_vec(data.to_vec())))
            }
            FLAG.. => drop(given.flags.insert(setting.flag, text())),
            PEERS => peers(&text()),
            _ => given.file = text(),
        }
    }
    settings(&given, &names);
}

fn settings(given: &ConfigSources, names: &[Names]) {
    match fuzzing::settings(&given.flags, &given.variables, &given.file) {
        Ok(found) => {
            check_valid(&found.config);
            as_flags(given, &found, names);
        }
        Err(error) => assert!(is_named(&error, given, names), "{error}"),
    }
}

/// Whether an error begins with the name of a setting or file that was given.
fn is_named(error: &str, given: &ConfigSources, names: &[Names]) -> bool {
    names.iter().any(|name| {
        (error.starts_with(&format!("--{}: ", name.flag)) && given.flags.contains_key(name.flag))
            || (error.starts_with(&format!("{}: ", name.variable))
                && given.variables.contains_key(&name.variable))
    }) || fuzzing::file(&given.flags, &given.variables).is_some_and(|file| error.starts_with(&file))
}

/// Checks that the settings stay the same if the variables' values are given as flags instead.
fn as_flags(given: &ConfigSources, found: &Settings, names: &[Names]) {
    let mut flags = given.flags.clone();
    for name in names.iter().filter(|name| !STORAGE.contains(&name.flag)) {
        let Some(value) = given.variables.get(&name.variable) else { continue };
        let text = value.clone().into_string().expect("what is not text is refused");
        if !fuzzing::is_blank(&text) {
            flags.entry(name.flag).or_insert(text);
        }
    }
    let left: BTreeMap<_, _> = names
        .iter()
        .filter(|name| STORAGE.contains(&name.flag))
        .filter_map(|name| Some((name.variable.clone(), given.variables.get(&name.variable)?.clone())))
        .collect();
    let again = fuzzing::settings(&flags, &left, &given.file).expect("the same settings");
    assert_eq!(shown(&again), shown(found));
    // If all settings except those two have a flag, the file must have no effect.
    if flags.len() + STORAGE.len() >= names.len()
        && !names.iter().any(|name| STORAGE.contains(&name.flag) && given.file.contains(&name.key))
    {
        let alone = fuzzing::settings(&flags, &left, "").expect("the same settings");
        assert_eq!(shown(&alone), shown(found));
    }
}

fn shown(settings: &Settings) -> String {
    format!("{:?} {}", settings.config, settings.log)
}

/// Checks a configuration that was read, and what `validate` promises if it accepts it.
fn check_valid(config: &Config) {
    if !config.peers.is_empty() {
        check_list_round_trip(&config.peers);
    }
    if let Err(error) = config.validate() {
        return assert!(!error.to_string().is_empty());
    }
    let timing = config.timing;
    assert_eq!(config.peers.contains_key(&config.node_id), config.join.is_empty());
    assert!(timing.heartbeat_interval * 2 <= timing.election_timeout_min);
    assert!(timing.election_timeout_min < timing.election_timeout_max);
    assert!((1..=8 << 20).contains(&config.max_value_bytes) && config.io_threads <= 256);
    assert!((1..=3_600_000).contains(&config.request_timeout.as_millis()));
    let host = config.host.parse::<std::net::IpAddr>();
    let is_local = config.host.trim_end_matches('.').eq_ignore_ascii_case("localhost");
    assert!(config.insecure || is_local || host.is_ok_and(|ip| ip.to_canonical().is_loopback()));
    split_address(&config.advertised()).expect("others have an address to dial");
}

fn peers(text: &str) {
    match parse_peers(text) {
        Ok(list) => check_list_round_trip(&list),
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

fn check_list_round_trip(list: &BTreeMap<NodeId, String>) {
    let written: Vec<String> = list.iter().map(|(id, address)| format!("{id}={address}")).collect();
    assert_eq!(parse_peers(&written.join(",")).ok().as_ref(), Some(list), "{written:?}");
    let addresses: BTreeSet<&String> = list.values().collect();
    assert_eq!(addresses.len(), list.len(), "an address is there twice");
    for address in addresses {
        let (host, port) = split_address(address).expect("a sound address");
        assert!(!host.is_empty() && port != 0 && !host.contains(['[', ' ']), "{address}");
    }
}

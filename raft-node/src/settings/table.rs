//! The settings of a node, by name. A row of [`SETTINGS`] defines a flag of `raft-server`, its environment
//! variable, its key in `raft.toml`, and a name for `raft_node_config_set` in C. Python reads the parameter
//! of `RaftNode` with that name.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use raft_common::system::secrets::shown;

use crate::settings::NodeBuilder;
use crate::settings::config::MAX_TXN_OPS;
use crate::settings::config::{
    Config, Storage, TlsMode, documented_cluster, is_unspecified, parse_addresses, parse_host, parse_peers,
    split_address,
};

/// A setting.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// The flag without dashes, such as `data-dir`.
    pub name: &'static str,
    /// The placeholder for the value in the help. `None` for a switch.
    pub value: Option<&'static str>,
    /// The type of the value, and where it goes.
    pub kind: Kind,
    /// The help, with the default.
    node_help: &'static str,
    /// The help in `raft-server cluster`. `None` if only a single node can have the setting.
    cluster_help: Option<&'static str>,
    /// Whether giving it turns adaptive timeouts off, even with its default value.
    fixes_timing: bool,
}

/// The type of a setting's value, with the function that puts it into a [`Config`].
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// A whole number.
    Number(fn(&mut Config) -> &mut usize),
    /// A duration. As a text, it has a unit or is in milliseconds.
    Time(fn(&mut Config) -> &mut Duration),
    /// True or false.
    Switch(fn(&mut Config, bool)),
    /// The path of a file or a directory.
    Path(fn(&mut Config, PathBuf)),
    /// A text. The function parses it, or says what is wrong.
    Text(Parser),
    /// The setting is not in [`Config`]. It belongs to the program `raft-server`.
    Program,
}

type Parser = fn(&mut Config, &str) -> Result<(), String>;

impl Setting {
    /// Returns the setting of a node with this key or name.
    ///
    /// # Errors
    /// When there is none. The message lists the keys.
    pub fn named(name: &str) -> Result<&'static Setting, String> {
        let of_nodes = || SETTINGS.iter().filter(|it| !matches!(it.kind, Kind::Program));
        of_nodes().find(|setting| setting.name == name || setting.key() == name).ok_or_else(|| {
            let keys: Vec<String> = of_nodes().map(Setting::key).collect();
            format!("a node has no setting {:?}; the settings are {}", shown(name), keys.join(", "))
        })
    }

    /// Returns the environment variable, such as `RAFT_DATA_DIR`.
    #[must_use]
    pub fn variable(&self) -> String {
        format!("RAFT_{}", self.key().to_uppercase())
    }

    /// Returns the key in the file, such as `data_dir`.
    #[must_use]
    pub fn key(&self) -> String {
        self.name.replace('-', "_")
    }

    /// Returns the help for a node or a cluster, or `None` if it does not have the setting.
    #[must_use]
    pub fn help(&self, cluster: bool) -> Option<&'static str> {
        if cluster { self.cluster_help } else { Some(self.node_help) }
    }

    /// As [`Setting::set`], for the configuration in a builder.
    ///
    /// # Errors
    /// As [`Setting::set`].
    pub fn apply(&self, builder: &mut NodeBuilder, text: &str) -> Result<(), String> {
        self.set(&mut builder.config, text)
    }

    /// Parses a value as it is written for the flag, and applies it. [`Config::validate`] checks the bounds.
    ///
    /// # Errors
    /// Why the text is no such value. The message does not name the setting.
    pub fn set(&self, config: &mut Config, text: &str) -> Result<(), String> {
        let not_a_number =
            |_| format!("{text:?} is not a whole number in range: give only digits, without a unit");
        match self.kind {
            Kind::Number(place) => *place(config) = text.parse().map_err(not_a_number)?,
            Kind::Time(place) => *place(config) = raft_common::system::setting_text::duration(text)?,
            Kind::Switch(set) => set(config, switch(text)?),
            Kind::Path(_) if text.is_empty() => return Err("must not be empty".to_owned()),
            Kind::Path(set) => set(config, text.into()),
            Kind::Text(set) => set(config, text)?,
            Kind::Program => {}
        }
        config.fixed_timing |= self.fixes_timing;
        Ok(())
    }

    /// Gives help to a setting that `raft-server cluster` does not have.
    const fn for_a_node(self, help: &'static str) -> Setting {
        Setting { node_help: help, ..self }
    }

    /// Gives a setting to `raft-server cluster`, with this help.
    const fn for_a_cluster(self, help: &'static str) -> Setting {
        Setting { cluster_help: Some(help), ..self }
    }

    /// Gives a setting the same help for a node and a cluster.
    const fn everywhere(self, help: &'static str) -> Setting {
        self.for_a_node(help).for_a_cluster(help)
    }
}

/// Parses the value of a switch.
///
/// # Errors
/// When it is neither true nor false.
pub fn switch(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "1" | "yes" | "on" => Ok(true),
        "false" | "0" | "no" | "off" => Ok(false),
        _ => Err(format!("{text:?} is neither true nor false")),
    }
}

/// The setting that names the file. It is the only one that the file cannot contain.
pub const CONFIG: &str = "config";

/// All settings, in the order of the help.
pub const SETTINGS: &[Setting] = &[
    text("peers", "ID=HOST:PORT,…", set_peers).for_a_node(
        "All members including this node, each with the address at which the others reach it \
         [default: node_0=127.0.0.1:12000,node_1=127.0.0.1:12001,node_2=127.0.0.1:12002]",
    ),
    text("join", "HOST:PORT,…", set_join).for_a_node(
        "Join a running cluster: the address of any of its members. Use this instead of --peers",
    ),
    text("host", "HOST", set_host).for_a_node(
        "The address to listen on [default: 127.0.0.1]",
    ),
    text("advertise", "HOST:PORT", set_advertise).for_a_node(
        "The address at which others reach this node, if it listens on another one [default: its address \
         in --peers]",
    ),
    // After the four settings above, which it reads.
    row("single", None, Kind::Text(set_single)).for_a_node(
        "Start a cluster of only this node, instead of --peers. To grow it, restart it with --peers",
    ),
    path("data-dir", "DIR", |config, path| config.storage = Storage::Directory(path)).for_a_node(
        "Where this node keeps its log [default: ./raft-data/<NODE_ID>]",
    ).for_a_cluster("Where the nodes keep their logs: node_0 in DIR/node_0 [default: ./raft-data]"),
    flag("ephemeral", set_ephemeral).everywhere(
        "Keep the log in memory only: a node that stops loses its data",
    ),
    timing("election-timeout-min", |config| &mut config.timing.election_timeout_min).everywhere(
        "The shortest election timeout, in milliseconds: a node that hears no leader for that long starts \
         an election. Unless this, --election-timeout-max or --heartbeat-interval is given, the timeouts \
         grow on slow links and overloaded hosts [default: 150]",
    ),
    timing("election-timeout-max", |config| &mut config.timing.election_timeout_max).everywhere(
        "The longest election timeout, at most 60000; each timeout is drawn at random between the two \
         [default: 300]",
    ),
    timing("heartbeat-interval", |config| &mut config.timing.heartbeat_interval).everywhere(
        "How often an idle leader sends heartbeats, in milliseconds, at most half of \
         --election-timeout-min [default: 50]",
    ),
    path("tls-ca", "FILE", |config, path| config.tls.ca = path).for_a_node(
        "The certificate of the certificate authority (CA) that has signed those of members and clients",
    ),
    path("tls-cert", "FILE", set_certificate).for_a_node(
        "This node's certificate; raft-server certs makes one",
    ),
    path("tls-key", "FILE", |config, path| config.tls.key = path).for_a_node(
        "The private key of the certificate",
    ),
    text("tls-mode", "MODE", |config, text| parse_into(&mut config.tls.mode, text)).for_a_node(
        "off, required, or optional: use TLS with peers and clients that support it [default: required with \
         --tls-cert, otherwise off]",
    ),
    flag("tls-client-auth", |config, on| config.tls.client_auth = on).for_a_node(
        "Require a client certificate (mutual TLS)",
    ),
    flag("tls-members-by-host", |config, on| config.tls_members_by_host = on).for_a_node(
        "Also accept a member's certificate that names no node, such as etcd's, if it is valid for servers \
         and covers the member's host",
    ),
    flag("tls-common-name-auth", |config, on| config.tls_common_name_auth = on).for_a_node(
        "Give a client without a token the permissions of the token that is named like the common name (CN) \
         in its certificate",
    ),
    text("metrics-address", "HOST:PORT", set_metrics_address).for_a_node(
        "Also serve /health, /livez, /readyz and /metrics at this address, without TLS and tokens [default: \
         none]",
    ),
    text("max-cluster-version", "N", set_max_cluster_version).for_a_node(
        "Hold the cluster version at N or below, so that an upgrade can be rolled back; release 0.13.0 has \
         version 9, and 0.14.0 has version 10 [default: none]",
    ),
    text("replace", "NODE_ID", set_replace).for_a_node(
        "With --join: take the place of this failed voter, which is removed [default: none]",
    ),
    path("token-file", "FILE", |config, path| config.access.token_file = Some(path)).for_a_node(
        "A file with the root token, the same on every node: clients then need this token or one that was \
         created with it",
    ),
    text("token-mode", "MODE", |config, text| parse_into(&mut config.access.mode, text)).for_a_node(
        "required, or optional: also accept clients without a token [default: required with --token-file]",
    ),
    text("allow-origin", "ORIGIN,…", |config, text| parse_into(&mut config.allow_origin, text)).everywhere(
        "The origins of web pages that may use the node (CORS), such as http://localhost:5173; * allows all \
         pages, so that every page that a user opens can read and change the store [default: none]",
    ),
    flag("insecure", |config, on| config.insecure = on).for_a_node(
        "Allow a --host that other hosts can reach, without tokens or client certificates",
    ),
    number("max-value-bytes", |config| &mut config.max_value_bytes).everywhere(
        "The largest value that is accepted, in bytes, at most 8388608 [default: 1572864]",
    ),
    number("max-connections", |config| &mut config.limits.connections).everywhere(
        "The maximum number of open connections; fewer if the limit on open files is lower [default: 16384]",
    ),
    number("max-requests", |config| &mut config.limits.requests).everywhere(
        "The maximum number of in-flight requests, at most 32768 [default: 32768]",
    ),
    number("max-buffer-mib", |config| &mut config.limits.buffer_mib).everywhere(
        "Memory for large in-flight requests, in MiB, at least 16; large responses and reads each have the \
         same amount [default: 256]",
    ),
    number("max-head-bytes", |config| &mut config.limits.head_bytes).everywhere(
        "The largest request line and headers together, in bytes, from 4096 to 262144 [default: 32768]",
    ),
    time("head-timeout", |config| &mut config.limits.head_timeout).everywhere(
        "The timeout for receiving the request line and headers, in milliseconds, at most 3600000 [default: \
         5000]",
    ),
    time("body-timeout", |config| &mut config.limits.body_timeout).everywhere(
        "The timeout for receiving the body of a request, in milliseconds, at most 3600000 [default: 60000]",
    ),
    number("max-watchers", |config| &mut config.limits.watchers).everywhere(
        "The maximum number of watchers [default: 10000]",
    ),
    text("max-txn-ops", "N", set_max_txn_ops).everywhere(
        "The maximum number of operations in a transaction of the etcd API, at most 65536 [default: 128]",
    ),
    number("max-keys", |config| &mut config.limits.keys).everywhere(
        "The maximum number of keys in the store; the same on every node; 0 sets no limit [default: 0]",
    ),
    number("max-store-mib", |config| &mut config.limits.store_mib).everywhere(
        "The maximum size of all keys and values, in MiB; the same on every node; 0 sets no limit [default: \
         0]",
    ),
    time("request-timeout", |config| &mut config.request_timeout).everywhere(
        "The timeout of requests that do not set one, in milliseconds, at most 3600000 [default: 5000]",
    ),
    number("io-threads", |config| &mut config.io_threads).everywhere(
        "Threads for sockets, 0 to 256; with 0 they share the node's thread [default: 0]",
    ),
    number("record-mib", |config| &mut config.record_mib).everywhere(
        "The size of the flight recorder's recording, in MiB, at most 65536; it contains keys and values; 0 \
         records nothing [default: 64]",
    ),
    number("history-mib", |config| &mut config.history_mib).everywhere(
        "Memory for the latest changes, which watches and reads of earlier revisions need, in MiB, at \
         least 4 [default: 64]",
    ),
    number("snapshot-mib", |config| &mut config.snapshot_mib).everywhere(
        "How many MiB the log grows before the node takes a snapshot and deletes the older log, at most \
         65536; 0 takes no automatic snapshots [default: 64]",
    ),
    row("drain-delay", Some("MS"), Kind::Program).for_a_node(
        "How long the node keeps serving after SIGTERM while /readyz fails, so that load balancers stop \
         routing to it first, in milliseconds [default: 0]",
    ),
    row("log-level", Some("LEVEL"), Kind::Program).for_a_node(
        "off, error, warn, info, debug or trace, or a filter such as warn,raft_node=debug [default: info]",
    ).for_a_cluster(
        "off, error, warn, info, debug or trace, or a filter such as warn,raft_node=debug [default: warn]",
    ),
    row("log-format", Some("FORMAT"), Kind::Program).everywhere(
        "The format of log lines on stderr: text or json [default: text]",
    ),
    time("log-slow", |config| &mut config.log_slow).everywhere(
        "Log requests, writes and disk syncs that take at least this many milliseconds; 0 logs none \
         [default: 1000]",
    ),
    row(CONFIG, Some("FILE"), Kind::Program).everywhere(
        "Read settings from this file [default: ./raft.toml, if it exists]",
    ),
];

const fn row(name: &'static str, value: Option<&'static str>, kind: Kind) -> Setting {
    Setting { name, value, kind, node_help: "", cluster_help: None, fixes_timing: false }
}

const fn number(name: &'static str, place: fn(&mut Config) -> &mut usize) -> Setting {
    row(name, Some("N"), Kind::Number(place))
}

const fn time(name: &'static str, place: fn(&mut Config) -> &mut Duration) -> Setting {
    row(name, Some("MS"), Kind::Time(place))
}

const fn timing(name: &'static str, place: fn(&mut Config) -> &mut Duration) -> Setting {
    Setting { fixes_timing: true, ..time(name, place) }
}

const fn flag(name: &'static str, set: fn(&mut Config, bool)) -> Setting {
    row(name, None, Kind::Switch(set))
}

const fn path(name: &'static str, value: &'static str, set: fn(&mut Config, PathBuf)) -> Setting {
    row(name, Some(value), Kind::Path(set))
}

const fn text(name: &'static str, value: &'static str, set: Parser) -> Setting {
    row(name, Some(value), Kind::Text(set))
}

fn parse_into<T: FromStr<Err = String>>(place: &mut T, text: &str) -> Result<(), String> {
    text.parse().map(|parsed| *place = parsed)
}

/// `peers` and `join` replace each other.
fn set_peers(config: &mut Config, text: &str) -> Result<(), String> {
    config.peers = parse_peers(text).map_err(|error| error.to_string())?;
    config.join.clear();
    Ok(())
}

fn set_join(config: &mut Config, text: &str) -> Result<(), String> {
    config.join = parse_addresses(text).map_err(|error| error.to_string())?;
    config.peers.clear();
    Ok(())
}

fn set_single(config: &mut Config, text: &str) -> Result<(), String> {
    if switch(text)? {
        if config.peers != documented_cluster() {
            let other = if config.join.is_empty() { "peers" } else { "join" };
            return Err(format!("contradicts the setting {other}: give one of them"));
        }
        if config.advertise.is_none() && is_unspecified(&config.host) {
            return Err(format!(
                "nobody can connect to the host {}: also set advertise to the HOST:PORT at which clients \
                 and later members reach this node",
                config.host
            ));
        }
        config.make_single();
    }
    Ok(())
}

fn set_host(config: &mut Config, text: &str) -> Result<(), String> {
    config.host = parse_host(text).map_err(|error| error.to_string())?.to_owned();
    Ok(())
}

fn set_advertise(config: &mut Config, text: &str) -> Result<(), String> {
    split_address(text).map_err(|error| error.to_string())?;
    config.advertise = Some(text.to_owned());
    Ok(())
}

fn set_metrics_address(config: &mut Config, text: &str) -> Result<(), String> {
    split_address(text).map_err(|error| error.to_string())?;
    config.metrics_address = Some(text.to_owned());
    Ok(())
}

fn set_max_cluster_version(config: &mut Config, text: &str) -> Result<(), String> {
    let Ok(version @ 1..) = text.parse() else {
        return Err(format!("{text:?} is no cluster version: give a whole number from 1, such as 8"));
    };
    config.max_cluster_version = Some(version);
    Ok(())
}

fn set_max_txn_ops(config: &mut Config, text: &str) -> Result<(), String> {
    let Ok(limit @ 1..=MAX_TXN_OPS) = text.parse() else {
        return Err(format!("{text:?} is not a whole number from 1 to {MAX_TXN_OPS}"));
    };
    config.max_txn_ops = Some(limit);
    Ok(())
}

fn set_replace(config: &mut Config, text: &str) -> Result<(), String> {
    text.parse().map(|id| config.replace = Some(id)).map_err(|error| error.to_string())
}

/// False changes nothing, because the configuration may have a data directory.
fn set_ephemeral(config: &mut Config, ephemeral: bool) {
    if ephemeral {
        config.storage = Storage::Ephemeral;
    }
}

/// A certificate switches TLS on.
fn set_certificate(config: &mut Config, path: PathBuf) {
    config.tls.cert = path;
    if config.tls.mode == TlsMode::Off {
        config.tls.mode = TlsMode::Required;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_for_downgrades_is_the_latest_cluster_version() {
        let help = Setting::named("max-cluster-version").unwrap().node_help;
        assert!(help.contains(&format!("version {} ", raft_core::types::Level::LATEST.0)), "{help}");
    }

    #[test]
    fn each_setting_has_its_three_names() {
        let setting = SETTINGS.iter().find(|s| s.name == "election-timeout-min").unwrap();
        assert_eq!(setting.variable(), "RAFT_ELECTION_TIMEOUT_MIN");
        assert_eq!(setting.key(), "election_timeout_min");
    }

    #[test]
    fn a_cluster_takes_no_setting_that_only_one_node_can_have() {
        for name in ["peers", "host", "advertise", "insecure"] {
            let setting = SETTINGS.iter().find(|s| s.name == name).unwrap();
            assert!(setting.help(true).is_none(), "{name}");
        }
    }

    #[test]
    fn a_setting_is_found_by_its_key_and_changes_the_configuration() {
        let mut config = Config::new("node_0".parse().unwrap(), 12000);
        let mut set = |name, text| Setting::named(name)?.set(&mut config, text);
        assert_eq!(set("max_keys", "1000"), Ok(()));
        assert_eq!(set("head-timeout", "20"), Ok(()));
        assert_eq!(
            set("max_keys", "-1").unwrap_err(),
            r#""-1" is not a whole number in range: give only digits, without a unit"#
        );
        assert_eq!(set("data_dir", "").unwrap_err(), "must not be empty");
        assert!(set("log_level", "info").unwrap_err().contains("the settings are peers, join,"));
        assert_eq!((config.limits.keys, config.limits.head_timeout), (1000, Duration::from_millis(20)));
    }
}

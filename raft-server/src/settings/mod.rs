//! The settings of a node. Each row of the table defines a flag, an environment variable and a key of
//! `raft.toml`.

mod file;
mod flags;
mod layers;
mod resolve;
mod strays;

pub(crate) use flags::{ClusterFlags, NodeFlags};
pub(crate) use layers::Layers;
pub(crate) use resolve::NodeSettings;
pub(crate) use strays::strays;

/// A setting.
#[derive(Debug)]
pub(crate) struct Setting {
    /// The flag without dashes, such as `data-dir`.
    pub(crate) name: &'static str,
    /// The placeholder for the value in the help. `None` for a switch.
    pub(crate) value: Option<&'static str>,
    /// The help, with the default.
    help: &'static str,
    /// Whether `raft-server cluster` has this setting, and its help there if it differs.
    cluster: InCluster,
}

#[derive(Debug)]
enum InCluster {
    No,
    Same,
    Means(&'static str),
}

impl Setting {
    /// Returns the environment variable, such as `RAFT_DATA_DIR`.
    pub(crate) fn variable(&self) -> String {
        format!("RAFT_{}", self.key().to_uppercase())
    }

    /// Returns the key in the file, such as `data_dir`.
    pub(crate) fn key(&self) -> String {
        self.name.replace('-', "_")
    }

    /// Returns the help for a node or a cluster, or `None` if it does not have the setting.
    fn help(&self, cluster: bool) -> Option<&'static str> {
        match (cluster, &self.cluster) {
            (false, _) | (true, InCluster::Same) => Some(self.help),
            (true, InCluster::Means(help)) => Some(help),
            (true, InCluster::No) => None,
        }
    }
}

/// The setting that names the file. It is the only one that the file cannot contain.
pub(crate) const CONFIG: &str = "config";

const fn node(name: &'static str, value: &'static str, help: &'static str) -> Setting {
    Setting { name, value: Some(value), help, cluster: InCluster::No }
}

const fn both(name: &'static str, value: &'static str, help: &'static str) -> Setting {
    Setting { name, value: Some(value), help, cluster: InCluster::Same }
}

/// All settings, in the order of the help.
pub(crate) const SETTINGS: &[Setting] = &[
    node(
        "peers",
        "ID=HOST:PORT,…",
        "All members including this node, each with the address at which the others reach it \
         [default: node_0=127.0.0.1:12000,node_1=127.0.0.1:12001,node_2=127.0.0.1:12002]",
    ),
    node(
        "join",
        "HOST:PORT,…",
        "Join a running cluster: the address of any of its members. Use this instead of --peers",
    ),
    node("host", "HOST", "The address to listen on [default: 127.0.0.1]"),
    node(
        "advertise",
        "HOST:PORT",
        "The address at which others reach this node, if it listens on another one [default: its address \
         in --peers]",
    ),
    Setting {
        name: "data-dir",
        value: Some("DIR"),
        help: "Where this node keeps its log [default: ./raft-data/<NODE_ID>]",
        cluster: InCluster::Means(
            "Where the nodes keep their logs: node_0 in DIR/node_0 [default: ./raft-data]",
        ),
    },
    Setting {
        name: "ephemeral",
        value: None,
        help: "Keep the log in memory only: a node that stops loses its data",
        cluster: InCluster::Same,
    },
    both(
        "election-timeout-min",
        "MS",
        "The shortest election timeout, in milliseconds: a node that hears no leader for that long starts \
         an election [default: 150]",
    ),
    both(
        "election-timeout-max",
        "MS",
        "The longest election timeout, at most 60000; each timeout is drawn at random between the two \
         [default: 300]",
    ),
    both(
        "heartbeat-interval",
        "MS",
        "How often an idle leader sends heartbeats, in milliseconds, at most half of \
         --election-timeout-min [default: 50]",
    ),
    node("tls-ca", "FILE", "The certificate of the authority that has signed those of members and clients"),
    node("tls-cert", "FILE", "This node's certificate; raft-server certs makes one"),
    node("tls-key", "FILE", "The key of the certificate"),
    node(
        "tls-mode",
        "MODE",
        "off, required, or optional: use TLS with all who can [default: required with --tls-cert, otherwise \
         off]",
    ),
    Setting {
        name: "tls-client-auth",
        value: None,
        help: "Refuse clients without a certificate",
        cluster: InCluster::No,
    },
    node(
        "token-file",
        "FILE",
        "A file with the access token that may do everything, the same on every node: clients then need this \
         token or one that was made with it",
    ),
    node(
        "token-mode",
        "MODE",
        "required, or optional: also let in clients without a token [default: required with --token-file]",
    ),
    both(
        "allow-origin",
        "ORIGIN,…",
        "Web pages of other servers that may use the node, such as http://localhost:5173; * allows all \
         pages, so that every page that a user opens can read and change the store [default: none]",
    ),
    Setting {
        name: "insecure",
        value: None,
        help: "Allow a --host that other machines can reach, although everybody there can use the node",
        cluster: InCluster::No,
    },
    both(
        "max-value-bytes",
        "N",
        "The largest value that is accepted, in bytes, at most 8388608 [default: 1048576]",
    ),
    both(
        "max-connections",
        "N",
        "The most open connections; fewer if the limit on open files is lower [default: 16384]",
    ),
    both(
        "max-requests",
        "N",
        "The most requests that wait for an answer at one time, at most 32768 [default: 32768]",
    ),
    both(
        "max-buffer-mib",
        "N",
        "Memory for the large requests under way, in MiB, at least 16; large answers and reads have as much \
         each [default: 256]",
    ),
    both(
        "max-head-bytes",
        "N",
        "The largest request line and headers together, in bytes, from 4096 to 262144 [default: 32768]",
    ),
    both(
        "head-timeout",
        "MS",
        "The time for the request line and headers to arrive, in milliseconds, at most 3600000 [default: 5000]",
    ),
    both(
        "body-timeout",
        "MS",
        "The time for the body of a request to arrive, in milliseconds, at most 3600000 [default: 60000]",
    ),
    both("max-watchers", "N", "The most watchers [default: 10000]"),
    both("max-keys", "N", "The most keys in the store; the same on every node; 0 sets no limit [default: 0]"),
    both(
        "max-store-mib",
        "N",
        "The largest size of all keys and values, in MiB; the same on every node; 0 sets no limit \
         [default: 0]",
    ),
    both(
        "request-timeout",
        "MS",
        "The time limit of requests that do not set one, in milliseconds, at most 3600000 [default: 5000]",
    ),
    both(
        "io-threads",
        "N",
        "Threads for sockets, 0 to 256; with 0 they share the node's thread [default: 0]",
    ),
    both(
        "record-mib",
        "N",
        "The size of the recording of what the node does, in MiB, at most 65536; it contains keys and \
         values; 0 records nothing [default: 64]",
    ),
    both(
        "snapshot-mib",
        "N",
        "How many MiB the log grows before the node takes a snapshot and deletes the older log, at most \
         65536; 0 takes no automatic snapshots [default: 64]",
    ),
    Setting {
        name: "log-level",
        value: Some("LEVEL"),
        help: "off, error, warn, info, debug or trace, or a filter such as warn,raft_node=debug \
               [default: info]",
        cluster: InCluster::Means(
            "off, error, warn, info, debug or trace, or a filter such as warn,raft_node=debug \
             [default: warn]",
        ),
    },
    both("log-format", "FORMAT", "The format of log lines on stderr: text or json [default: text]"),
    both(
        "log-slow",
        "MS",
        "Log requests, writes and disk syncs that take at least so many milliseconds; 0 logs none \
         [default: 1000]",
    ),
    both(CONFIG, "FILE", "Read settings from this file [default: ./raft.toml, if it exists]"),
];

#[cfg(test)]
mod tests {
    use super::*;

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
}

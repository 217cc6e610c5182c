//! The flags of etcd 3.4 to 3.6: how `raft-server etcd` handles each, and its equivalent on a regular node.

use std::ffi::OsString;

/// How `raft-server etcd` handles a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handling {
    /// It becomes a setting.
    Mapped,
    /// It has no effect, which is logged.
    Ignored,
    /// The node does not start, unless the value is one of these, which ask for what the node does anyway.
    Refused(&'static [&'static str]),
}

/// Flags that are handled alike.
#[derive(Debug)]
pub(crate) struct FlagGroup {
    /// The names without dashes or `experimental-`, separated by spaces. That of a switch ends with `?`.
    names: &'static str,
    pub(crate) handling: Handling,
    /// For a mapped flag, its equivalent on a regular node. Otherwise, why it is not mapped.
    pub(crate) advice: &'static str,
}

const fn mapped(names: &'static str, advice: &'static str) -> FlagGroup {
    FlagGroup { names, handling: Handling::Mapped, advice }
}

const fn ignored(names: &'static str, advice: &'static str) -> FlagGroup {
    FlagGroup { names, handling: Handling::Ignored, advice }
}

const fn refused(names: &'static str, except: &'static [&'static str], advice: &'static str) -> FlagGroup {
    FlagGroup { names, handling: Handling::Refused(except), advice }
}

pub(crate) const FLAG_GROUPS: &[FlagGroup] = &[
    mapped("name", "give the name as the first argument, as in raft-server NAME 2379"),
    mapped("data-dir", "use --data-dir or RAFT_DATA_DIR, with a new directory"),
    mapped("listen-client-urls listen-client-http-urls", "use --host, and the port as the second argument"),
    mapped("advertise-client-urls", "use --advertise HOST:PORT"),
    mapped("initial-cluster", "use --peers NAME=HOST:PORT,…"),
    mapped("listen-metrics-urls", "use --metrics-address HOST:PORT"),
    mapped("cert-file", "use --tls-cert, with --tls-members-by-host"),
    mapped("key-file", "use --tls-key"),
    mapped("trusted-ca-file", "use --tls-ca, with --tls-client-auth"),
    mapped("client-cert-auth?", "use --tls-client-auth"),
    mapped("cors", "use --allow-origin"),
    mapped("quota-backend-bytes", "use --max-store-mib"),
    mapped("max-request-bytes", "use --max-value-bytes"),
    mapped("max-txn-ops", "use --max-txn-ops or RAFT_MAX_TXN_OPS"),
    mapped("log-level debug?", "use --log-level or RAFT_LOG_LEVEL"),
    mapped("log-format", "use --log-format or RAFT_LOG_FORMAT"),
    ignored("listen-peer-urls initial-advertise-peer-urls", "one port serves clients and peers"),
    ignored("initial-cluster-token", "each cluster generates its own ID"),
    ignored(
        "election-timeout heartbeat-interval initial-election-tick-advance?",
        "timeouts are adaptive, unless RAFT_ELECTION_TIMEOUT_MIN or RAFT_HEARTBEAT_INTERVAL is set",
    ),
    ignored(
        "snapshot-count snapshot-catchup-entries max-snapshots max-wals",
        "snapshots depend on the size of the log (RAFT_SNAPSHOT_MIB)",
    ),
    ignored(
        "auto-compaction-mode auto-compaction-retention compaction-batch-limit compaction-sleep-interval",
        "history is compacted by size (RAFT_HISTORY_MIB)",
    ),
    ignored("wal-dir", "the log is in the data directory"),
    ignored("unsafe-no-fsync?", "writes are always synced"),
    ignored(
        "initial-corrupt-check? corrupt-check-time compact-hash-check-enabled? compact-hash-check-time",
        "nodes always compare their state",
    ),
    ignored("watch-progress-notify-interval", "the interval is always 5 seconds"),
    ignored("enable-v2? enable-v2v3 v2-deprecation", "the v2 API is not supported"),
    ignored("enable-grpc-gateway?", "the JSON gateway is always enabled"),
    ignored(
        "logger log-outputs log-output log-package-levels enable-log-rotation? log-rotation-config-json",
        "the log goes to stderr",
    ),
    ignored("warning-apply-duration warning-unary-request-duration", "use RAFT_LOG_SLOW"),
    ignored(
        "backend-batch-interval backend-batch-limit backend-bbolt-freelist-type \
         bootstrap-defrag-threshold-megabytes stop-grpc-service-on-defrag? memory-mlock? \
         txn-mode-write-with-shared-buffer? enable-lease-checkpoint? enable-lease-checkpoint-persist? \
         pre-vote? strict-reconfig-check? max-learners downgrade-check-time feature-gates \
         set-member-localaddr? raft-read-timeout raft-write-timeout max-concurrent-streams \
         grpc-keepalive-min-time grpc-keepalive-interval grpc-keepalive-timeout socket-reuse-port? \
         socket-reuse-address? metrics enable-pprof? enable-distributed-tracing? distributed-tracing-address \
         distributed-tracing-service-name distributed-tracing-instance-id distributed-tracing-sampling-rate \
         discovery-fallback discovery-insecure-transport? proxy-failure-wait proxy-refresh-interval \
         proxy-dial-timeout proxy-write-timeout proxy-read-timeout",
        "it tunes etcd's implementation, and has no equivalent",
    ),
    ignored(
        "peer-cert-file peer-key-file peer-client-cert-file peer-client-key-file peer-trusted-ca-file \
         peer-client-cert-auth? peer-cert-allowed-cn peer-cert-allowed-hostname peer-auto-tls? peer-crl-file \
         peer-skip-client-san-verification? client-cert-file client-key-file peer-ca-file",
        "there is no peer port, and peers use the TLS settings of clients",
    ),
    refused("auto-tls? self-signed-cert-validity", &["1"], "generate certificates with raft-server certs"),
    refused(
        "client-crl-file client-cert-allowed-hostname",
        &[],
        "a node accepts every valid certificate of its CA, so use a dedicated CA",
    ),
    refused("ca-file", &[], "it is obsolete, so give the CA as --trusted-ca-file"),
    refused("cipher-suites tls-min-version", &["TLS1.2"], FIXED_TLS),
    refused("tls-max-version", &["TLS1.3"], FIXED_TLS),
    refused("host-whitelist", &["*"], "only a node on loopback checks the Host header, so use TLS"),
    refused("auth-token", &["simple"], NO_USERS),
    refused("auth-token-ttl", &["300"], NO_USERS),
    refused("bcrypt-cost", &["10"], NO_USERS),
    // Bitnami's image enables authentication with these variables.
    refused("root-password root-password-file", &[], NO_USERS),
    refused("initial-cluster-state", &["new"], "to join a cluster, run raft-server NAME PORT --join ADDRESS"),
    refused(
        "discovery discovery-proxy discovery-srv discovery-srv-name discovery-token discovery-endpoints \
         discovery-insecure-skip-tls-verify? discovery-cert discovery-key discovery-cacert discovery-user \
         discovery-password",
        &[],
        NO_DISCOVERY,
    ),
    refused("discovery-dial-timeout discovery-keepalive-time", &["2s"], NO_DISCOVERY),
    refused("discovery-request-timeout", &["5s"], NO_DISCOVERY),
    refused("discovery-keepalive-timeout", &["6s"], NO_DISCOVERY),
    refused("proxy", &["off"], "connect clients to the node directly"),
    refused("force-new-cluster?", &[], "use raft-server recover"),
    refused("config-file", &[], "pass the file's settings as flags or variables"),
];

const FIXED_TLS: &str = "a node always offers TLS 1.2 and 1.3, with AEAD cipher suites only";
const NO_DISCOVERY: &str = "to form a cluster, run raft-server NAME PORT --peers NAME=HOST:PORT,…";
const NO_USERS: &str = "there are no users or passwords, so use access tokens (RAFT_TOKEN_FILE)";

/// One of etcd's flags.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EtcdFlag {
    pub(crate) name: &'static str,
    pub(crate) is_switch: bool,
    pub(crate) group: &'static FlagGroup,
}

impl FlagGroup {
    pub(crate) fn flags(&'static self) -> impl Iterator<Item = EtcdFlag> {
        self.names.split(' ').map(move |name| EtcdFlag {
            name: name.trim_end_matches('?'),
            is_switch: name.ends_with('?'),
            group: self,
        })
    }
}

impl EtcdFlag {
    /// Finds a flag by its name without dashes.
    pub(crate) fn named(name: &str) -> Option<EtcdFlag> {
        let name = name.strip_prefix("experimental-").unwrap_or(name);
        FLAG_GROUPS.iter().flat_map(FlagGroup::flags).find(|flag| flag.name == name)
    }

    /// Finds the flag of an `ETCD_` variable.
    pub(crate) fn of_variable(variable: &str) -> Option<EtcdFlag> {
        EtcdFlag::named(&variable.strip_prefix("ETCD_")?.to_lowercase().replace('_', "-"))
    }
}

/// Splits `-NAME`, `--NAME` or `--NAME=VALUE`, as Go programs do.
pub(crate) fn split_flag(word: &str) -> Option<(&str, Option<&str>)> {
    let flag = word.strip_prefix("--").or_else(|| word.strip_prefix('-'))?;
    Some(flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value))))
}

/// Returns what to do instead of a setting that only etcd has.
pub(super) fn etcd_setting(name: &str) -> Option<&'static str> {
    let is_ours = super::SETTINGS.iter().any(|setting| setting.name == name);
    EtcdFlag::named(name).filter(|_| !is_ours).map(|flag| flag.group.advice)
}

/// Explains the first of etcd's flags among the arguments of a node.
pub(crate) fn etcd_flag(words: &[OsString]) -> Option<String> {
    words.iter().find_map(|word| {
        let (name, _) = split_flag(word.to_str()?)?;
        let advice = etcd_setting(name)?;
        Some(format!("--{name} is an option of etcd: {advice}; raft-server etcd takes etcd's options"))
    })
}

/// Returns those of the names that are variables of the etcd server, each with what to do instead.
pub(crate) fn etcd_variables(names: impl Iterator<Item = OsString>) -> Vec<(String, &'static str)> {
    let explained = names.filter_map(|name| {
        let name = name.into_string().ok()?;
        let advice = EtcdFlag::of_variable(&name)?.group.advice;
        Some((name, advice))
    });
    explained.collect()
}

//! Recognises etcd's flags and variables, and names their equivalents.

use std::ffi::OsString;

/// etcd's flags without dashes, and what to do instead.
const EQUIVALENTS: &[(&[&str], &str)] = &[
    (&["name"], "give the name as the first argument, as in raft-server NAME 2379"),
    (&["data-dir"], "use --data-dir or RAFT_DATA_DIR, with a new directory"),
    (
        &["listen-client-urls", "listen-peer-urls"],
        "use --host, and the port as the second argument; one port serves clients and peers",
    ),
    (&["advertise-client-urls", "initial-advertise-peer-urls"], "use --advertise HOST:PORT"),
    (&["initial-cluster"], "use --peers NAME=HOST:PORT,…"),
    (&["initial-cluster-state"], "use --peers for a new cluster, and --join for an existing one"),
    (&["initial-cluster-token"], "remove it, because each cluster generates its own id"),
    (&["listen-metrics-urls"], "use --metrics-address HOST:PORT"),
    (&["cert-file", "peer-cert-file"], "use --tls-cert, with --tls-members-by-host"),
    (&["key-file", "peer-key-file"], "use --tls-key"),
    (&["trusted-ca-file", "peer-trusted-ca-file"], "use --tls-ca"),
    (&["client-cert-auth", "peer-client-cert-auth"], "use --tls-client-auth"),
    (&["auto-tls", "peer-auto-tls"], "generate certificates with raft-server certs"),
    (
        &["cipher-suites", "tls-min-version"],
        "remove it, because nodes offer only secure TLS versions and ciphers",
    ),
    (&["feature-gates"], "remove it, because there are no feature gates"),
    (&["election-timeout"], "use --election-timeout-min and --election-timeout-max"),
    (&["heartbeat-interval"], "use --heartbeat-interval or RAFT_HEARTBEAT_INTERVAL"),
    (&["quota-backend-bytes"], "use --max-store-mib"),
    (&["max-request-bytes"], "use --max-value-bytes"),
    (&["snapshot-count"], "use --snapshot-mib"),
    (&["auto-compaction-mode", "auto-compaction-retention"], "use --history-mib"),
    (&["config-file"], "use --config, with a file in TOML"),
    (&["cors"], "use --allow-origin"),
    (&["log-level"], "use --log-level or RAFT_LOG_LEVEL"),
    (&["force-new-cluster"], "use raft-server recover"),
    (&["experimental-initial-corrupt-check"], "remove it, because nodes always compare their state"),
    (
        &["watch-progress-notify-interval", "experimental-watch-progress-notify-interval"],
        "remove it, because the interval is always 5 seconds",
    ),
];

/// Returns what to do instead of a setting that only etcd has.
pub(super) fn etcd_setting(name: &str) -> Option<&'static str> {
    equivalent(name).filter(|_| !super::SETTINGS.iter().any(|setting| setting.name == name))
}

fn equivalent(name: &str) -> Option<&'static str> {
    EQUIVALENTS.iter().find(|(names, _)| names.contains(&name)).map(|(_, advice)| *advice)
}

/// Explains the first of etcd's flags among the arguments of a node.
pub(crate) fn etcd_flag(words: &[OsString]) -> Option<String> {
    words.iter().find_map(|word| {
        let name = word.to_str()?.strip_prefix("--")?.split('=').next()?;
        Some(format!("--{name} is an option of etcd: {}", etcd_setting(name)?))
    })
}

/// Returns those of the names that are variables of the etcd server, each with what to do instead.
pub(crate) fn etcd_variables(names: impl Iterator<Item = OsString>) -> Vec<(String, &'static str)> {
    let explained = names.filter_map(|name| {
        let name = name.into_string().ok()?;
        let advice = equivalent(&name.strip_prefix("ETCD_")?.to_lowercase().replace('_', "-"))?;
        Some((name, advice))
    });
    explained.collect()
}

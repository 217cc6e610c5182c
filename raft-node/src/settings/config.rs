//! The configuration of a node, with its defaults.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use raft_common::network::tls::IdentityRules;
use raft_common::system::setting_names::SettingNames;
use raft_core::consensus::Timing;
use raft_core::replica::SnapshotEvery;
use raft_core::types::{Level, NodeId};

pub use crate::settings::access::{Access, AccessMode, AllowedOrigins};
pub use crate::settings::config_error::ConfigError;
use crate::settings::features;
pub use crate::settings::limits::Limits;
pub use raft_common::network::address::documented_cluster;
use raft_common::network::address::{self, InvalidAddress, is_host_name, is_ipv6};
pub use raft_common::network::tls::{Tls, TlsMode};

/// The highest [`Config::max_value_bytes`].
pub const MAX_VALUE_BYTES: usize = 8 << 20;

/// The highest [`Config::record_mib`].
pub const MAX_RECORD_MIB: usize = 65_536;

/// The highest [`Config::snapshot_mib`].
pub const MAX_SNAPSHOT_MIB: usize = 65_536;

/// The highest effective [`Config::max_txn_ops`].
pub const MAX_TXN_OPS: usize = 65_536;

/// Where a node keeps its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Storage {
    /// In this directory.
    Directory(PathBuf),
    /// In memory only. When the node stops it loses its data, and its peers treat it like a member whose disk
    /// was lost.
    Ephemeral,
}

impl Storage {
    /// Returns the data directory, if there is one.
    #[doc(hidden)]
    pub fn directory(&self) -> Option<&Path> {
        match self {
            Storage::Directory(path) => Some(path),
            Storage::Ephemeral => None,
        }
    }
}

/// The configuration of a node. Create it with [`Config::new`] or [`Config::single`], and set its fields.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// This node's id.
    pub node_id: NodeId,
    /// All members including this node, with the `HOST:PORT` at which the others reach them. Names are
    /// resolved for each connection.
    pub peers: BTreeMap<NodeId, String>,
    /// `HOST:PORT` of members of a running cluster that this node asks to be added to. `peers` is empty then,
    /// because the cluster's log contains the members. Ignored once this node's log contains them.
    pub join: Vec<String>,
    /// The address to listen on: an IP address or a name that resolves to one.
    pub host: String,
    /// The port to listen on, for clients and peers. With 0, the operating system chooses a free one, which
    /// [`Node::config`](crate::Node::config) then has. The other nodes cannot know it in advance, so this
    /// is for a node that is alone or joins others.
    pub port: u16,
    /// The `HOST:PORT` at which others reach this node, if it differs from the address to listen on.
    pub advertise: Option<String>,
    /// Where the log is stored.
    pub storage: Storage,
    /// Election timeout and heartbeat interval. The default timeouts grow on slow links and overloaded hosts,
    /// unless [`Config::fixed_timing`] is set.
    pub timing: Timing,
    /// The TLS settings. TLS is off by default.
    pub tls: Tls,
    /// Which clients may use the node. By default, everybody may.
    pub access: Access,
    /// The web pages of other servers that may use the node.
    pub allow_origin: AllowedOrigins,
    /// Whether the node may listen on a non-loopback address without tokens or client certificates.
    pub insecure: bool,
    /// The largest value in bytes that clients can set. At most [`MAX_VALUE_BYTES`].
    pub max_value_bytes: usize,
    /// The timeout for requests that have none. After it, they are answered with 503 or 504.
    pub request_timeout: Duration,
    /// The number of threads for sockets. With 0, sockets use the replica's thread. That avoids passing
    /// requests between threads, and is fastest on few cores.
    pub io_threads: usize,
    /// The size of the flight recorder's recording in MiB. It is in the data directory, or in memory if the
    /// node has none. 0 switches recording off, and is the default without the Cargo feature `recorder`. At
    /// most [`MAX_RECORD_MIB`]. State machines of your own are not recorded.
    pub record_mib: usize,
    /// How many MiB the log grows before the next snapshot, which replaces the older part of the log. If the
    /// last snapshot was larger, its size counts instead. 0 switches automatic snapshots off. Only the
    /// leader's setting matters. At most [`MAX_SNAPSHOT_MIB`].
    pub snapshot_mib: usize,
    /// How many MiB of changes the node remembers, for watches and for reads of earlier revisions. From 4 to
    /// 65,536.
    pub history_mib: usize,
    /// Resource limits for clients.
    pub limits: Limits,
    /// Requests, writes and disk syncs that take at least this long are logged. With zero, none are.
    pub log_slow: Duration,
    /// Whether a certificate that names no node proves a member, if it is valid for servers and covers the
    /// host in the member's address. All members need the same setting.
    pub tls_members_by_host: bool,
    /// Whether a client without a token gets the permissions of the token that is named like the common name
    /// in its certificate.
    pub tls_common_name_auth: bool,
    /// A `HOST:PORT` that serves only health checks and metrics, without TLS and tokens.
    pub metrics_address: Option<String>,
    /// Whether the election timeouts stay fixed even if [`Config::timing`] is the default. Any other timing
    /// is always fixed.
    pub fixed_timing: bool,
    /// The highest cluster version that this node agrees to. While any member has a limit, older releases of
    /// that version can open the cluster's data. It cannot lower the version.
    pub max_cluster_version: Option<u32>,
    /// The failed voter whose place this node takes when it joins. Needs [`Config::join`].
    pub replace: Option<NodeId>,
    /// The maximum number of operations in a transaction of the etcd API, instead of 128.
    pub max_txn_ops: Option<usize>,
    /// For `raft-server etcd`: each `HOST:PORT` serves the same as the node's own port.
    #[doc(hidden)]
    pub additional_addresses: Vec<String>,
    /// For `raft-server etcd`: the certificate is only shown to clients, and the CA only verifies theirs.
    #[doc(hidden)]
    pub tls_without_peers: bool,
    /// How messages name settings. `raft-server` has flags, and also reads the environment.
    #[doc(hidden)]
    pub setting_names: &'static SettingNames,
}

/// Parses `node_0=HOST:PORT,node_1=HOST:PORT,…`.
///
/// # Errors
/// When a part is invalid, or an id or address occurs twice.
pub fn parse_peers(text: &str) -> Result<BTreeMap<NodeId, String>, ConfigError> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    let pairs: Vec<(&str, &str)> = parts
        .map(|part| part.split_once('=').ok_or_else(|| ConfigError::PeerSyntax { part: part.to_owned() }))
        .collect::<Result<_, _>>()?;
    if pairs.is_empty() {
        return Err(ConfigError::PeerSyntax { part: text.to_owned() });
    }
    check_peers(pairs)
}

/// Parses `HOST:PORT,HOST:PORT,…`.
///
/// # Errors
/// When there is no address, or one is invalid.
pub fn parse_addresses(text: &str) -> Result<Vec<String>, ConfigError> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    let addresses: Vec<String> =
        parts.map(|part| split_address(part).map(|_| part.to_owned())).collect::<Result<_, _>>()?;
    if addresses.is_empty() {
        return Err(ConfigError::Address { address: text.to_owned() });
    }
    Ok(addresses)
}

/// Parses the address to listen on: a host name or an IP address, possibly an IPv6 address in brackets.
/// Returns it without brackets and spaces.
///
/// # Errors
/// When it contains a port or is neither.
pub fn parse_host(text: &str) -> Result<&str, ConfigError> {
    let host = text.trim();
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let is_sound = match bare {
        Some(bare) => is_ipv6(bare),
        None => is_ipv6(host) || (is_host_name(host) && !host.contains(',')),
    };
    if is_sound { Ok(bare.unwrap_or(host)) } else { Err(ConfigError::Host { host: text.to_owned() }) }
}

/// Checks a list of members. Each has an id and a `HOST:PORT`.
///
/// # Errors
/// When an id or address is invalid or occurs twice.
pub fn check_peers<'a>(
    pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<BTreeMap<NodeId, String>, ConfigError> {
    let mut peers: BTreeMap<NodeId, String> = BTreeMap::new();
    for (id, address) in pairs {
        let node_id = NodeId::new(id.trim())?;
        let address = address.trim().to_owned();
        split_address(&address)?;
        if let Some((first, _)) = peers.iter().find(|(_, known)| **known == address) {
            return Err(ConfigError::DuplicateAddress { first: first.clone(), second: node_id, address });
        }
        if peers.insert(node_id.clone(), address).is_some() {
            return Err(ConfigError::DuplicatePeer { node_id });
        }
    }
    Ok(peers)
}

/// Splits `HOST:PORT`. IPv6 addresses must be in brackets, and other hosts must not.
///
/// # Errors
/// When there is no host, or no port from 1 to 65535.
pub fn split_address(address: &str) -> Result<(&str, u16), ConfigError> {
    address::split(address).map_err(|InvalidAddress(address)| ConfigError::Address { address })
}

impl Config {
    /// Whether the settings name no other node, so that this one bootstraps a cluster alone on an empty disk.
    pub(crate) fn is_standalone(&self) -> bool {
        self.join.is_empty() && self.peers.keys().all(|id| *id == self.node_id)
    }

    /// Creates the configuration of a node of the default cluster. `data_dir` is `./raft-data/<node_id>`.
    #[must_use]
    pub fn new(node_id: NodeId, port: u16) -> Config {
        let data_dir = PathBuf::from("raft-data").join(node_id.as_str());
        Config {
            node_id,
            peers: documented_cluster(),
            join: Vec::new(),
            host: "127.0.0.1".to_owned(),
            port,
            advertise: None,
            storage: Storage::Directory(data_dir),
            timing: Timing::default(),
            tls: Tls::default(),
            access: Access::default(),
            allow_origin: AllowedOrigins::default(),
            insecure: false,
            max_value_bytes: 3 << 19, // 1.5 MiB, as in etcd
            request_timeout: Duration::from_secs(5),
            io_threads: 0,
            record_mib: if features::RECORDER { 64 } else { 0 },
            snapshot_mib: 64,
            history_mib: 64,
            limits: Limits::default(),
            log_slow: Duration::from_secs(1),
            tls_members_by_host: false,
            tls_common_name_auth: false,
            metrics_address: None,
            fixed_timing: false,
            max_cluster_version: None,
            replace: None,
            max_txn_ops: None,
            additional_addresses: Vec::new(),
            tls_without_peers: false,
            setting_names: &SettingNames::KEYS,
        }
    }

    /// Whether these settings refuse every client that has neither a token nor a certificate.
    pub(crate) fn authenticates_clients(&self) -> bool {
        self.access.is_closed() || (self.tls.mode == TlsMode::Required && self.tls.client_auth)
    }

    /// Creates the configuration of a single-node cluster, which other nodes can [`join`](Config::join)
    /// later. If they are on other hosts, also set [`host`](Config::host) and
    /// [`advertise`](Config::advertise).
    ///
    /// ```no_run
    /// # use raft_node::{Config, NodeBuilder, machine::Machine};
    /// let node = NodeBuilder::new(Config::single("solo".parse()?, 7300)).start(Machine::store())?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn single(node_id: NodeId, port: u16) -> Config {
        let mut config = Config::new(node_id, port);
        config.make_single();
        config
    }

    /// Makes this node the only entry of the peer list, with its current address.
    pub(crate) fn make_single(&mut self) {
        self.peers.clear();
        self.peers.insert(self.node_id.clone(), self.advertised());
    }

    /// Creates the configuration of a cluster with one node, which stores nothing and listens on a free port
    /// of this host. This is for tests; further nodes can [`join`](Config::join) it as learners.
    #[must_use]
    pub fn for_tests(node_id: NodeId) -> Config {
        // The whole log is in memory, and a test has several nodes.
        Config { storage: Storage::Ephemeral, snapshot_mib: 16, ..Config::single(node_id, 0) }
    }

    /// The highest level that a node supports, if its data is at the level `stored`.
    pub(crate) fn supported_level(&self, stored: Level) -> Level {
        let limit = self.max_cluster_version.map_or(Level::LATEST, Level).min(Level::LATEST);
        if stored > limit {
            let setting = self.setting_names.max_cluster_version;
            tracing::warn!("the cluster version is {stored} already: {setting} cannot lower it");
        }
        limit.max(stored)
    }

    pub(crate) fn identity_rules(&self) -> IdentityRules {
        let address = self.advertised();
        let own_host = split_address(&address).ok().map(|(host, _)| host.to_owned());
        IdentityRules {
            own_host,
            by_host: self.tls_members_by_host,
            by_common_name: self.tls_common_name_auth,
            without_peers: self.tls_without_peers,
            setting_names: self.setting_names,
        }
    }

    /// Sets the port that the operating system has chosen.
    pub(crate) fn port_chosen(&mut self, port: u16) {
        self.port = port;
        let address = self.listens_at();
        if let Some(listed) = self.peers.get_mut(&self.node_id).filter(|listed| listed.ends_with(":0")) {
            *listed = address;
        }
    }

    /// Returns the `HOST:PORT` at which others reach this node.
    #[must_use]
    pub fn advertised(&self) -> String {
        match (&self.advertise, self.peers.get(&self.node_id)) {
            (Some(address), _) | (None, Some(address)) => address.clone(),
            (None, None) => self.listens_at(),
        }
    }

    /// Returns the `HOST:PORT` to listen on.
    #[must_use]
    pub fn listens_at(&self) -> String {
        match parse_host(&self.host).unwrap_or(&self.host) {
            host if host.contains(':') => format!("[{host}]:{}", self.port),
            host => format!("{host}:{}", self.port),
        }
    }

    /// Makes the path of the data directory absolute, so that it stays valid if the program changes its
    /// working directory. Starting a node does this too.
    pub fn fix_data_dir(&mut self) {
        if let Storage::Directory(directory) = &mut self.storage
            && let Ok(absolute) = std::path::absolute(&*directory)
        {
            *directory = absolute;
        }
    }

    /// Checks the configuration.
    ///
    /// # Errors
    /// The first problem.
    pub fn validate(&self) -> Result<(), ConfigError> {
        for address in self.peers.values().chain(&self.advertise).chain(&self.join) {
            split_address(address)?;
        }
        let host = parse_host(&self.host)?;
        if self.join.is_empty() {
            self.validate_listing()?;
        } else if !self.peers.is_empty() {
            return Err(ConfigError::JoinAndPeers);
        } else if self.advertise.is_none() && (is_unspecified(host) || self.joins_remote_from_loopback(host))
        {
            return Err(ConfigError::NoAddressToJoinAt { host: self.host.clone() });
        } else {
            split_address(&self.advertised())?;
        }
        if self.tls.mode != TlsMode::Off {
            let SettingNames { tls_cert, tls_key, tls_ca, .. } = *self.setting_names;
            let files = [(&self.tls.cert, tls_cert), (&self.tls.key, tls_key), (&self.tls.ca, tls_ca)];
            if let Some((_, missing)) = files.into_iter().find(|(file, _)| file.as_os_str().is_empty()) {
                return Err(ConfigError::NoTlsFile { missing });
            }
        }
        if !self.insecure && !self.authenticates_clients() && !is_loopback(host) {
            return Err(ConfigError::Exposed { host: self.host.clone() });
        }
        if let Storage::Directory(path) = &self.storage
            && path.starts_with("~")
            // If the directory exists, an earlier start created it, and it may contain the node's data.
            && !path.exists()
        {
            return Err(ConfigError::Home { path: path.clone() });
        }
        self.timing.validate()?;
        bounded("max_value_bytes", self.max_value_bytes, 1, MAX_VALUE_BYTES)?;
        bounded("request_timeout (ms)", self.request_timeout.as_millis() as usize, 1, 3_600_000)?;
        bounded("io_threads", self.io_threads, 0, 256)?;
        bounded("record_mib", self.record_mib, 0, MAX_RECORD_MIB)?;
        if self.record_mib > 0 && !features::RECORDER {
            return Err(ConfigError::NoRecorder { mib: self.record_mib });
        }
        bounded("snapshot_mib", self.snapshot_mib, 0, MAX_SNAPSHOT_MIB)?;
        bounded("history_mib", self.history_mib, 4, 65_536)?;
        bounded("max_connections", self.limits.connections, 1, 1_000_000)?;
        bounded("max_requests", self.limits.requests, 1, Limits::MAX_REQUESTS)?;
        bounded("max_buffer_mib", self.limits.buffer_mib, 16, 1 << 20)?;
        bounded("max_head_bytes", self.limits.head_bytes, 4 << 10, 256 << 10)?;
        bounded("head_timeout (ms)", self.limits.head_timeout.as_millis() as usize, 1, 3_600_000)?;
        bounded("body_timeout (ms)", self.limits.body_timeout.as_millis() as usize, 1, 3_600_000)?;
        bounded("max_watchers", self.limits.watchers, 0, 1_000_000)?;
        bounded("max_store_mib", self.limits.store_mib, 0, 1 << 30)
    }

    /// Whether this node would tell members on other hosts an address that only its own can reach.
    fn joins_remote_from_loopback(&self, host: &str) -> bool {
        let is_remote = |member: &String| split_address(member).is_ok_and(|(host, _)| !is_loopback(host));
        is_loopback(host) && self.join.iter().any(is_remote)
    }

    /// Returns when to take snapshots.
    #[must_use]
    pub fn snapshot_every(&self) -> SnapshotEvery {
        match self.snapshot_mib as u64 {
            0 => SnapshotEvery { bytes: u64::MAX, entries: u64::MAX },
            mib => SnapshotEvery { bytes: mib << 20, ..SnapshotEvery::default() },
        }
    }

    /// Checks that the peer list contains this node, with the right port.
    fn validate_listing(&self) -> Result<(), ConfigError> {
        let node_id = self.node_id.clone();
        let Some(listed) = self.peers.get(&node_id) else {
            let known = self.peers.keys().map(NodeId::as_str).collect::<Vec<_>>().join(", ");
            return Err(ConfigError::NotAMember { node_id, known });
        };
        let (_, listed_port) = split_address(listed)?;
        if self.advertise.is_none() && listed_port != self.port {
            return Err(ConfigError::PortMismatch { node_id, port: self.port, listed: listed.clone() });
        }
        Ok(())
    }
}

/// Whether a host is `0.0.0.0` or `::`, at which nobody can reach a node.
#[doc(hidden)]
pub fn is_unspecified(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
}

fn bounded(name: &'static str, given: usize, min: usize, max: usize) -> Result<(), ConfigError> {
    if (min..=max).contains(&given) {
        Ok(())
    } else {
        Err(ConfigError::OutOfBounds { name, given, min, max })
    }
}

/// Whether only this host can reach the host. IPv6 addresses must be without brackets.
#[must_use]
pub fn is_loopback(host: &str) -> bool {
    let name = host.strip_suffix('.').unwrap_or(host);
    name.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}

#[cfg(test)]
mod tests;

//! The settings of a node that [`Config`](super::config::Config) lacks, because it cannot gain fields.

use raft_common::network::tls::IdentityRules;
use raft_core::types::{Level, NodeId};

use super::config::{Config, split_address};

/// Further settings of a node, for a [`NodeBuilder`](super::NodeBuilder). All are off by default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServerOptions {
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
}

impl ServerOptions {
    /// The highest effective [`ServerOptions::max_txn_ops`].
    pub const MAX_TXN_OPS: usize = 65_536;

    /// The highest level that a node supports, if its data is at the level `stored`.
    pub(crate) fn supported_level(&self, stored: Level) -> Level {
        let limit = self.max_cluster_version.map_or(Level::LATEST, Level).min(Level::LATEST);
        if stored > limit {
            let setting = super::with_setting_names("--max-cluster-version");
            tracing::warn!("the cluster version is {stored} already: {setting} cannot lower it");
        }
        limit.max(stored)
    }

    pub(crate) fn identity_rules(&self, config: &Config) -> IdentityRules {
        let address = config.advertised();
        let own_host = split_address(&address).ok().map(|(host, _)| host.to_owned());
        IdentityRules {
            own_host,
            by_host: self.tls_members_by_host,
            by_common_name: self.tls_common_name_auth,
            without_peers: self.tls_without_peers,
        }
    }
}

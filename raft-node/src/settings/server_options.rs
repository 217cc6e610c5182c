//! The settings of a node that [`Config`](super::config::Config) lacks, because it cannot gain fields.

use super::config::{Config, split_address};
use crate::network::tls::IdentityRules;

/// Further settings of a node, for [`Node::start_with_options`](crate::Node::start_with_options). All are off
/// by default.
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
}

impl ServerOptions {
    pub(crate) fn identity_rules(&self, config: &Config) -> IdentityRules {
        let address = config.advertised();
        let own_host = split_address(&address).ok().map(|(host, _)| host.to_owned());
        IdentityRules {
            own_host,
            by_host: self.tls_members_by_host,
            by_common_name: self.tls_common_name_auth,
        }
    }
}

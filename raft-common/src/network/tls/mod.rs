//! TLS on the node's port, and on connections to other nodes.
//!
//! All certificates of a cluster come from one CA. That of a member also names its node id, as the URI
//! `urn:raft:node:ID` (`identity`). So a member proves who it is, and nobody else can act as one. As an
//! option, a server certificate for the member's host does too. `settings` has what users configure.
//! `pem` reads the files, and `files` reads them again when they change. `accept`
//! handles incoming connections, and `dial` outgoing ones. `expiry` warns before a certificate expires, and
//! `diagnostics` says what is wrong with one.

mod accept;
mod diagnostics;
mod dial;
mod expiry;
mod files;
mod handshake_queue;
mod identity;
mod pem;
mod server_configs;
mod settings;
mod stream;
#[cfg(test)]
mod tests;

pub use accept::{Accepted, Acceptor, Caller};
pub use diagnostics::TlsAdvice;
pub use diagnostics::describe_rejection;
pub use diagnostics::describe_rejection_with;
pub use dial::Connector;
pub use files::TlsError;
pub use identity::name_of_node;
pub use pem::{certificates, private_key};
pub use settings::IdentityRules;
pub use settings::{ClientTls, Tls, TlsMode};
pub use stream::Stream;

use std::sync::Arc;

use raft_core::types::NodeId;

/// A node's acceptor and connector, which share its certificates.
#[derive(Debug)]
pub struct TlsContext {
    /// For incoming connections.
    pub acceptor: Arc<Acceptor>,
    /// For connections to other members.
    pub connector: Connector,
}

impl TlsContext {
    /// # Errors
    /// When a file cannot be used, or the certificate belongs to another node.
    pub fn new(tls: &Tls, node: &NodeId, rules: &IdentityRules) -> Result<TlsContext, TlsError> {
        if tls.mode == TlsMode::Off {
            return Ok(TlsContext { acceptor: Arc::default(), connector: Connector::default() });
        }
        let files = Arc::new(files::load_node_config(tls, node, rules)?);
        let connector = Connector::for_node(Arc::clone(&files), tls.mode == TlsMode::Optional);
        Ok(TlsContext { acceptor: Arc::new(Acceptor::new(Some(files), tls.mode)), connector })
    }
}

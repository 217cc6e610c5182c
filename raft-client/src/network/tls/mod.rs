//! TLS on the node's port, and on connections to other nodes.
//!
//! All certificates of a cluster come from one authority. That of a member also names its node id, as the URI
//! `urn:raft:node:ID` (`identity`). So a member proves who it is, and nobody else can act as one. `settings`
//! has what users configure. `pem` reads the files, and `files` reads them again when they change. `accept`
//! speaks with callers, `dial` with other servers. `expiry` warns before a certificate is over, and `fault`
//! says what is wrong with one.

mod accept;
mod dial;
mod expiry;
mod fault;
mod files;
mod identity;
mod pem;
mod settings;
mod stream;
#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use accept::{Caller, Door, Opened};
#[doc(hidden)]
pub use dial::Connector;
#[doc(hidden)]
pub use fault::of_refusal;
#[cfg(feature = "etcd")]
pub(crate) use fault::{CLIENT_FILES, COPY_AUTHORITY};
pub use files::TlsError;
pub use identity::name_of_node;
pub use pem::{certificates, private_key};
pub use settings::{ClientTls, Tls, TlsMode};
#[doc(hidden)]
pub use stream::Stream;

use std::sync::Arc;

use raft_core::types::NodeId;

/// How a node speaks with others.
#[derive(Debug)]
#[doc(hidden)]
pub struct Speech {
    /// With callers.
    pub door: Arc<Door>,
    /// With other members, as a caller.
    pub connector: Connector,
}

impl Speech {
    /// # Errors
    /// When a file cannot be used, or the certificate belongs to another node.
    pub fn of(tls: &Tls, node: &NodeId) -> Result<Speech, TlsError> {
        if tls.mode == TlsMode::Off {
            return Ok(Speech { door: Arc::default(), connector: Connector::default() });
        }
        let files = Arc::new(files::of_node(tls, node)?);
        let connector = Connector::of_node(Arc::clone(&files), tls.mode == TlsMode::Optional);
        Ok(Speech { door: Arc::new(Door::new(Some(files), tls.mode)), connector })
    }
}

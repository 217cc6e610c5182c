//! Connections, for nodes and clients alike: host names, sockets and TLS.
//!
//! The streams between members, which use them, are in `node::transport`.

pub(crate) mod lookups;
pub(crate) mod sockets;
pub mod tls;

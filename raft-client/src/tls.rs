//! The TLS settings of nodes and clients, and their files.
//!
//! All certificates of a cluster come from one CA. That of a member also names its node id, as the URI
//! `urn:raft:node:ID`. So a member proves who it is, and nobody else can act as one. As an option, a server
//! certificate for the member's host does too.

pub use raft_common::network::tls::{
    ClientTls, Tls, TlsError, TlsMode, certificates, name_of_node, private_key,
};

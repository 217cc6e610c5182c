//! Connections, for nodes and clients alike: host names, sockets and TLS.
//!
//! The streams between members, which use them, are in `raft-node`.

pub mod address;
pub mod dns;
pub mod sockets;
#[cfg(any(test, feature = "testing"))]
pub mod test_hosts;
pub mod tls;

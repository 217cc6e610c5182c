//! The errors of a node's configuration.

use std::path::PathBuf;

use raft_common::network::address::InvalidAddress;
use raft_common::system::secrets::without_secrets;
use raft_common::system::setting_names::SettingNames;
use raft_core::consensus::InvalidTiming;
use raft_core::types::{InvalidNodeId, NodeId};

/// Why a configuration is invalid. Each message says what to change.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The node id is invalid.
    #[error(transparent)]
    NodeId(#[from] InvalidNodeId),
    /// A part of the peer list is not `ID=HOST:PORT`.
    #[error(
        "cannot read {:?} in the peer list: write it as node_0=127.0.0.1:12000,node_1=127.0.0.1:12001",
        without_secrets(.part)
    )]
    PeerSyntax {
        /// The part.
        part: String,
    },
    /// An address is not `HOST:PORT`.
    #[error("{}", InvalidAddress(.address.clone()))]
    Address {
        /// The address.
        address: String,
    },
    /// The peer list contains an id twice.
    #[error("{node_id} is in the peer list twice")]
    DuplicatePeer {
        /// The id.
        node_id: NodeId,
    },
    /// The peer list contains an address twice.
    #[error("{first} and {second} have the same address {address} in the peer list")]
    DuplicateAddress {
        /// The first member with the address.
        first: NodeId,
        /// The other member.
        second: NodeId,
        /// The address.
        address: String,
    },
    /// The peer list does not contain this node.
    #[error("{}", self.message(&SettingNames::KEYS))]
    NotAMember {
        /// The node.
        node_id: NodeId,
        /// The ids in the list.
        known: String,
    },
    /// A node that joins a cluster must not have a peer list.
    #[error("{}", self.message(&SettingNames::KEYS))]
    JoinAndPeers,
    /// The others cannot reach the address on which the node listens, so they need to know another.
    #[error("{}", self.message(&SettingNames::KEYS))]
    NoAddressToJoinAt {
        /// The address to listen on.
        host: String,
    },
    /// The port to listen on is not the one in the peer list.
    #[error("{}", self.message(&SettingNames::KEYS))]
    PortMismatch {
        /// The node.
        node_id: NodeId,
        /// The port to listen on.
        port: u16,
        /// The node's address in the list.
        listed: String,
    },
    /// The timing is invalid.
    #[error(transparent)]
    Timing(#[from] InvalidTiming),
    /// The address to listen on is not a host.
    #[error(
        "{host:?} is not an address to listen on: give an IP address or a name without a port, such as \
         127.0.0.1"
    )]
    Host {
        /// The given text.
        host: String,
    },
    /// The address can be reached from other hosts without protection.
    #[error("{}", self.message(&SettingNames::KEYS))]
    Exposed {
        /// The address.
        host: String,
    },
    /// A file for TLS is not given.
    #[error("{}", self.message(&SettingNames::KEYS))]
    NoTlsFile {
        /// The setting.
        missing: &'static str,
    },
    /// The data directory begins with `~`, which only shells replace.
    #[error(
        "{} would be a directory called ~ here: give the data directory's path in full, or write ./~",
        .path.display()
    )]
    Home {
        /// The data directory.
        path: PathBuf,
    },
    /// The program cannot record.
    #[error(
        "record_mib is {mib}, and this program has no recorder: build it with the feature `recorder` of \
         raft-node, or leave record_mib at 0"
    )]
    NoRecorder {
        /// The given size.
        mib: usize,
    },
    /// A setting is out of bounds.
    #[error("{name} is {given}: it must be from {min} to {max}")]
    OutOfBounds {
        /// The setting.
        name: &'static str,
        /// The given value.
        given: usize,
        /// The lowest allowed value.
        min: usize,
        /// The highest allowed value.
        max: usize,
    },
}

impl ConfigError {
    /// Returns the message for a program with these names of settings. `Display` uses their keys.
    #[doc(hidden)]
    #[must_use]
    pub fn message(&self, names: &SettingNames) -> String {
        let SettingNames { peers, join, single, advertise, tls_cert, tls_key, tls_ca, .. } = names;
        // A keyword argument is followed directly by its value.
        let advertise =
            if advertise.ends_with('=') { advertise.to_string() } else { format!("{advertise} ") };
        match self {
            ConfigError::NotAMember { node_id, known } => format!(
                "{node_id} is not in the peer list ({known}): add {node_id}=HOST:PORT to {peers} on every \
                 node, or start one of those listed. If the cluster runs already, give {join} HOST:PORT \
                 instead of {peers}. To run this node alone, give {single}"
            ),
            ConfigError::JoinAndPeers => format!(
                "give {join} or {peers}, not both: a node that joins a cluster learns the members from it"
            ),
            ConfigError::NoAddressToJoinAt { host } => format!(
                "members on other hosts cannot reach this node at {host}: give the address at which they can \
                 with {}, or with {advertise}HOST:PORT",
                names.host
            ),
            ConfigError::PortMismatch { node_id, port, listed } => format!(
                "{node_id} was started on port {port}, but the peer list has it at {listed}: use the same \
                 port, correct {peers}, or give {advertise}{listed} if that address is forwarded here"
            ),
            ConfigError::Exposed { host } => format!(
                "{host} opens this node to other machines. To protect it, give {}, or {} with certificates; \
                 TLS alone and the mode optional are not enough. To allow unauthenticated access, give {}",
                names.token_file, names.tls_client_auth, names.insecure
            ),
            ConfigError::NoTlsFile { missing } => format!(
                "{missing} is missing: TLS needs {tls_cert}, {tls_key} and {tls_ca} (see raft-server certs)"
            ),
            _ => self.to_string(),
        }
    }
}

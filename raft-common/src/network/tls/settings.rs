//! The TLS settings of nodes and clients.

use std::path::PathBuf;
use std::str::FromStr;

use crate::system::secrets::shown;
use crate::system::setting_text::{trim_path, variable};

use crate::system::setting_names::SettingNames;

/// Whether a node uses TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TlsMode {
    /// It does not.
    #[default]
    Off,
    /// It uses TLS with every peer that supports it. This is for a rolling change from `Off` to `Required`.
    Optional,
    /// It accepts only TLS.
    Required,
}

impl FromStr for TlsMode {
    type Err = String;

    fn from_str(text: &str) -> Result<TlsMode, String> {
        match text.to_ascii_lowercase().as_str() {
            "off" => Ok(TlsMode::Off),
            "optional" => Ok(TlsMode::Optional),
            "required" => Ok(TlsMode::Required),
            _ => Err(format!("{:?} is not off, optional or required", shown(text))),
        }
    }
}

/// A node's TLS settings. The files are in PEM format, and are read again when they change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tls {
    /// Whether the node uses TLS.
    pub mode: TlsMode,
    /// The node's certificate, followed by the intermediate certificates, if any.
    pub cert: PathBuf,
    /// The key of the certificate.
    pub key: PathBuf,
    /// The certificate of the CA that has signed those of the members and clients.
    pub ca: PathBuf,
    /// Whether clients need a certificate, too.
    pub client_auth: bool,
}

/// How a node identifies peers and clients by certificates that name no node.
#[derive(Clone, Debug, Default)]
pub struct IdentityRules {
    /// The host that this node advertises.
    pub own_host: Option<String>,
    /// Whether a server certificate that covers a member's host proves that member.
    pub by_host: bool,
    /// Whether a client is identified by the common name in its certificate.
    pub by_common_name: bool,
    /// Whether the node has no peers, so that its certificate need not prove a member.
    pub without_peers: bool,
    /// How errors name settings.
    pub setting_names: &'static SettingNames,
}

/// A client's TLS settings. The files are in PEM format, and are read again when they change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientTls {
    /// The certificate of the CA that has signed those of the nodes.
    pub ca: PathBuf,
    /// The client's certificate and its key, if the nodes ask for one.
    pub identity: Option<(PathBuf, PathBuf)>,
}

impl ClientTls {
    /// Returns the settings in `RAFT_TLS_CA`, `RAFT_TLS_CERT` and `RAFT_TLS_KEY`; `None` if the first one is
    /// not set.
    #[must_use]
    pub fn from_environment() -> Option<ClientTls> {
        let file = |name: &str| {
            let value = variable(name)?;
            let path = trim_path(&value);
            (!path.as_os_str().is_empty()).then(|| path.to_owned())
        };
        let identity = file("RAFT_TLS_CERT").zip(file("RAFT_TLS_KEY"));
        Some(ClientTls { ca: file("RAFT_TLS_CA")?, identity })
    }
}

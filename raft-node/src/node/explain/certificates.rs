//! Reasons that concern this node's certificate.

use raft_common::network::tls::Acceptor;
use raft_core::types::NodeId;

use super::Reason;
use crate::api::explanation::Detail;

const ADVICE: &str =
    "Replace the files, for example with raft-server certs. The node reads them without a restart.";

/// Explains that the certificate files cannot be used, or that others refuse what is in them.
pub(super) fn refused(node_id: &NodeId, acceptor: &Acceptor) -> Option<Reason> {
    let detail = Detail::this_nodes(format!("certificate files are invalid: {}", acceptor.problem()?));
    Some(Reason::about(node_id, "certificate", detail, ADVICE))
}

pub(super) fn expires(node_id: &NodeId, acceptor: &Acceptor) -> Option<Reason> {
    let detail = Detail::this_node(format!("needs a new certificate: {}", acceptor.expires_soon()?));
    Some(Reason::about(node_id, "certificate_expires", detail, ADVICE))
}

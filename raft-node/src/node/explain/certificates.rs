//! Reasons that concern this node's certificate.

use raft_core::types::NodeId;

use super::Reason;
use crate::network::tls::Door;

/// Explains that the certificate files cannot be used, or that others refuse what is in them.
pub(super) fn refused(node_id: &NodeId, door: &Door) -> Option<Reason> {
    let detail = format!("This node's certificate files are wrong: {}", door.problem()?);
    Some(reason(node_id, "certificate", detail))
}

pub(super) fn expires(node_id: &NodeId, door: &Door) -> Option<Reason> {
    let detail = format!("This node needs a new certificate: {}", door.expires_soon()?);
    Some(reason(node_id, "certificate_expires", detail))
}

fn reason(node_id: &NodeId, code: &'static str, detail: String) -> Reason {
    let advice =
        "Replace the files, for example with raft-server certs. The node reads them without a restart.";
    Reason { code, detail, node_id: Some(node_id.clone()), advice: advice.to_owned() }
}

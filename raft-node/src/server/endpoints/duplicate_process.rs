//! Refuses a caller whose name belongs to another running process.
//!
//! Each node has its own connection to every member, and knows which process responded there. If another
//! process calls under that name, either the member was restarted, perhaps at another address, or there are
//! two. So the node probes the addresses at which the member may be. [`PeerRoute`] decides.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http_body_util::Empty;
use raft_client::FailureReason;
use raft_core::consensus::{NameInUse, PeerProcess, PeerRoute};
use raft_core::types::{Incarnation, NodeId};
use tokio::time::timeout;

use crate::machine::SupportedObjects;
use crate::node::Node;
use crate::node::transport::{dial, header};
use crate::server::http::problem::{Code, Problem};

/// How long a process may take to respond to a probe. One that has moved or died does not respond at all.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Checks that no other process owns the caller's name. If the caller is a copy, warns the original.
pub(super) async fn check_name(
    node: &Node,
    from: &NodeId,
    caller: &PeerProcess,
    route: &PeerRoute,
) -> Result<(), Problem> {
    let connected = node.links().of(from).end;
    let token = connected.as_ref().map_or(0, |end| end.token);
    let addresses = route.to_probe(caller, connected.as_ref().map(|end| &end.process));
    let responses = join_all(addresses.iter().map(|address| probe(node, (from, address), token, None))).await;
    let responders: Vec<PeerProcess> = responses.into_iter().flatten().collect();
    const ADVICE: &str =
        "For another member, start a node with a name of its own and an empty data directory";
    match route.refusal(caller, &responders) {
        None => Ok(()),
        Some(NameInUse::ByOriginal(address)) => {
            probe(node, (from, &address), token, Some(&caller.address)).await;
            let detail = format!(
                "{from} runs already, at {address}, with the data directory of which this one is a copy: \
                 stop one of the two. {ADVICE}"
            );
            Err(Problem::new(Code::Conflict, detail).with_reason(FailureReason::Duplicate))
        }
        Some(NameInUse::ByOtherDisk(address)) => {
            node.links().record_duplicate(from, caller.address.clone());
            let detail = format!(
                "{from} runs already, at {address}, with another data directory: if that host has replaced \
                 this one, stop this one. {ADVICE}"
            );
            Err(Problem::new(Code::Conflict, detail))
        }
    }
}

/// Returns the process that responds under a name at an address, and warns it of a `copy` at that address.
/// The request has no process number, so it causes no probe in return.
async fn probe(node: &Node, peer: (&NodeId, &str), token: usize, copy: Option<&str>) -> Option<PeerProcess> {
    // The incarnation does not matter, because this connection carries no messages.
    let own = (&node.config().node_id, Incarnation(0));
    let node_tokens = node.authenticator().node_tokens().map(|tokens| (&**tokens, token));
    let mut request = dial::request(peer.1, own, peer.0, node_tokens);
    if let Some(address) = copy {
        request = request.header(header::DUPLICATE, address);
    }
    let mut request = request.body(Empty::<Bytes>::new()).ok()?;
    header::introduce(&SupportedObjects::of(node.objects()), request.headers_mut());
    let response = timeout(RESPONSE_TIMEOUT, dial::dial(request, node.connector(), peer)).await;
    Some(response.ok()?.ok()?.end.process)
}

//! Detects another process that runs with a copy of a member's data directory.
//!
//! Such a copy looks exactly like the original: both have the member's id and incarnation. But each node has
//! its own connection to every member, and knows which process answered there. If another process of that
//! member calls, either the member was restarted, perhaps at another address, or somebody started a copy. So
//! the node connects once more to the address that it knows. If the earlier process still answers there, the
//! caller is a copy. The node refuses it, and warns the original.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::Empty;
use hyper::HeaderMap;
use raft_core::types::{Incarnation, NodeId};
use tokio::time::timeout;

use crate::node::Node;
use crate::node::transport::{RemotePeer, dial, header};

/// How long the original process may take to answer. One that has moved or died does not answer at all.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns the address of another running process with the caller's id, if there is one.
pub(super) async fn other_process(headers: &HeaderMap, from: &NodeId, node: &Node) -> Option<String> {
    let caller = header::process(headers)?;
    let RemotePeer { address, process, token, .. } = node.links().of(from).end?;
    if process? == caller {
        return None;
    }
    let copy = headers
        .get(header::ADDRESS)
        .and_then(|address| address.to_str().ok())
        .unwrap_or("an unknown address");
    // The incarnation does not matter, because this connection carries no messages.
    let own = (&node.config().node_id, Incarnation(0));
    let node_tokens = node.authenticator().node_tokens().map(|tokens| (&**tokens, token));
    let query = dial::request(&address, own, from, node_tokens).header(header::DUPLICATE, copy);
    // After a restart at the same address, the caller itself gets this warning.
    let query = query.header(header::PROCESS, header::process_text(caller));
    let query = query.body(Empty::<Bytes>::new()).ok()?;
    let response = timeout(RESPONSE_TIMEOUT, dial::dial(query, node.connector(), (from, &address))).await;
    let (_, end) = response.ok()?.ok()?;
    (end.process == process).then_some(address)
}

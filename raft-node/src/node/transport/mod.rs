//! Connections between nodes: `GET /raft/stream` with `Upgrade: raft`, on the node's only port.
//!
//! Each node connects to every other member, and sends only on the connections that it opened. So two nodes
//! have two connections. The configuration in the log determines the peers to connect to (`connections.rs`).
//! A node accepts calls from any server, because the caller may be a member of a later configuration that
//! this node has not received yet. The replica decides which servers to listen to. The request's headers name
//! the caller, its incarnation, the intended receiver and the version of the format. A refusal gives a
//! reason.
//!
//! Releases with the same format version can still differ. So each side sends its [`Level`] in a header. A
//! node refuses a peer whose level is below the cluster's, because that peer could not read the log. Each
//! side also sends the number of its process (`endpoints::duplicate_process`), and the response reports what
//! its sender knows about the members' disks.
//!
//! [`Level`]: raft_core::types::Level

mod connections;
pub(crate) mod dial;
pub(crate) mod frame;
#[cfg(test)]
mod golden;
mod link_state;
mod outage_log;
mod outgoing;
mod pings;
mod receive;
mod send;

use std::collections::BTreeMap;

use raft_core::consensus::PeerRoute;
use raft_core::types::NodeId;

pub(crate) use connections::PeerConnections;
pub(crate) use link_state::{ConnectFailureKind, Duplicate, LinkStates, RemotePeer};
pub(crate) use outgoing::OutgoingQueues;
pub(crate) use receive::receive;

/// The route to each peer. A node tries its addresses in turn until one responds.
pub(crate) type Routes = BTreeMap<NodeId, PeerRoute>;

/// The path at which connections are opened.
pub(crate) const PATH: &str = "/raft/stream";

/// The headers of the request that opens a connection, and of the response.
pub(crate) mod header {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use hyper::HeaderMap;
    use raft_core::consensus::DiskReport;
    use raft_core::encoding;
    use raft_core::types::Level;

    use crate::machine::SupportedObjects;

    /// The version of the format, a number.
    pub(crate) const VERSION: &str = "raft-version";
    /// The caller's node id.
    pub(crate) const FROM: &str = "raft-node";
    /// The node id that the caller wants to reach.
    pub(crate) const TO: &str = "raft-to";
    /// The caller's incarnation in hexadecimal.
    pub(crate) const INCARNATION: &str = "raft-incarnation";
    /// The highest level that the sender understands; the first one if missing. Also in the response.
    pub(crate) const LEVEL: &str = "raft-level";
    /// The number of the sender's process in hexadecimal. Also in the response.
    pub(crate) const PROCESS: &str = "raft-process";
    /// The name of the sender's default object, a space, and the highest version that it supports. Missing
    /// if it has none. Also in the response.
    const MACHINE: &str = "raft-machine";
    /// The same for each of the sender's shared objects, with commas.
    const OBJECTS: &str = "raft-objects";
    /// The fingerprints of the code of all these objects.
    const CODE: &str = "raft-code";
    /// The address at which others reach the caller.
    pub(crate) const ADDRESS: &str = "raft-address";
    /// The address of another process with the called node's id and data directory.
    pub(crate) const DUPLICATE: &str = "raft-duplicate";
    /// Only in the response: a [`DiskReport`] in postcard's format and Base64.
    pub(crate) const REPORT: &str = "raft-disks";

    /// Only in the response: the cluster from which the node's was recovered, in hexadecimal.
    pub(crate) const RECOVERED_FROM: &str = "raft-recovered-from";

    /// Returns the text of a header.
    pub(crate) fn text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
        headers.get(name).and_then(|value| value.to_str().ok())
    }

    /// The level that the other side understands, according to its headers.
    pub(crate) fn level(headers: &HeaderMap) -> Level {
        text(headers, LEVEL).and_then(|level| level.parse().ok()).map_or(Level::FIRST, Level)
    }

    /// The objects of the other side, according to its headers.
    pub(crate) fn objects(headers: &HeaderMap) -> SupportedObjects {
        SupportedObjects::parse(text(headers, MACHINE), text(headers, OBJECTS))
            .with_codes(text(headers, CODE))
    }

    /// Adds the headers that name this node's objects.
    pub(crate) fn introduce(objects: &SupportedObjects, headers: &mut HeaderMap) {
        let (default_object, shared) = objects.texts();
        for (name, text) in [(MACHINE, default_object), (OBJECTS, shared), (CODE, objects.codes_text())] {
            if let Some(Ok(value)) = text.map(|text| text.parse()) {
                headers.insert(name, value);
            }
        }
    }

    /// The value of [`PROCESS`] for a process.
    pub(crate) fn process_text(process: u64) -> String {
        format!("{process:016x}")
    }

    /// The value of [`REPORT`].
    pub(crate) fn report_text(report: &DiskReport) -> String {
        STANDARD.encode(encoding::append(report, Vec::new()))
    }

    /// The report in a response.
    pub(crate) fn report(headers: &HeaderMap) -> Option<DiskReport> {
        postcard::from_bytes(&STANDARD.decode(text(headers, REPORT)?).ok()?).ok()
    }

    /// The number of the other side's process, according to its headers.
    pub(crate) fn process(headers: &HeaderMap) -> Option<u64> {
        text(headers, PROCESS).and_then(|process| u64::from_str_radix(process, 16).ok())
    }
}

//! Three nodes of `raft-node` in this process, without data on disk.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::time::Duration;

use raft_node::core::consensus::Timing;
use raft_node::core::types::NodeId;
use raft_node::{Config, Node, StartError};
use tokio::time::sleep;

const PAUSE: Duration = Duration::from_millis(10);

/// Starts the nodes with `start`, and waits until all are ready. Unless `start` enables it, they do not
/// record, because state machines of your own are not recorded either.
///
/// # Errors
/// If a node does not start.
pub(crate) async fn start(
    start: impl Fn(Config) -> Result<Node, StartError>,
) -> Result<Vec<Node>, StartError> {
    // On a busy host too, the leader remains.
    let timing = Timing {
        election_timeout_min: Duration::from_secs(3),
        election_timeout_max: Duration::from_secs(4),
        ..Timing::default()
    };
    let ports = free_ports().expect("loopback has free ports");
    let ids = ["a", "b", "c"].map(|id| NodeId::new(id).expect("a letter is an ID"));
    let addresses = ports.map(|port| format!("127.0.0.1:{port}"));
    let peers: BTreeMap<NodeId, String> = ids.iter().cloned().zip(addresses).collect();
    let mut nodes = Vec::new();
    for (id, port) in ids.into_iter().zip(ports) {
        let mut config = Config::for_tests(id);
        config.port = port;
        config.peers = peers.clone();
        config.record_mib = 0;
        config.timing = timing;
        nodes.push(start(config)?);
    }
    for node in &nodes {
        while node.ready(Duration::from_secs(1)).await.is_err() {
            sleep(PAUSE).await;
        }
    }
    Ok(nodes)
}

fn free_ports() -> std::io::Result<[u16; 3]> {
    let bind = || TcpListener::bind("127.0.0.1:0");
    let [a, b, c] = [bind()?, bind()?, bind()?];
    Ok([a.local_addr()?.port(), b.local_addr()?.port(), c.local_addr()?.port()])
}

/// Waits until one of the nodes leads, and returns it.
pub(crate) async fn leader(nodes: &[Node]) -> Node {
    loop {
        for node in nodes {
            if node.leadership().next().await.is_some_and(|now| now.is_leader) {
                return node.clone();
            }
        }
        sleep(PAUSE).await;
    }
}

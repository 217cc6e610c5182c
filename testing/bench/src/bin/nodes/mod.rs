//! Three nodes of `raft-node` in this process, without data on disk.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_node::core::consensus::Timing;
use raft_node::core::types::NodeId;
use raft_node::{Config, Node, StartError};
use tokio::time::sleep;

const PAUSE: Duration = Duration::from_millis(10);

/// Starts the nodes with `start`, and waits until all are members. They do not record, because state machines
/// of your own are not recorded either.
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
    let config = |id: &str| {
        let id = NodeId::new(id).expect("a letter is an ID");
        Config { record_mib: 0, timing, ..Config::for_tests(id) }
    };
    let mut nodes = vec![start(config("a"))?];
    for id in ["b", "c"] {
        let join = vec![nodes[0].config().advertised()];
        nodes.push(start(Config { join, peers: BTreeMap::new(), ..config(id) })?);
        while nodes[0].members().members.len() < nodes.len() {
            sleep(PAUSE).await;
        }
    }
    Ok(nodes)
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

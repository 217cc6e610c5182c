//! Starts three nodes of openraft.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, Raft, SnapshotPolicy};
use tokio::net::TcpListener;

use crate::network::{self, Network};
use crate::storage::{Log, Map, Node};

/// Starts the nodes. Returns the leader and its state machine.
///
/// # Errors
/// If a node refuses to start, or none leads in time.
pub(crate) async fn start() -> Result<(Node, Map), String> {
    let config = Config {
        // On a busy host too, the leader remains.
        election_timeout_min: 3000,
        election_timeout_max: 4000,
        // A heartbeat may take as long.
        heartbeat_interval: 1000,
        // Snapshots are rare. A follower that lags gets entries: openraft purges none that it must send.
        snapshot_policy: SnapshotPolicy::LogsSinceLast(50_000),
        purge_batch_size: 1024,
        // By default, openraft batches the writes that wait, and delays none for it.
        ..Config::default()
    };
    let config = Arc::new(config.validate().map_err(|error| error.to_string())?);
    let mut listeners = Vec::new();
    let mut addresses = Vec::new();
    for _ in 0..3 {
        let listener = TcpListener::bind("127.0.0.1:0").await.map_err(|error| error.to_string())?;
        addresses.push(listener.local_addr().map_err(|error| error.to_string())?);
        listeners.push(listener);
    }
    let network = Network::new(addresses);
    let map = Map::default();
    let mut nodes = Vec::new();
    for (id, listener) in (0..).zip(listeners) {
        let map = if id == 0 { map.clone() } else { Map::default() };
        let node = Raft::new(id, Arc::clone(&config), network.clone(), Log::default(), map).await;
        let node = node.map_err(|error| error.to_string())?;
        tokio::spawn(network::serve(listener, node.clone()));
        nodes.push(node);
    }
    let leader = nodes.swap_remove(0);
    // The node that bootstraps the cluster stands for election at once.
    leader.initialize(BTreeSet::from([0, 1, 2])).await.map_err(|error| error.to_string())?;
    let elections = leader.wait(Some(Duration::from_secs(10)));
    elections.current_leader(0, "the first node leads").await.map_err(|error| error.to_string())?;
    // A leader rejects writes until a quorum has acknowledged it.
    let first_entry = elections.applied_index_at_least(Some(1), "the leader's first entry is applied");
    first_entry.await.map_err(|error| error.to_string())?;
    Ok((leader, map))
}

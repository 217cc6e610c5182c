//! Waits for expected events, by polling the servers' status.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use raft_node::client::{Client, Consistency, Status};
use raft_node::store::{self, KeyValue, KeyValueExt as _};
use raft_node::value::{BytesAs, to_json};
use tokio::time::{sleep, timeout};

use super::console::not_observed;
use super::nodes::DemoNode;
use crate::failure::Failure;

/// How long to wait for something that normally happens soon. The machine may be busy.
pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(20);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The timeout of a status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// The leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leader {
    /// The number of the server.
    pub(super) node: usize,
    /// The term.
    pub(super) term: u64,
}

/// Repeats `attempt` until it returns something.
///
/// # Errors
/// When that takes too long.
pub(super) async fn eventually<T>(
    what: &str,
    mut attempt: impl AsyncFnMut() -> Option<T>,
) -> Result<T, Failure> {
    let end = Instant::now() + WAIT_TIMEOUT;
    loop {
        if let Ok(Some(found)) = timeout(WAIT_TIMEOUT, attempt()).await {
            return Ok(found);
        }
        if Instant::now() > end {
            return Err(not_observed(format!("{what}, in {} s", WAIT_TIMEOUT.as_secs())));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns a server's status, if it responds.
pub(super) async fn status(node: &DemoNode) -> Option<Status> {
    node.client.with_timeout(STATUS_TIMEOUT).status_of(&node.address).await.ok()
}

/// Waits until all given servers agree on a leader that is one of them.
pub(super) async fn agreement(nodes: &[DemoNode], these: &[usize]) -> Result<Leader, Failure> {
    let names: Vec<&str> = these.iter().map(|n| nodes[*n].name.as_str()).collect();
    let what = format!("one leader that {} agree on", super::console::listed(&names));
    eventually(&what, async || {
        let mut views = Vec::new();
        for n in these {
            views.push(status(&nodes[*n]).await?);
        }
        let agreed = crate::cluster::agreed(&views)?;
        Some(Leader { node: nodes.iter().position(|node| node.name == agreed.leader)?, term: agreed.term })
    })
    .await
}

/// Waits until a server follows the leader and has applied everything that was committed at the start.
/// Returns the leader.
pub(super) async fn caught_up(nodes: &[DemoNode], node: usize) -> Result<Leader, Failure> {
    let all: Vec<usize> = (0..nodes.len()).collect();
    let leader = agreement(nodes, &all).await?;
    let name = &nodes[node].name;
    let what = format!("the log of {name} catches up with that of the leader");
    let committed = eventually(&what, async || Some(status(&nodes[leader.node]).await?.commit_index)).await?;
    eventually(&what, async || {
        let view = status(&nodes[node]).await?;
        (view.state == "follower" && view.last_applied >= committed).then_some(leader)
    })
    .await
}

/// Returns all keys and their JSON values, as one server has or reads them.
///
/// # Errors
/// When the server does not respond.
pub(super) async fn store(
    client: &Client,
    freshness: Consistency,
    prefix: &str,
) -> Result<BTreeMap<String, String>, Failure> {
    let found = client.store().with_consistency(freshness).range(store::prefix(prefix)).await?;
    let json = |item: &KeyValue| item.value.as_ref().map(|value| to_json(value, BytesAs::Base64));
    Ok(found.items.iter().map(|item| (item.key_str().into_owned(), json(item).unwrap_or_default())).collect())
}

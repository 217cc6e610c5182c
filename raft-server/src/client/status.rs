//! Finds the members that `client status` shows in addition to the endpoints.

use std::time::Duration;

use raft_node::client::{Client, Member, NodeView};

/// Short, because the addresses that members use among themselves may be unreachable from here.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the status of the members that are not among the endpoints.
pub(super) async fn of_other_members(client: &Client, endpoints: &[NodeView]) -> Vec<NodeView> {
    let statuses = || endpoints.iter().filter_map(|view| view.status.as_ref().ok());
    // A lagging node may still list removed members.
    let Some(latest) = statuses().max_by_key(|status| status.commit_index) else { return Vec::new() };
    let is_missing = |member: &&Member| {
        statuses().all(|status| status.node_id != member.node_id)
            && endpoints.iter().all(|view| view.endpoint != member.address)
    };
    let addresses: Vec<&str> =
        latest.members.iter().filter(is_missing).map(|member| member.address.as_str()).collect();
    client.with_timeout(client.timeout().min(TIMEOUT)).status_at(&addresses).await
}

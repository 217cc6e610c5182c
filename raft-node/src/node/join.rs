//! Asks a cluster to add this node (`--join`).

use std::path::Path;
use std::time::{Duration, Instant};

use raft_client::FailureReason;
use raft_common::system::setting_names::SettingNames;
use raft_core::types::{ClusterId, NodeId};
use raft_fork::sync::Mutex;
use tokio::sync::watch;

use super::{Explanation, Input, Node, Reason};
use crate::client::{Client, ClientConfig, ClientError, Member, NewMember, Status};
use crate::settings::config::Config;

/// The timeout for one request. The response comes once this node has caught up and can vote.
const JOIN_TIMEOUT: Duration = Duration::from_mins(1);

/// The interval between attempts.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout for asking other nodes which cluster they belong to.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a node with data waits for a leader of its own cluster, in longest election timeouts. After that
/// it fails if `--join` leads to another cluster.
const MAX_LEADERLESS_TIMEOUTS: u32 = 10;

/// Why the node is not, or not fully, in the cluster that it was started for.
#[derive(Debug, Default)]
pub(super) struct JoinState {
    /// It is meant to be a voter, but cannot vote yet.
    pub(super) awaits_vote: watch::Sender<bool>,
    /// Its leader's reason for not letting it vote (`standalone.rs`).
    pub(super) held_promotion: Mutex<Option<Reason>>,
    /// The cluster has not added it.
    refusal: Mutex<Option<String>>,
}

impl JoinState {
    /// Adds the reason why the cluster has not added the node.
    pub(super) fn added_to(&self, mut found: Explanation) -> Explanation {
        let waiting = found.reasons.iter_mut().find(|reason| reason.code == "not_added");
        if let (Some(waiting), Some(why)) = (waiting, &*self.refusal.lock()) {
            waiting.advice = format!("The cluster's last response: {why}.");
        }
        found
    }
}

impl Node {
    /// Returns the id of the cluster, if this node knows it. Once it does, this never waits.
    pub(crate) async fn cluster_id(&self) -> Option<ClusterId> {
        if let Some(id) = self.shared.cluster_id.get() {
            return Some(*id);
        }
        let id = self.status().await.cluster_id?;
        Some(*self.shared.cluster_id.get_or_init(|| id))
    }

    /// Returns the cluster from which this node's was recovered.
    pub(crate) fn recovered_from(&self) -> Option<ClusterId> {
        self.shared.recovered_from
    }
}

/// Makes this node a member of the cluster that `--join` names.
pub(super) async fn join(node: Node) {
    tokio::spawn(lead_if_alone(node.clone()));
    match node.status().await.cluster_id {
        None => request_until_added(node).await,
        Some(own) => {
            if let Some(reason) = detect_other_cluster(&node, own).await {
                // Ignore the error: the node has stopped.
                let _ = node.inbox().send(Input::Fail { reason }).await;
            }
        }
    }
}

/// Returns a client with this node's credentials.
pub(super) fn client(node: &Node, endpoints: Vec<String>, timeout: Duration) -> Result<Client, ClientError> {
    let config = ClientConfig { endpoints, timeout, ..ClientConfig::default() };
    Client::over(config, node.connector().clone(), node.authenticator().own_tokens())
}

/// The addresses in `--join`, without this node's own.
pub(super) fn other_addresses(config: &Config) -> Vec<String> {
    let itself = config.advertised();
    config.join.iter().filter(|other| **other != itself).cloned().collect()
}

/// Returns a client for the status of the nodes at these addresses, if there are any.
fn status_client(node: &Node) -> Option<Client> {
    client(node, other_addresses(node.config()), PROBE_TIMEOUT).ok()
}

/// Lets the only voter of a cluster lead, once all nodes in `--join` have shown that they have neither a
/// later log nor another cluster. Until then, its data directory may be old or wrong.
async fn lead_if_alone(node: Node) {
    let Some(client) = status_client(&node) else { return };
    while node.is_running() && node.status().await.leader_id.is_none() {
        if node.explain().await.reasons.iter().any(|reason| reason.code == "alone_with_join") {
            let own = node.status().await;
            let conflicts = |theirs: &Status| {
                let clusters = own.cluster_id.zip(theirs.cluster_id.as_ref());
                clusters.is_some_and(|(own, theirs)| own.to_string() != *theirs)
                    || (theirs.last_log_term, theirs.last_log_index)
                        > (own.last_log_term.0, own.last_log_index.0)
            };
            let views = client.status_of_all().await;
            if views.iter().all(|view| view.status.as_ref().is_ok_and(|status| !conflicts(status))) {
                // Ignore the error: the loop retries until there is a leader.
                let _ = node.lead_alone().await;
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Returns the reason to stop a node whose cluster has no leader while `--join` leads to another cluster.
/// Returns `None` once its own cluster has a leader: then the node stays in it, whatever `--join` says.
async fn detect_other_cluster(node: &Node, own: ClusterId) -> Option<String> {
    let config = node.config();
    let client = status_client(node)?;
    let max_wait = config.timing.election_timeout_max * MAX_LEADERLESS_TIMEOUTS;
    let began = Instant::now();
    let mut members = node.subscribe_members();
    while node.status().await.leader_id.is_none() {
        let views = client.status_of_all().await.into_iter();
        let clusters = views.filter_map(|view| {
            let status = view.status.ok()?;
            Some((view.endpoint, status.node_id, status.cluster_id?))
        });
        let (same, others): (Vec<_>, Vec<_>) =
            clusters.partition(|(_, _, theirs)| *theirs == own.to_string());
        for (peer, address) in
            same.iter().filter_map(|(address, peer, _)| Some((NodeId::new(peer).ok()?, address)))
        {
            // The log may have the address that this member had before it moved.
            let discovered = Input::AddressDiscovered { peer, address: address.clone() };
            // Ignore the error: the node has stopped.
            let _ = node.inbox().send(discovered).await;
        }
        match others.first() {
            Some((endpoint, _, theirs)) if same.is_empty() && began.elapsed() >= max_wait => {
                let data = config.storage.directory().map_or("memory".into(), Path::to_string_lossy);
                let join = config.setting_names.join;
                return Some(format!(
                    "the data in {data} belongs to cluster {own}, which has no leader, but {join} names \
                     cluster {theirs}, at {endpoint}. Check which of the two has the data that you want. To \
                     keep this data, start without {join}, and start its other members. To join the cluster \
                     at {endpoint} instead, move {data} away and start again: the node gets its data from \
                     there"
                ));
            }
            _ => {}
        }
        tokio::select! {
            () = tokio::time::sleep(RETRY_INTERVAL) => {}
            // The node has stopped.
            changed = members.changed() => if changed.is_err() { return None },
        }
    }
    None
}

/// How long to search for a member that responds.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Retries until the cluster has added this node, or this node stops. The request is idempotent: the cluster
/// continues the change that it has begun.
async fn request_until_added(node: Node) {
    let config = node.config();
    let wanted = NewMember {
        node_id: config.node_id.to_string(),
        address: config.advertised(),
        ..NewMember::default()
    };
    let client = match client(&node, config.join.clone(), JOIN_TIMEOUT) {
        Ok(client) => client,
        // Cannot happen: the addresses were checked before the node started.
        Err(error) => return tracing::error!(%error, "cannot ask the cluster to add this node"),
    };
    let mut members = node.subscribe_members();
    let mut last_error = String::new();
    while members.borrow_and_update().configuration_index.0 == 0 {
        let pause = match request_membership(&node, &client, &wanted).await {
            Ok(()) => return tracing::info!(address = wanted.address, "the cluster has added this node"),
            Err(error) if error.reason() == Some(FailureReason::StartedAsSingle) => {
                tracing::info!(address = wanted.address, "the cluster has added this node as a learner");
                JOIN_TIMEOUT
            }
            Err(error) => {
                let error = refusal(&client, &wanted, &error, config.setting_names).await;
                if error != last_error {
                    tracing::warn!(error, "the cluster has not added this node yet");
                    *node.shared.join_state.refusal.lock() = Some(error.clone());
                    last_error = error;
                }
                RETRY_INTERVAL
            }
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            // The node has stopped.
            changed = members.changed() => if changed.is_err() { return },
        }
    }
}

/// Sends the request to those of `all` nodes that have a leader. Any other would hold it until its timeout,
/// for example a node that is waiting to join too.
async fn request_membership(node: &Node, all: &Client, wanted: &NewMember) -> Result<(), ClientError> {
    let views = all.with_timeout(PROBE_TIMEOUT).status_of_all().await.into_iter();
    let led = views.filter(|view| view.status.as_ref().is_ok_and(|status| status.leader_id.is_some()));
    let endpoints: Vec<String> = led.map(|view| view.endpoint).collect();
    let client = if endpoints.is_empty() {
        // The error then says what is wrong.
        all.with_timeout(CONNECT_TIMEOUT)
    } else {
        client(node, endpoints, JOIN_TIMEOUT)?
    };
    match &node.config().replace {
        Some(old) => replace(node, &client, wanted, old.as_str()).await,
        None => client.add_member(wanted).await.map(drop),
    }
}

/// Takes the place of a failed voter, which may have this node's name.
async fn replace(node: &Node, cluster: &Client, wanted: &NewMember, old: &str) -> Result<(), ClientError> {
    let members = cluster.members().await?.members;
    let member = |id: &str| members.iter().find(|member| member.node_id == id);
    let is_added = member(&wanted.node_id).is_some_and(|own| own.address == wanted.address);
    if let Some(Member { address, .. }) = member(old).filter(|_| !is_added) {
        if is_running(node, &members, old).await? {
            let replace = node.config().setting_names.replace;
            return Err(ClientError::InvalidInput(format!(
                "{replace} names {old}, which still runs at {address}. Stop it, or correct the name"
            )));
        }
        if old == wanted.node_id {
            cluster.remove_member(old, false).await?;
        }
    }
    let replaces = (!is_added && old != wanted.node_id).then(|| old.to_owned());
    cluster.add_member(&NewMember { replaces, ..wanted.clone() }).await.map(drop)
}

/// Whether the leader hears a member, or the member responds to this node. A member that only this host
/// cannot reach is not dead.
async fn is_running(node: &Node, members: &[Member], id: &str) -> Result<bool, ClientError> {
    // Without TLS, a client sends its token only to its endpoints, so all members must be endpoints.
    let addresses = members.iter().map(|member| member.address.clone());
    let endpoints = addresses.filter(|address| !address.is_empty()).collect();
    let cluster = client(node, endpoints, PROBE_TIMEOUT)?.cluster_status().await;
    cluster.observations().is_member_running(id).ok_or_else(|| {
        let replace = node.config().setting_names.replace;
        ClientError::InvalidInput(format!(
            "{replace} cannot ask the leader whether {id} still runs, because no leader responds. Check that \
             this host reaches all running members"
        ))
    })
}

/// Describes why the cluster did not add this node. A member may have its name: a host that this one
/// replaces, or one that still runs.
async fn refusal(client: &Client, wanted: &NewMember, error: &ClientError, names: &SettingNames) -> String {
    let SettingNames { tls_ca, tls_cert, tls_key, replace, .. } = names;
    let members = match error {
        ClientError::Problem { reason: Some(FailureReason::TlsRequired), .. } => {
            return format!(
                "the cluster speaks TLS only: start this node with a certificate from the cluster's CA (see \
                 {tls_ca}, {tls_cert} and {tls_key})"
            );
        }
        ClientError::Problem { status: 409, .. } => client.members().await.ok(),
        _ => None,
    };
    let is_namesake = |member: &Member| member.node_id == wanted.node_id && member.address != wanted.address;
    let namesake = members.and_then(|members| members.members.into_iter().find(is_namesake));
    let Some(Member { node_id, address, .. }) = namesake else { return error.to_string() };
    format!(
        "{node_id} is a member already, at {address}. Give this node a name of its own. If that host is \
         permanently lost, also give it {replace} {node_id}"
    )
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::NodeBuilder;
    use crate::machine::Machine;
    use crate::node::tests::alone;
    use crate::settings::access::{Access, AccessMode};
    use crate::settings::config::Storage;

    #[tokio::test]
    async fn a_refused_token_is_followed_by_the_next_at_once() {
        let directory = tempfile::tempdir().unwrap();
        let start = |name: &str, tokens: &str| {
            let file = directory.path().join(name);
            std::fs::write(&file, tokens).unwrap();
            let access = Access { token_file: Some(file), mode: AccessMode::Required };
            NodeBuilder::new(Config { access, ..alone(Storage::Ephemeral) }).start(Machine::store()).unwrap()
        };
        let cluster = start("new", "the-new-token-of-all");
        let asked =
            ClientConfig { endpoints: vec![cluster.config().advertised()], ..ClientConfig::default() };
        let wanted = NewMember {
            node_id: "n2".to_owned(),
            address: "127.0.0.1:1".to_owned(),
            learner: true,
            ..NewMember::default()
        };
        let both = start("both", "the-old-token-of-all\nthe-new-token-of-all");
        let old = both.authenticator().own_tokens()[..1].to_vec();
        let client_with_old = Client::over(asked.clone(), both.connector().clone(), old).unwrap();
        let refused = client_with_old.add_member(&wanted).await.unwrap_err();
        assert_matches!(refused, ClientError::Problem { status: 401, .. });
        let client = client(&both, asked.endpoints, asked.timeout).unwrap();
        client.add_member(&wanted).await.unwrap();
        let views = client.status_of_all().await;
        assert!(views.iter().all(|view| view.status.is_ok()), "{views:?}");
        for node in [cluster, both] {
            node.stop().await;
            node.join_threads().await;
        }
    }
}

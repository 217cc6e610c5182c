//! Merges the diagnoses of all nodes. Each knows something that the others do not: only the leader hears from
//! all members, and only a node itself knows that its disk is slow.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use serde::Deserialize as _;
use serde_json::Value;
use tokio::time::Instant;

use super::{
    Client, ClientError, Explanation, Member, NodeView, Observations, Status, Verdict, spawn_all, wire,
};

/// How long the other nodes may take once one has responded. The addresses that members use among themselves
/// may be unreachable from here.
const OTHER_NODES_TIMEOUT: Duration = Duration::from_secs(2);

const WHY_PATH: &str = "/api/why";

/// The status of all nodes of a cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClusterStatus {
    /// The client's endpoints, in their order.
    pub endpoints: Vec<NodeView>,
    /// The members that are not among them.
    pub other_members: Vec<NodeView>,
    /// The complete responses by address. They have more fields than [`Status`].
    pub documents: BTreeMap<String, Value>,
}

impl ClusterStatus {
    /// Returns the verdict on the cluster.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        self.observations().verdict()
    }

    /// The statuses of the nodes that responded.
    #[doc(hidden)]
    pub fn observations(&self) -> Observations<'_> {
        self.responses().map(|(_, status)| status).collect()
    }

    /// Checks that the endpoints have one cluster ID. The other members do not count, because the address of
    /// a dead one may have been reused.
    ///
    /// # Errors
    /// `InvalidInput`, with the endpoints of each cluster.
    #[doc(hidden)]
    pub fn check_single_id(&self) -> Result<(), ClientError> {
        self.check_single_id_among(|_| true)
    }

    fn check_single_id_among(&self, counts: impl Fn(&Status) -> bool) -> Result<(), ClientError> {
        let mut found: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for NodeView { endpoint, status } in &self.endpoints {
            if let Ok(status) = status
                && let Some(cluster_id) = &status.cluster_id
                && counts(status)
            {
                found.entry(cluster_id).or_default().push(endpoint);
            }
        }
        if found.len() < 2 {
            return Ok(());
        }
        let clusters: Vec<_> = found.iter().map(|(id, at)| format!("{id} at {}", at.join(","))).collect();
        Err(ClientError::InvalidInput(format!(
            "the endpoints belong to different clusters: {}. Give the endpoints of only one cluster. If the \
             nodes should be one cluster, stop those with the unwanted data, move their data directories \
             aside, and start them with --join",
            clusters.join(" and ")
        )))
    }

    fn responses(&self) -> impl Iterator<Item = (&str, &Status)> {
        let views = self.endpoints.iter().chain(&self.other_members);
        views.filter_map(|view| Some((view.endpoint.as_str(), view.status.as_ref().ok()?)))
    }
}

impl Client {
    /// Asks all endpoints for their status, and then the other members, which get at most two seconds.
    pub async fn cluster_status(&self) -> ClusterStatus {
        let mut documents = BTreeMap::new();
        let endpoints = self.collect_statuses(&Vec::from_iter(self.endpoints()), &mut documents).await;
        let cluster = ClusterStatus { endpoints, other_members: Vec::new(), documents: BTreeMap::new() };
        let mut missing = Vec::new();
        for Member { node_id, address, .. } in cluster.observations().members() {
            if !address.is_empty()
                && cluster.responses().all(|(_, status)| status.node_id != *node_id)
                && self.endpoints().all(|endpoint| endpoint != address)
            {
                missing.push(address.as_str());
            }
        }
        let client = self.with_timeout(self.timeout.min(OTHER_NODES_TIMEOUT));
        let other_members = client.collect_statuses(&missing, &mut documents).await;
        ClusterStatus { other_members, documents, ..cluster }
    }

    /// As [`Client::status_at`], and adds the complete responses to `documents`.
    pub(super) async fn collect_statuses(
        &self,
        addresses: &[&str],
        documents: &mut BTreeMap<String, Value>,
    ) -> Vec<NodeView> {
        let requests = addresses.iter().map(|&address| {
            let client = self.clone();
            let endpoint = address.to_owned();
            async move { (client.report_of_member::<Value>(&endpoint, "/api/status").await, endpoint) }
        });
        let views = spawn_all(requests.collect()).await.into_iter().map(|(response, endpoint)| {
            let status = response.and_then(|document| {
                let status = Status::deserialize(&document);
                documents.insert(endpoint.clone(), document);
                status.map_err(|error| wire::unreadable(&endpoint, error))
            });
            NodeView { endpoint, status }
        });
        views.collect()
    }

    /// Checks that the statuses are from one cluster, so that a verdict on them means something.
    ///
    /// # Errors
    /// `InvalidInput` if the endpoints belong to two clusters that both have a leader, or if a member runs
    /// twice: copies of a cluster have the same ID. Different address lists prove nothing, because of
    /// proxies.
    #[doc(hidden)]
    pub async fn check_single_cluster(&self, cluster: &ClusterStatus) -> Result<(), ClientError> {
        let observations = cluster.observations();
        cluster.check_single_id_among(|status| observations.leader_of(status).is_some())?;
        let mut known: Vec<&Status> = cluster.responses().map(|(_, status)| status).collect();
        let runs_elsewhere = |member: &&Member| {
            let mut named = known.iter().filter(|status| status.node_id == member.node_id);
            named.any(|status| own_address(status).is_some_and(|own| own != member.address))
        };
        let listed = known.iter().flat_map(|status| &status.members).filter(runs_elsewhere);
        let addresses: BTreeSet<&str> = listed.map(|member| member.address.as_str()).collect();
        let client = self.with_timeout(self.timeout.min(OTHER_NODES_TIMEOUT));
        let views = client.status_at(&Vec::from_iter(addresses)).await;
        known.extend(views.iter().filter_map(|view| view.status.as_ref().ok()));
        let mut seen = BTreeMap::new();
        for status in known {
            let Some(address) = own_address(status) else { continue };
            let earlier = seen.insert((&status.cluster_id, &status.node_id), address);
            if let Some(other) = earlier
                && other != address
            {
                return Err(ClientError::InvalidInput(format!(
                    "these nodes belong to two copies of a cluster: {} runs at both {other} and {address}. \
                     Give the endpoints of only one copy",
                    status.node_id
                )));
            }
        }
        Ok(())
    }

    /// Explains what is wrong, as seen by all nodes that respond. If there is a quorum, the summary is that
    /// of a node that belongs to it.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn why(&self) -> Result<Explanation, ClientError> {
        Ok(self.diagnose().await?.0)
    }

    /// Returns what [`Client::why`] finds as JSON.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn why_document(&self) -> Result<String, ClientError> {
        let known = self.why().await?;
        serde_json::to_string(&known).map_err(|error| ClientError::System(error.to_string()))
    }

    /// As [`Client::why`], with the verdict on which the explanation is based.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn diagnose(&self) -> Result<(Explanation, Verdict), ClientError> {
        let began = Instant::now();
        let first: Explanation = self.report(WHY_PATH).await?;
        // Divide the remaining time among three rounds of requests: for the status of the endpoints, for that
        // of the other members, and for the explanations.
        let per_round = self.timeout.saturating_sub(began.elapsed()) / 3;
        let client = self.with_timeout(per_round.min(OTHER_NODES_TIMEOUT));
        let cluster = client.cluster_status().await;
        let mut requests = Vec::new();
        for (address, status) in cluster.responses() {
            requests.push(client.explain_member(address, status.clone()));
        }
        let nodes = join_all(requests).await;
        Ok(merge(&nodes, first))
    }

    /// Asks a node for its explanation, and updates the problems in its status.
    async fn explain_member(&self, address: &str, mut status: Status) -> (Status, Option<Explanation>) {
        let explanation = self.report_of_member::<Explanation>(address, WHY_PATH).await.ok();
        if let Some(explanation) = &explanation {
            status.problems.clone_from(&explanation.reasons);
        }
        (status, explanation)
    }
}

/// The address that a working member advertises.
fn own_address(status: &Status) -> Option<&str> {
    let own = status.members.iter().find(|member| member.node_id == status.node_id)?;
    (status.failed.is_none() && status.cluster_id.is_some()).then_some(&own.address)
}

/// Merges the nodes' explanations. `first` is used if there are none.
fn merge(nodes: &[(Status, Option<Explanation>)], first: Explanation) -> (Explanation, Verdict) {
    let observations: Observations<'_> = nodes.iter().map(|(status, _)| status).collect();
    let verdict = observations.verdict();
    let majority = nodes.iter().filter(|(status, _)| !verdict.is_in_minority(status));
    let mut explanations = majority.filter_map(|(_, explanation)| explanation.as_ref());
    let Some(main) = explanations.clone().next() else { return (first, verdict) };
    let reasons = observations.problems();
    let informed = explanations.find(|explanation| !explanation.reasons.is_empty());
    let (summary, headline) = match (informed, &verdict.leader_id, reasons.first()) {
        (Some(informed), ..) => (informed.summary.clone(), informed.headline.clone()),
        (None, Some(leader), Some(reason)) => {
            let headline = format!("{leader} leads, but there is a problem");
            (format!("{headline}: {}", reason.detail), Some(headline))
        }
        (None, ..) => (main.summary.clone(), None),
    };
    (Explanation { ok: main.ok && verdict.has_quorum, summary, headline, reasons }, verdict)
}

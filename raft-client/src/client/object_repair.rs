//! Sends the repair of an object to the member whose state the others take.

use std::time::Duration;

use hyper::Method;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Client, ClientError, NodeView, Shared};

/// How long an unresponsive endpoint can delay the search for that member.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of a repair.
#[derive(Debug, Deserialize, Serialize)]
pub struct RepairedObject {
    success: bool,
    /// The members whose replica was replaced.
    pub replaced: Vec<String>,
    /// The members that were unavailable.
    pub unchecked: Vec<String>,
}

impl Client {
    /// Makes the replicas of an object take the state of the member `from`.
    ///
    /// # Errors
    /// See [`ClientError`]; `InvalidInput` if no such member responds.
    pub async fn repair_object(&self, name: &str, from: &str) -> Result<RepairedObject, ClientError> {
        let member = self.only_member(from).await?;
        member.send_admin(Method::POST, "/api/repair", json!({ "object": name, "from": from })).await
    }

    /// Returns a client that sends requests only to the member with this ID.
    ///
    /// # Errors
    /// See [`ClientError`]; `InvalidInput` if no such member responds.
    pub async fn only_member(&self, member: &str) -> Result<Client, ClientError> {
        let address = self.with_timeout(self.timeout.min(SEARCH_TIMEOUT)).address_of(member).await?;
        let endpoints = &self.shared.endpoints;
        self.only(&address).or_else(|_| {
            let only = vec![endpoints.reported(&address)?];
            let shared = Shared::new(only, endpoints.connector.clone(), Vec::new(), self.timeout);
            Ok(Client { shared, ..self.clone() })
        })
    }

    async fn address_of(&self, member: &str) -> Result<String, ClientError> {
        // Another cluster may use the address of a member that has stopped.
        let cluster_id = self.status().await?.cluster_id;
        let cluster = self.cluster_status().await;
        cluster.check_single_id()?;
        let is_it = |view: &NodeView| {
            view.status.as_ref().is_ok_and(|it| it.node_id == member && it.cluster_id == cluster_id)
        };
        let found = cluster.endpoints.into_iter().chain(cluster.other_members).find(is_it);
        found.map(|view| view.endpoint).ok_or_else(|| {
            ClientError::InvalidInput(format!(
                "no member {member:?} responds: check its name and that it runs, and add its address to the \
                 endpoints"
            ))
        })
    }
}

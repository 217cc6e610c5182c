//! Merges the diagnoses of all nodes. Each knows something that the others do not: only the leader hears from
//! all members, and only a node itself knows that its disk is slow.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{Client, ClientError, Explanation, wire};

/// How long the other nodes may take once one has responded.
const OTHER_NODES_TIMEOUT: Duration = Duration::from_millis(500);

const WHY_PATH: &str = "/api/why";

impl Client {
    /// Explains what is wrong, as seen by all nodes that respond. The summary is that of the first one,
    /// unless only others know of a problem.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn why(&self) -> Result<Explanation, ClientError> {
        let mut requests = JoinSet::new();
        for endpoint in self.endpoints().map(str::to_owned).filter(|_| self.endpoints().count() > 1) {
            let client = self.clone();
            requests.spawn(async move { client.send_to(&endpoint, WHY_PATH).await });
        }
        let mut known: Explanation = self.report(WHY_PATH).await?;
        let rest = async {
            while let Some(response) = requests.join_next().await {
                if let Ok(Ok(response)) = response
                    && let Ok(other) = wire::report(&response)
                {
                    known.add(other);
                }
            }
        };
        // Ignore the error: the first node says which of the others are unavailable.
        let _ = timeout(OTHER_NODES_TIMEOUT, rest).await;
        Ok(known)
    }

    /// Returns what [`Client::why`] finds as JSON.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn why_document(&self) -> Result<String, ClientError> {
        let known = self.why().await?;
        serde_json::to_string(&known).map_err(|error| ClientError::System(error.to_string()))
    }
}

impl Explanation {
    /// Adds what only another node knows.
    fn add(&mut self, other: Explanation) {
        if self.reasons.is_empty() && !other.reasons.is_empty() {
            self.summary = other.summary;
        }
        for reason in other.reasons {
            let is_same =
                |known: &super::Reason| (&known.code, &known.node_id) == (&reason.code, &reason.node_id);
            if !self.reasons.iter().any(is_same) {
                self.reasons.push(reason);
            }
        }
    }
}

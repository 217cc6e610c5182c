//! Asks all nodes what is wrong. Each knows something that the others do not: only the leader hears from all
//! members, and only a node itself knows that its disk is slow.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{Client, ClientError, Explanation, wire};

/// How long the other nodes may take once one has answered.
const REST: Duration = Duration::from_millis(500);

const WHY: &str = "/api/why";

impl Client {
    /// Explains what is wrong, as seen by all nodes that answer. The summary is that of the first one, unless
    /// only others know of a problem.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn why(&self) -> Result<Explanation, ClientError> {
        let mut asking = JoinSet::new();
        for endpoint in self.endpoints().map(str::to_owned).filter(|_| self.endpoints().count() > 1) {
            let client = self.clone();
            asking.spawn(async move { client.ask_one(&endpoint, WHY).await });
        }
        let mut known: Explanation = self.report(WHY).await?;
        let rest = async {
            while let Some(answer) = asking.join_next().await {
                if let Ok(Ok(answer)) = answer
                    && let Ok(other) = wire::report(&answer)
                {
                    known.add(other);
                }
            }
        };
        // Ignore the error: the first node says which of the others are away.
        let _ = timeout(REST, rest).await;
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

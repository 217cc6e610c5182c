//! The readiness check: whether clients may be sent to this node, and whether a rolling restart may continue.

use std::time::{Duration, Instant};

use super::availability::Unavailable;
use super::object_requests::check_not_halted;
use super::timeouts::within;
use super::{AuthorizedNode, Node, ReadOptions};
use crate::api::error::RequestError;

/// Longer timeouts are reduced to this, so that clocks can represent the deadline.
const MAX_TIMEOUT: Duration = Duration::from_hours(100 * 365 * 24);

/// Why a node is not ready.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unready {
    /// It cannot serve requests.
    #[error(transparent)]
    Request(RequestError),
    /// It is meant to be a voter, but cannot vote yet.
    #[error("{0}")]
    WithoutVote(String),
    /// Its default object does not respond, or an object is still replaying the log.
    #[error("{0}")]
    Stuck(String),
    /// It is in another cluster than its peers.
    #[error("{0}")]
    Apart(String),
    /// Its log is no longer at its path.
    #[error("{0}")]
    DataGone(String),
}

impl AuthorizedNode {
    pub(crate) async fn check_ready(&self, timeout: Duration, checks_objects: bool) -> Result<(), Unready> {
        if self.node.drain_reason().is_some() {
            return Err(Unready::Request(RequestError::ShuttingDown));
        }
        let timeout = timeout.min(MAX_TIMEOUT);
        let began = Instant::now();
        if checks_objects {
            self.check_default_object().await?;
        }
        if self.node.unavailable() == Some(Unavailable::DirectoryGone)
            && let Some(gone) = self.explain().await.reasons.iter().find(|reason| reason.code == "data_gone")
        {
            return Err(Unready::DataGone(format!("{}. {}", gone.detail, gone.advice)));
        }
        if self.node.unavailable().is_some_and(Unavailable::is_separate) {
            return Err(Unready::Apart(self.explain().await.summary));
        }
        let options = ReadOptions { timeout: Some(timeout), ..ReadOptions::default() };
        self.node.catch_up(options).await.map_err(Unready::Request)?;
        if checks_objects {
            self.check_objects(timeout.saturating_sub(began.elapsed())).await?;
        }
        let mut awaits_vote = self.node.shared.join_state.awaits_vote.subscribe();
        let rest = timeout.saturating_sub(began.elapsed());
        let votes = matches!(within(rest, awaits_vote.wait_for(|awaits| !awaits)).await, Some(Ok(_)));
        let mut unavailable = self.node.shared.unavailable.subscribe();
        let rest = timeout.saturating_sub(began.elapsed());
        let serves = matches!(within(rest, unavailable.wait_for(Option::is_none)).await, Some(Ok(_)));
        if votes && serves { Ok(()) } else { Err(Unready::WithoutVote(self.explain().await.summary)) }
    }

    async fn check_default_object(&self) -> Result<(), Unready> {
        let Some(object) = self.node.objects().default_object() else { return Ok(()) };
        if object.blocks_reads() {
            return Err(Unready::Stuck(self.explain().await.summary));
        }
        check_not_halted(object).map_err(Unready::Request)
    }

    async fn check_objects(&self, timeout: Duration) -> Result<(), Unready> {
        let began = Instant::now();
        self.node.catch_up_objects(timeout).await.map_err(Unready::Request)?;
        if let Some(object) = self.node.await_replay(timeout.saturating_sub(began.elapsed())).await {
            check_not_halted(object).map_err(Unready::Request)?;
            return Err(Unready::Stuck(format!("the object {} has not replayed the log yet", object.name())));
        }
        self.check_default_object().await
    }
}

impl Node {
    /// Returns once this node can serve reads and writes, and votes if it is to vote: it has a leader, and
    /// has applied everything that was acknowledged before the call. Before it votes, the cluster may need
    /// every other voter, so none of them may be restarted. `GET /readyz` asks the same.
    ///
    /// After a start, every object must first restore its snapshot and replay the log, or heal. From then
    /// on, this does not wait for one that is slow, or for a shared one that hangs or is halted.
    ///
    /// # Errors
    /// The reason why that does not happen in time.
    pub async fn ready(&self, timeout: Duration) -> Result<(), Unready> {
        let ready = self.as_root().check_ready(timeout, true).await;
        if ready.is_err() {
            // A stopped node fails at once, so a loop that retries this could not be cancelled.
            tokio::task::yield_now().await;
        }
        ready
    }
}

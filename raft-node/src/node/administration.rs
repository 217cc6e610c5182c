//! Tasks of an operator: leadership transfers, membership changes and snapshots. Any node accepts them.

use std::time::{Duration, Instant};

use raft_core::consensus::ChangeRefused;
use raft_core::replica::{Refused, Reply, Task, TaskRefused, TaskResult};
use raft_core::types::{LogIndex, NodeId};

use super::availability::Unavailable;
use super::requests::refusal;
use super::{
    Change, Consistency, Input, Node, NodeReply, ReadOptions, Snapshot, Transferred, sleep,
    unexpected_response,
};
use crate::api::error::RequestError;

/// How soon a local snapshot is requested again while the replica is busy with another.
const SNAPSHOT_RETRY: Duration = Duration::from_millis(50);

impl Node {
    /// Transfers leadership (dissertation §3.10) to the voter `to`, or without one to the voter with the most
    /// complete log. Returns once another leader is known, or at once if `to` already leads.
    ///
    /// # Errors
    /// See [`RequestError`]. `Declined` means that the leader keeps leading, and says why, or that another
    /// server was elected. After `TaskUnknown`, the outcome is unknown.
    pub async fn transfer(
        &self,
        to: Option<NodeId>,
        timeout: Option<Duration>,
    ) -> Result<Transferred, RequestError> {
        // The replica would take this as permission to lead alone, perhaps from a rolled-back disk.
        if to.as_ref() == Some(&self.config().node_id) && self.may_be_waiting_for_cluster() {
            return Err(Unavailable::NotAdmitted.error(self));
        }
        match self.administer(Task::Transfer { to }, timeout).await? {
            TaskResult::Transferred { leader, term } => Ok(Transferred { leader_id: leader, term }),
            other => Err(unexpected_response(other)),
        }
    }

    /// Whether this node was started with `--join`, and is not admitted or has yet to read its members.
    fn may_be_waiting_for_cluster(&self) -> bool {
        let is_unconfirmed = self.unavailable() == Some(Unavailable::NotAdmitted)
            || self.members().configuration_index == LogIndex::ZERO;
        !self.config().join.is_empty() && is_unconfirmed
    }

    /// Lets the only voter lead, although it was started with `--join`.
    pub(super) async fn lead_alone(&self) -> Result<(), RequestError> {
        self.administer(Task::Transfer { to: Some(self.config().node_id.clone()) }, None).await.map(drop)
    }

    /// Changes the members (paper §6). Returns the log index of the configuration in force, once the whole
    /// change is committed. A server that is added as a voter can vote by then. If the same change is already
    /// in progress, this waits for it.
    ///
    /// # Errors
    /// See [`RequestError`]. `Declined` means that the leader did not begin the change, or that another
    /// change reverted it. After `TaskUnknown`, the outcome is unknown, and the change may still continue.
    /// After `PromotionHeld`, it continues once the only voter has restarted.
    pub async fn change_members(
        &self,
        change: Change,
        timeout: Option<Duration>,
    ) -> Result<LogIndex, RequestError> {
        let is_member = |id: &NodeId| self.members().members.iter().any(|member| member.node_id == *id);
        let removes_member = matches!(&change, Change::Remove { id, .. } if is_member(id));
        let term = self.leader().term;
        match self.await_change(change, timeout).await {
            Ok(TaskResult::Changed { index }) => Ok(index),
            Ok(other) => Err(unexpected_response(other)),
            // The response of a leader that removes itself can be lost. The replica then retries with the
            // next leader, which no longer has that member.
            Err(RequestError::Declined(TaskRefused::Change(ChangeRefused::NoSuchMember { .. })))
                if removes_member && self.leader().term > term =>
            {
                Ok(self.members().configuration_index)
            }
            Err(error) => Err(error),
        }
    }

    /// Waits until a change is complete, or cannot complete before the only voter has restarted.
    async fn await_change(
        &self,
        change: Change,
        timeout: Option<Duration>,
    ) -> Result<TaskResult, RequestError> {
        let new_voter = match &change {
            Change::Add { id, learner_only: false, .. } | Change::Promote { id } => Some(id.clone()),
            _ => None,
        };
        let result = self.administer(Task::Change(change), timeout);
        let Some(id) = new_voter else { return result.await };
        tokio::select! {
            biased;
            result = result => result,
            held = Box::pin(self.until_promotion_is_held(&id)) => Err(held),
        }
    }

    /// Makes all nodes take a snapshot (paper §7) that contains at least everything acknowledged before this
    /// call. Returns once the leader has its snapshot on disk.
    ///
    /// # Errors
    /// See [`RequestError`]. `Declined` means that the leader cannot write a snapshot, or that the state
    /// machine does not support them. After `TaskUnknown`, the outcome is unknown.
    pub async fn snapshot(&self, timeout: Option<Duration>) -> Result<Snapshot, RequestError> {
        if self.unavailable() == Some(Unavailable::DirectoryGone) {
            return self.local_snapshot(Consistency::Linearizable, timeout).await;
        }
        self.request_snapshot(timeout).await
    }

    /// Takes a snapshot on a node whose data directory is gone. The replica then does not involve the leader.
    pub(super) async fn local_snapshot(
        &self,
        consistency: Consistency,
        timeout: Option<Duration>,
    ) -> Result<Snapshot, RequestError> {
        let begun = Instant::now();
        let left = || timeout.unwrap_or(self.config().request_timeout).saturating_sub(begun.elapsed());
        self.catch_up(ReadOptions { consistency, timeout }).await?;
        loop {
            match self.request_snapshot(Some(left())).await {
                Err(RequestError::Overloaded) if left() > SNAPSHOT_RETRY => sleep(SNAPSHOT_RETRY).await,
                result => return result,
            }
        }
    }

    async fn request_snapshot(&self, timeout: Option<Duration>) -> Result<Snapshot, RequestError> {
        match self.administer(Task::Snapshot, timeout).await? {
            TaskResult::SnapshotTaken { index, bytes, took } => Ok(Snapshot { index, bytes, took }),
            other => Err(unexpected_response(other)),
        }
    }

    async fn administer(&self, task: Task, timeout: Option<Duration>) -> Result<TaskResult, RequestError> {
        let deadline = self.deadline(timeout);
        self.check_can_forward()?;
        let response = self.send(|respond| Input::Administer { task, deadline, respond: respond.into() })?;
        match response.await.or(Err(RequestError::TaskUnknown))? {
            NodeReply { reply: Reply::Administered(done), .. } => Ok(done),
            NodeReply { reply: Reply::Declined(why), .. } => Err(RequestError::Declined(why)),
            NodeReply { reply: Reply::Refused(Refused::Unknown), .. } => Err(RequestError::TaskUnknown),
            result @ NodeReply { reply: Reply::Refused(_), .. } => Err(refusal(result)),
            result => Err(unexpected_response(result.reply)),
        }
    }
}

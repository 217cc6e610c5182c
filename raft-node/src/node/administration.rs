//! Tasks of an operator: leadership transfers, membership changes and snapshots. Any node accepts them.

use std::time::Duration;

use raft_core::replica::{Administered, Refused, Reply, Task};
use raft_core::types::{LogIndex, NodeId};

use super::asking::refusal;
use super::{Answer, Change, Input, Node, Snapshot, Transferred, misfit};
use crate::api::error::RequestError;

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
        match self.administer(Task::Transfer { to }, timeout).await? {
            Administered::Transferred { leader, term } => Ok(Transferred { leader_id: leader, term }),
            other => Err(misfit(other)),
        }
    }

    /// Changes the members (paper §6). Returns the log index of the configuration in force, once the whole
    /// change is committed. A server that is added as a voter can vote by then. If the same change is already
    /// under way, this waits for it.
    ///
    /// # Errors
    /// See [`RequestError`]. `Declined` means that the leader did not begin the change, or that another
    /// change reverted it. After `TaskUnknown`, the outcome is unknown, and the change may still go on.
    pub async fn change_members(
        &self,
        change: Change,
        timeout: Option<Duration>,
    ) -> Result<LogIndex, RequestError> {
        match self.administer(Task::Change(change), timeout).await? {
            Administered::Changed { index } => Ok(index),
            other => Err(misfit(other)),
        }
    }

    /// Makes all nodes take a snapshot (paper §7) that contains at least everything acknowledged before this
    /// call. Returns once the leader has its snapshot on disk.
    ///
    /// # Errors
    /// See [`RequestError`]. `Declined` means that the leader cannot write a snapshot, or that the state
    /// machine does not support them. After `TaskUnknown`, the outcome is unknown.
    pub async fn snapshot(&self, timeout: Option<Duration>) -> Result<Snapshot, RequestError> {
        match self.administer(Task::Snapshot, timeout).await? {
            Administered::SnapshotTaken { index, bytes, took } => Ok(Snapshot { index, bytes, took }),
            other => Err(misfit(other)),
        }
    }

    async fn is_removed(&self) -> bool {
        let is_listed = self.members().members.iter().any(|member| member.node_id == self.config().node_id);
        let seems_member = is_listed && self.leader().leader_id.is_some();
        !seems_member && self.explain().await.reasons.iter().any(|reason| reason.code == "removed")
    }

    async fn administer(&self, task: Task, timeout: Option<Duration>) -> Result<Administered, RequestError> {
        let deadline = self.deadline(timeout);
        // A former member would wait in vain for a leader, and tasks have long time limits.
        if self.is_removed().await {
            let reason = format!("{} was removed from the cluster: ask a member", self.config().node_id);
            return Err(RequestError::NoLeader { reason });
        }
        let asked = self.send(|respond| Input::Administer { task, deadline, respond: respond.into() })?;
        match asked.await.or(Err(RequestError::TaskUnknown))? {
            Answer { reply: Reply::Administered(done), .. } => Ok(done),
            Answer { reply: Reply::Declined(why), .. } => Err(RequestError::Declined(why)),
            Answer { reply: Reply::Refused(Refused::Unknown), .. } => Err(RequestError::TaskUnknown),
            answer @ Answer { reply: Reply::Refused(_), .. } => Err(refusal(answer)),
            answer => Err(misfit(answer.reply)),
        }
    }
}

//! Leadership transfer (dissertation §3.10).

use serde::{Deserialize, Serialize};

use super::{Consensus, RoleState};
use crate::message::Message;
use crate::notice::Role;
use crate::task::TaskRefused;
use crate::types::{LogIndex, NodeId, Term, Time};

/// A transfer in progress. The leader accepts no commands until the transfer succeeds or the deadline passes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LeaderTransfer {
    pub(super) target: NodeId,
    pub(super) is_notified: bool,
    pub(super) deadline: Time,
}

impl Consensus {
    /// Starts to transfer leadership, and returns the target: the named voter, or else the connected voter
    /// that has applied the most. If a server was already told to start an election, it stays the target,
    /// because two candidates would split the vote.
    ///
    /// # Panics
    /// When this server does not lead.
    pub(crate) fn begin_transfer(
        &mut self,
        to: Option<&NodeId>,
        deadline: Time,
    ) -> Result<NodeId, TaskRefused> {
        if let Some(node_id) = to.filter(|to| !self.configuration().contains(to)).cloned() {
            return Err(TaskRefused::NoSuchMember { node_id });
        }
        if let Some(node_id) = to.filter(|to| !self.configuration().is_voter(to)).cloned() {
            return Err(TaskRefused::NotAVoter { node_id });
        }
        let RoleState::Leader(leadership) = &mut self.role else { unreachable!("only a leader transfers") };
        if let Some(transfer) = leadership.transfer.as_mut().filter(|transfer| transfer.is_notified) {
            transfer.deadline = deadline;
            return Ok(transfer.target.clone());
        }
        let current = self.configurations.current();
        let is_eligible = |id: &NodeId| to.is_none_or(|to| to == id) && current.is_voter(id);
        let there = leadership
            .progress
            .iter()
            .filter(|(id, progress)| is_eligible(id) && self.connected.contains(*id) && progress.answered);
        let best = there.max_by_key(|(id, progress)| {
            (leadership.ready_index(id), progress.match_index, current.priority_of(id))
        });
        let Some(target) = best.map(|(id, _)| id.clone()) else {
            leadership.transfer = None;
            return Err(match to.cloned() {
                Some(node_id) => TaskRefused::NotConnected { node_id },
                None => TaskRefused::NobodyThere,
            });
        };
        leadership.transfer = Some(LeaderTransfer { target: target.clone(), is_notified: false, deadline });
        Ok(target)
    }

    /// Aborts a transfer, so that another can begin.
    pub(crate) fn end_transfer(&mut self) {
        if let RoleState::Leader(leadership) = &mut self.role {
            leadership.transfer = None;
        }
    }

    /// The server that leadership is being transferred to.
    pub(crate) fn transfer_target(&self) -> Option<&NodeId> {
        self.leadership()?.transfer.as_ref().map(|transfer| &transfer.target)
    }

    /// Starts to transfer leadership to a connected voter whose disk holds the log up to `stored`. Does
    /// nothing if there is no such voter, or if a transfer is in progress.
    pub(crate) fn begin_transfer_past(&mut self, stored: LogIndex, deadline: Time) {
        let Some(leadership) = self.leadership().filter(|leadership| leadership.transfer.is_none()) else {
            return;
        };
        let able = leadership.progress.iter().filter(|(id, progress)| {
            let is_there = self.connected.contains(*id) && progress.answered;
            is_there && progress.match_index >= stored && self.configuration().is_voter(id)
        });
        let best = able.max_by_key(|(id, progress)| (leadership.ready_index(id), progress.match_index));
        if let Some(best) = best.map(|(id, _)| id.clone()) {
            let begun = self.begin_transfer(Some(&best), deadline);
            debug_assert!(begun.is_ok(), "it is a voter and is there");
        }
    }

    /// Whether a leadership transfer is in progress. Commands wait until it ends.
    pub(crate) fn is_transferring(&self) -> bool {
        self.leadership().is_some_and(|leadership| leadership.transfer.is_some())
    }

    /// Whether a follower reports that it is starting, by the applied index 0. While only the first entry is
    /// committed, every follower may report that.
    pub(super) fn is_starting(&self, id: &NodeId) -> bool {
        let applied = self.leadership().and_then(|leadership| leadership.applied.get(id));
        applied == Some(&LogIndex::ZERO) && self.commit_index > LogIndex(1)
    }

    /// Tells the target to start an election once it has the whole log, and is not starting.
    pub(super) fn advance_transfer(&mut self) {
        let term = self.term();
        let last = self.log.last_index();
        let is_starting = self.transfer_target().is_some_and(|target| self.is_starting(target));
        let RoleState::Leader(leadership) = &mut self.role else { return };
        let Some(transfer) = leadership.transfer.as_mut().filter(|transfer| !transfer.is_notified) else {
            return;
        };
        let matched = leadership.progress.get(&transfer.target).map_or(LogIndex::ZERO, |p| p.match_index);
        if matched == last && !is_starting {
            transfer.is_notified = true;
            let target = transfer.target.clone();
            self.send(&target, Message::TimeoutNow { term });
        }
    }

    /// Whether this server would accept a transfer.
    pub(crate) fn can_take_over(&self) -> bool {
        let disk_is_able = !self.disk.is_hung() && !self.disk.is_full();
        matches!(self.role, RoleState::Follower(_)) && self.may_campaign() && disk_is_able
    }

    /// Handles the leader's request to start an election at once, without a pre-vote.
    pub(crate) fn handle_timeout_now(&mut self, from: &NodeId, term: Term) {
        if term == self.term() && self.can_take_over() && self.leader() == Some(from) {
            self.campaign(Role::Candidate, true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::admission::tests::{named, start};
    use super::super::{Configuration, Member, MemberRole, Start};
    use super::*;

    /// The successor that leader `n2` picks when the log up to entry 5 has to be on the successor's disk. The
    /// arguments describe `n1`, the only other member.
    fn successor(role: MemberRole, is_connected: bool, answered: bool, matched: u64) -> Option<NodeId> {
        let members = [("n1", role), ("n2", MemberRole::Voter)]
            .map(|(id, role)| (named(id), Member { role, ..Member::default() }));
        let configuration = Configuration { members: members.into(), ..Configuration::default() };
        let mut consensus = Consensus::new(Start { admitted: true, ..start(configuration) });
        consensus.become_leader();
        if is_connected {
            consensus.peer_connected(&named("n1"));
        }
        let RoleState::Leader(leadership) = &mut consensus.role else { unreachable!("it leads") };
        let progress = leadership.progress.get_mut(&named("n1")).unwrap();
        (progress.answered, progress.match_index) = (answered, LogIndex(matched));
        consensus.begin_transfer_past(LogIndex(5), Time::ZERO);
        consensus.transfer_target().cloned()
    }

    #[test]
    fn a_leader_with_a_hung_disk_transfers_to_a_connected_voter_with_its_unsynced_entries() {
        let voter = MemberRole::Voter;
        let learner = MemberRole::Learner;
        for matched in [5, 6] {
            assert_eq!(successor(voter, true, true, matched), Some(named("n1")));
        }
        for (role, is_connected, answered, matched) in [
            (voter, false, true, 6),
            (voter, true, false, 6),
            (voter, false, false, 6),
            (voter, true, true, 4),
            (voter, false, false, 4),
            (learner, true, true, 6),
        ] {
            let found = successor(role, is_connected, answered, matched);
            assert_eq!(found, None, "{role:?}, connected {is_connected}, answered {answered}, {matched}");
        }
    }
}

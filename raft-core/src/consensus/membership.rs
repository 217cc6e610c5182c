//! Executes membership changes on the leader, step by step (paper §6, dissertation ch. 4).
//!
//! Each step is a configuration entry in the log. The leader takes the next step only once the last one is
//! committed, and once it has committed an entry of its own term. Before that it cannot know what is
//! committed, and two leaders could continue from different configurations whose majorities do not overlap
//! (the bug in single-server changes that was found in 2015). Each step follows from the configuration in
//! effect alone, so a new leader can continue a change.

mod idle;
mod introductions;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::progress::Progress;
use super::{Consensus, RoleState};
use crate::entry::Payload;
use crate::members::{Change, ChangeRefused, ChangeState};
use crate::members::{Configuration, Member, MemberRole};
use crate::message::{IncarnationSource, Round};
use crate::notice::RoleReason;
use crate::types::{LogIndex, NodeId, Time};

/// A leader transfers leadership to a voter of higher priority only after it has led for this many maximum
/// election timeouts. Otherwise a voter that keeps failing and returning would take leadership each time. If
/// the voter does not take over, perhaps because its disk is full, the time doubles: attempts delay writes.
const STABLE_TIMEOUTS: u32 = 10;

/// The time doubles this often at most.
const MAX_DOUBLINGS: u32 = 7;

/// A leader keeps sending the log to a removed member for this many maximum election timeouts, so that the
/// member learns of its removal.
const REMOVAL_GRACE_TIMEOUTS: u32 = 2;

/// A leader's volatile state for membership changes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct MembershipChanges {
    /// When this server became leader, or last tried to transfer leadership to a voter of higher priority.
    steady_since: Time,
    /// The voters of higher priority that it tried to transfer leadership to, and how often.
    preferred: BTreeMap<NodeId, u32>,
    /// What this leader's objects had applied at a recent time. No checkpoint has objects.
    #[serde(skip)]
    recently_applied: Option<(LogIndex, Time)>,
    /// The catch-up rounds of learners that are to become voters.
    rounds: BTreeMap<NodeId, CatchUpRound>,
    /// Removed members that still receive the log, and until when.
    departing: BTreeMap<NodeId, Time>,
    /// When this leader steps down, after a change that removed it. Until then it attempts a transfer.
    steps_down: Option<Time>,
    /// The index of the configuration that is idle (`idle.rs`). Not recorded: searching again is harmless.
    #[serde(skip)]
    idle_at: Option<LogIndex>,
}

impl MembershipChanges {
    pub(super) fn new(now: Time) -> MembershipChanges {
        MembershipChanges { steady_since: now, ..MembershipChanges::default() }
    }
}

/// One round replicates to a learner the entries that the log held when the round began (dissertation
/// §4.2.1). The learner has caught up once a round takes less than an election timeout: the entries that
/// arrived meanwhile will take even less time.
///
/// The leader promotes a learner only once the learner also knows that its membership, with its present disk,
/// is committed. Otherwise the cluster might need the learner's vote to elect the leader that would tell it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct CatchUpRound {
    end: LogIndex,
    began: Time,
    /// The round of heartbeats that tells the learner what is committed. It begins once the learner has all
    /// entries up to `end`.
    reported: Option<Round>,
}

/// How a server knows that it is no longer a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Removed {
    /// A committed configuration in its own log, at this index, does not name it.
    ByLog(LogIndex),
    /// A member reported it. The member's configuration, at this index, is not in this server's log.
    ToldBy(NodeId, LogIndex),
}

impl Consensus {
    /// Begins a membership change. Does nothing if this very change is in progress or complete.
    ///
    /// # Errors
    /// When this server does not lead, or the change is not possible now.
    pub(crate) fn begin_change(&mut self, change: &Change) -> Result<(), ChangeRefused> {
        if !self.has_committed_in_term() {
            return Err(ChangeRefused::TermNotOpen);
        }
        if let Some(under_way) = self.blocking_change(change) {
            return if self.is_in_progress(change) {
                Ok(())
            } else {
                Err(ChangeRefused::Conflict { under_way })
            };
        }
        // A later relocation would erase the address that this change gives to a member.
        let relocated = self.is_relocated().then(|| self.with_own_address());
        let current = relocated.as_ref().unwrap_or_else(|| self.configuration());
        let moved = self.moved_by(change, current);
        let Some(next) = change.begin(moved.as_ref().unwrap_or(current))?.or(moved) else { return Ok(()) };
        if !matches!(change, Change::Remove { force: true, .. }) {
            self.check_quorum_of(&next.settled())?;
        }
        self.adopt(next);
        Ok(())
    }

    /// Returns `current` with the address that `change` gives to a new member, if the member was
    /// added at another one, where this leader does not reach it. That one may have been mistyped, and the
    /// member cannot correct it before it has met another member.
    fn moved_by(&self, change: &Change, current: &Configuration) -> Option<Configuration> {
        let (Change::Add { id, address, .. } | Change::Replace { new: id, address, .. }) = change else {
            return None;
        };
        let member = current.member(id)?;
        let is_elsewhere = member.role == MemberRole::Learner && member.address != *address;
        (is_elsewhere && !self.is_reachable(id)).then(|| {
            let moved = Member { address: address.clone(), incarnation: None, ..member.clone() };
            current.with(id, moved)
        })
    }

    /// Whether this leader has committed an entry of its term. Only then does it know what is committed.
    fn has_committed_in_term(&self) -> bool {
        self.leadership().is_some_and(|leadership| leadership.term_start <= self.commit_index)
    }

    /// Whether the configuration in effect is committed.
    fn is_configuration_committed(&self) -> bool {
        self.configurations.index() <= self.commit_index
    }

    /// A message that explains why a new change has to wait.
    fn blocking_change(&self, change: &Change) -> Option<alloc::string::String> {
        if !self.is_configuration_committed() {
            return Some("a configuration is in the log and not committed yet".into());
        }
        self.configuration().under_way(change)
    }

    /// Whether the change in progress is this very change. Clients retry when they lose their leader, and
    /// then wait for the change that was begun.
    fn is_in_progress(&self, change: &Change) -> bool {
        let current = self.configuration();
        match change {
            Change::Remove { id, .. } if !current.contains(id) => {
                let (_, committed) = self.configurations.at(self.commit_index);
                committed.contains(id)
            }
            _ => matches!(change.begin(current), Ok(None)),
        }
    }

    /// Checks that this leader reaches a majority of the voters in `next`.
    fn check_quorum_of(&self, next: &Configuration) -> Result<(), ChangeRefused> {
        if next.has_majority(|id| self.is_reachable(id)) {
            return Ok(());
        }
        if next.has_majority(|id| self.is_reachable(id) || self.awaits_first_response(id)) {
            return Err(ChangeRefused::TermNotOpen);
        }
        let voters = next.voter_count();
        let reachable = next.voters().filter(|id| self.is_reachable(id)).count();
        Err(ChangeRefused::WouldLoseQuorum { voters, reachable, needed: voters / 2 + 1 })
    }

    /// Whether a member is connected and has answered this leader within the last election timeout.
    fn is_reachable(&self, id: &NodeId) -> bool {
        let lately = self.timing.election_timeout_max;
        let replies = |progress: &Progress| {
            progress.answered && self.connected.contains(id) && self.now.since(progress.last_contact) < lately
        };
        *id == self.id || self.leadership().and_then(|l| l.progress.get(id)).is_some_and(replies)
    }

    /// Whether a member has not answered in this term, and has had less than an election timeout to do so.
    fn awaits_first_response(&self, id: &NodeId) -> bool {
        self.leadership().and_then(|leadership| leadership.progress.get(id)).is_some_and(|progress| {
            !progress.answered && self.now.since(progress.last_contact) < self.timing.election_timeout_max
        })
    }

    /// The progress of a change, according to this server's log.
    pub(crate) fn change_state(&self, change: &Change) -> ChangeState {
        if self.configurations.index() > self.commit_index {
            return ChangeState::UnderWay;
        }
        change.state_in(self.configuration())
    }

    /// Whether this server has all committed configurations of earlier terms.
    pub(crate) fn knows_earlier_configurations(&self) -> bool {
        self.log.term_at(self.commit_index) == Some(self.term())
    }

    /// Takes the next step of a membership change, if one is due.
    pub(super) fn drive_changes(&mut self) {
        let may_proceed =
            self.has_committed_in_term() && self.is_configuration_committed() && !self.is_transferring();
        if !may_proceed || self.is_membership_idle() {
            return;
        }
        self.drop_removed_members();
        let configuration = self.configuration();
        if configuration.is_joint() {
            let next = configuration.settled();
            self.adopt(next);
        } else if !configuration.votes(&self.id) {
            self.transfer_to_voter();
        } else if let Some(next) = self.next_step() {
            self.adopt(next);
        } else {
            self.yield_to_priority();
            self.begin_membership_idle();
        }
    }

    fn next_step(&mut self) -> Option<Configuration> {
        self.next_by_own_address()
            .or_else(|| self.next_by_peer_list())
            .or_else(|| self.next_by_introduction())
            .or_else(|| self.next_by_refusal())
            .or_else(|| self.next_by_promotion())
    }

    /// Appends a configuration to the log. It is in effect from this moment.
    pub(super) fn adopt(&mut self, next: Configuration) {
        debug_assert!(next.is_sound(), "a step leads to a configuration that a cluster can be in");
        let before = self.configuration().clone();
        self.append_own(Payload::Configuration(Box::new(next)));
        self.follow_members(&before);
    }

    /// Adjusts replication to the new members. A member that is new or has a new disk starts with fresh
    /// progress, and a welcome tells it that the configuration names its disk.
    fn follow_members(&mut self, before: &Configuration) {
        let now = self.now;
        let last = self.log.last_index();
        let until = now + self.timing.election_timeout_max * REMOVAL_GRACE_TIMEOUTS;
        let current = self.configurations.current().clone();
        let RoleState::Leader(leadership) = &mut self.role else { return };
        let mut welcomed = Vec::new();
        for (id, member) in current.members().filter(|(id, _)| **id != self.id) {
            let is_known = before.member(id).is_some_and(|was| was.incarnation == member.incarnation);
            if !is_known || !leadership.progress.contains_key(id) {
                leadership.progress.insert(id.clone(), Progress::new(last, now));
                leadership.changes.rounds.remove(id);
                welcomed.extend(member.incarnation.map(|incarnation| (id.clone(), incarnation)));
            }
            leadership.changes.departing.remove(id);
        }
        for id in leadership.progress.keys().filter(|id| !current.contains(id)) {
            leadership.changes.departing.entry(id.clone()).or_insert(until);
        }
        for (id, known) in welcomed {
            if self.connected.contains(&id) {
                self.welcome(&id, known, IncarnationSource::Configuration);
            }
        }
    }

    /// Stops sending the log to removed members whose time is up.
    fn drop_removed_members(&mut self) {
        let RoleState::Leader(leadership) = &mut self.role else { return };
        for (id, _) in leadership.changes.departing.extract_if(.., |_, until| *until <= self.now) {
            leadership.progress.remove(&id);
            leadership.forwarded_until.remove(&id);
        }
    }

    /// Promotes a learner that is to vote and has caught up.
    fn next_by_promotion(&mut self) -> Option<Configuration> {
        let is_coming = |member: &Member| {
            member.role == MemberRole::Learner && self.may_promote(member) && member.incarnation.is_some()
        };
        let members = self.configuration().members();
        let coming: Vec<NodeId> =
            members.filter(|(_, member)| is_coming(member)).map(|(id, _)| id.clone()).collect();
        for id in coming {
            if self.has_caught_up(&id) {
                let next = self.configuration().promoting(&id);
                if self.check_quorum_of(&next.settled()).is_ok() {
                    return Some(next);
                }
            }
        }
        None
    }

    fn has_caught_up(&mut self, id: &NodeId) -> bool {
        let now = self.now;
        let last = self.log.last_index();
        let max_wait = self.timing.election_timeout_min;
        let is_reachable = self.is_reachable(id);
        let RoleState::Leader(leadership) = &mut self.role else { return false };
        let Some(progress) = leadership.progress.get(id).filter(|_| is_reachable) else {
            leadership.changes.rounds.remove(id);
            return false;
        };
        let next = CatchUpRound { end: last, began: now, reported: None };
        let round = leadership.changes.rounds.entry(id.clone()).or_insert(next);
        if progress.match_index < round.end {
            return false;
        }
        if now.since(round.began) >= max_wait {
            *round = next;
            return false;
        }
        match round.reported {
            Some(reported) => {
                let knows = progress.round >= reported;
                if knows {
                    leadership.changes.rounds.remove(id);
                }
                knows
            }
            None => {
                let reported = self.begin_round().map(|(reported, _)| reported);
                if let RoleState::Leader(leadership) = &mut self.role
                    && let Some(round) = leadership.changes.rounds.get_mut(id)
                {
                    round.reported = reported;
                }
                false
            }
        }
    }

    /// Transfers leadership, because this leader is not a voter in the committed configuration (dissertation
    /// §4.2.2).
    fn transfer_to_voter(&mut self) {
        let deadline = self.now + self.timing.election_timeout_max;
        let RoleState::Leader(leadership) = &mut self.role else { return };
        match leadership.changes.steps_down {
            Some(at) if at <= self.now => self.step_down(RoleReason::Removed),
            Some(_) => {}
            None => {
                leadership.changes.steps_down = Some(deadline);
                // If no voter can take over, this leader steps down at the deadline anyway.
                let _ = self.begin_transfer(None, deadline);
            }
        }
    }

    /// An index that this leader's objects have reached within the last election timeout, if it has objects.
    /// Under load, no follower ever reports the leader's present index.
    fn recently_applied(&mut self) -> Option<LogIndex> {
        let RoleState::Leader(leadership) = &mut self.role else { return None };
        let recent = &mut leadership.changes.recently_applied;
        recent.take_if(|(_, at)| *at + self.timing.election_timeout_max < self.now);
        self.has_objects.then(|| recent.get_or_insert((self.applied.index, self.now)).0)
    }

    /// Transfers leadership to a voter of higher priority that has all committed entries, and whose objects
    /// keep up with this leader's.
    fn yield_to_priority(&mut self) {
        let applied = self.recently_applied().unwrap_or_default();
        let current = self.configuration();
        let own = current.priority_of(&self.id);
        let RoleState::Leader(leadership) = &self.role else { return };
        let tried = |id: &NodeId| leadership.changes.preferred.get(id).copied().unwrap_or(0);
        let led = self.now.since(leadership.changes.steady_since);
        let is_due = |id: &NodeId| {
            led >= self.timing.election_timeout_max * (STABLE_TIMEOUTS << tried(id).min(MAX_DOUBLINGS))
        };
        let has_all = |id: &NodeId| {
            leadership.progress.get(id).is_some_and(|progress| progress.match_index >= self.commit_index)
        };
        let preferred = current
            .members()
            .filter(|(_, member)| member.role == MemberRole::Voter && member.priority > own)
            .filter(|(id, _)| is_due(id) && has_all(id) && self.is_reachable(id) && !self.is_starting(id))
            .filter(|(id, _)| leadership.ready_index(id) >= applied)
            .max_by_key(|(_, member)| member.priority)
            .map(|(id, _)| id.clone());
        let (Some(id), RoleState::Leader(leadership)) = (preferred, &mut self.role) else { return };
        leadership.changes.steady_since = self.now;
        *leadership.changes.preferred.entry(id.clone()).or_default() += 1;
        let deadline = self.now + self.timing.election_timeout_max;
        let _ = self.begin_transfer(Some(&id), deadline);
    }

    /// Whether this server may start an election. It must be a voter in its latest configuration, or in the
    /// last one that it knows to be committed. The others may need a removed server to commit the
    /// configuration that removes it (dissertation §4.2.2).
    pub(super) fn may_campaign(&self) -> bool {
        let reported = self.admission.removed_by().is_some();
        let (_, committed) = self.configurations.at(self.commit_index);
        self.admission.is_admitted()
            && self.knows_configuration()
            && self.may_bootstrap()
            && !self.defers_campaign()
            && !self.is_waiting_for_its_cluster()
            && !reported
            && (self.configuration().votes(&self.id) || committed.votes(&self.id))
    }

    /// Whether this server was removed from its cluster, and how it knows.
    #[must_use]
    pub fn removed(&self) -> Option<Removed> {
        let (index, committed) = self.configurations.at(self.commit_index);
        if index > LogIndex::ZERO && !committed.contains(&self.id) {
            // A joining server replays configurations from before it was added. Those do not remove it.
            let (previous_index, previous) = self.configurations.at(index.prev());
            let was_member = previous_index > LogIndex::ZERO && previous.contains(&self.id);
            if was_member || self.admission.is_admitted() {
                return Some(Removed::ByLog(index));
            }
        }
        let (peer, index) = self.admission.removed_by()?;
        Some(Removed::ToldBy(peer.clone(), *index))
    }

    /// Whether this server waits to be added to a cluster: it was started without voters, and its log has no
    /// configuration.
    #[must_use]
    pub fn is_waiting_to_be_added(&self) -> bool {
        self.configurations.index() == LogIndex::ZERO && self.configuration().voter_count() == 0
    }

    /// Admits this server if a committed configuration names its disk. It then needs no witnesses.
    #[inline]
    pub(super) fn admit_if_named(&mut self) {
        if self.admission.is_admitted() || self.admission.is_suspended() {
            return;
        }
        let (index, committed) = self.configurations.at(self.commit_index);
        let named = committed.member(&self.id).and_then(|member| member.incarnation);
        if index > LogIndex::ZERO && named == Some(self.incarnation) {
            self.admit();
        }
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::super::Start;
    use super::super::admission::tests::{named, start, start_with};
    use super::*;
    use crate::message::{AppendReply, AppendResult, Hello};
    use crate::notice::Role;
    use crate::types::{Applied, Incarnation};

    /// A configuration of `n1` and `n2` that names this disk for both.
    fn naming(incarnation: Option<u64>) -> Configuration {
        let incarnation = incarnation.map(Incarnation);
        let members = ["n1", "n2"].map(|name| (named(name), Member { incarnation, ..Member::default() }));
        Configuration { members: members.into(), ..Configuration::default() }
    }

    #[test]
    fn a_new_disk_takes_part_once_a_committed_configuration_names_it() {
        let committed =
            |at, named, commit| Start { commit_index: LogIndex(commit), ..start_with(at, naming(named)) };
        for (start, is_admitted, what) in [
            (committed(3, Some(2), 3), true, "named"),
            (committed(3, Some(2), 2), false, "named, and not committed"),
            (committed(3, Some(7), 3), false, "named by another disk"),
            (committed(3, None, 3), false, "not named"),
            (start(naming(Some(2))), false, "not in the log"),
        ] {
            let mut consensus = Consensus::new(start);
            consensus.admit_if_named();
            assert_eq!(consensus.admission.is_admitted(), is_admitted, "{what}");
        }
    }

    #[test]
    fn a_joining_server_is_not_removed_by_a_configuration_from_before_it_was_added() {
        // The first configuration has `n1` and `n2`.
        for (id, admitted, is_removed) in [("n3", false, false), ("n3", true, true), ("n2", false, true)] {
            let log = start_with(3, Configuration::new([named("n1")]));
            let start =
                Start { id: named(id), admitted, configuration: Configuration::new([named(id)]), ..log };
            let expected = is_removed.then_some(Removed::ByLog(LogIndex(3)));
            assert_eq!(Consensus::new(start).removed(), expected, "{id}, admitted: {admitted}");
        }
    }

    /// `n2` leads `n1` and `n3`, which last answered at these times, in milliseconds.
    fn leading(answered: [(&str, u64); 2]) -> Consensus {
        let members = ["n1", "n2", "n3"].map(named);
        let mut consensus = Consensus::new(Start { admitted: true, ..start(Configuration::new(members)) });
        consensus.become_leader();
        consensus.entries_durable(LogIndex(1));
        let result = AppendResult::Matched { match_index: LogIndex(1) };
        let term = consensus.term();
        let round = Round::default();
        for (id, millis) in answered {
            consensus.peer_connected(&named(id));
            consensus.now = Time::ZERO + Duration::from_millis(millis);
            let reply = AppendReply { term, round, result, applied: Applied::default() };
            consensus.handle_append_reply(&named(id), &reply);
        }
        assert_eq!(consensus.commit_index, LogIndex(1));
        consensus
    }

    /// As in check-quorum, a member that has not responded for an election timeout is unreachable.
    #[test]
    fn a_change_counts_only_members_that_responded_within_an_election_timeout() {
        for (millis, may_begin) in [(309, true), (310, false)] {
            let mut consensus = leading([("n1", 10), ("n3", 200)]);
            consensus.now = Time::ZERO + Duration::from_millis(millis);
            let refused = ChangeRefused::WouldLoseQuorum { voters: 2, reachable: 1, needed: 2 };
            let begun = consensus.begin_change(&Change::Remove { id: named("n3"), force: false });
            assert_eq!(begun, if may_begin { Ok(()) } else { Err(refused) }, "after {millis} ms");
        }
    }

    #[test]
    fn a_member_may_return_with_a_new_disk_and_at_a_new_address() {
        let mut consensus = leading([("n1", 10), ("n3", 20)]);
        consensus.adopt(consensus.configuration().demoting(&named("n1"), Incarnation(7)));
        let members = ["n1", "n2", "n3"].map(named).into();
        let hello = Hello { members, address: "h:9".into(), is_wiped: true, ..Hello::default() };
        consensus.handle_hello(&named("n1"), Incarnation(7), hello);
        let next = consensus.next_by_introduction().expect("its address has changed");
        assert_eq!(next.member(&named("n1")).unwrap().address, "h:9");
    }

    #[test]
    fn the_introduction_of_a_host_that_was_replaced_since_changes_nothing() {
        let mut consensus = leading([("n1", 10), ("n3", 20)]);
        let at = |address: &str, disk| Member {
            address: address.into(),
            incarnation: Some(Incarnation(disk)),
            ..Member::default()
        };
        consensus.adopt(consensus.configuration().with(&named("n1"), at("old:1", 1)));
        let (members, configuration_index) = (["n1", "n2", "n3"].map(named).into(), LogIndex(2));
        let hello = Hello { members, address: "old:1".into(), configuration_index, ..Hello::default() };
        consensus.handle_hello(&named("n1"), Incarnation(1), hello);
        consensus.adopt(consensus.configuration().with(&named("n1"), at("new:1", 7)));
        assert_eq!(consensus.next_by_introduction(), None);
    }

    /// Each attempt delays writes. The preferred voter may be unable to lead for long, for example because
    /// its disk is full.
    #[test]
    fn leadership_transfer_attempts_back_off() {
        let mut consensus = leading([("n1", 10), ("n3", 20)]);
        consensus.begin_change(&Change::SetPriority { id: named("n3"), priority: 1 }).unwrap();
        let mut offered = Vec::new();
        for second in 0..1200 {
            consensus.now = Time::ZERO + Duration::from_secs(second);
            let RoleState::Leader(leadership) = &mut consensus.role else { unreachable!("it leads") };
            leadership.transfer = None;
            leadership.progress.get_mut(&named("n3")).unwrap().last_contact = consensus.now;
            consensus.yield_to_priority();
            offered.extend(consensus.transfer_target().map(|_| second));
        }
        assert_eq!(offered, [3, 9, 21, 45, 93, 189, 381, 765, 1149]);
    }

    /// At first, no other server knows that the configuration without this leader is committed (dissertation
    /// §4.2.2).
    #[test]
    fn a_removed_leader_without_a_successor_steps_down_after_an_election_timeout() {
        let mut consensus = leading([("n1", 10), ("n3", 20)]);
        consensus.connected.clear();
        for (millis, role) in
            [(20, Role::Leader), (20, Role::Leader), (319, Role::Leader), (320, Role::Follower)]
        {
            consensus.now = Time::ZERO + Duration::from_millis(millis);
            consensus.transfer_to_voter();
            assert_eq!((consensus.role(), consensus.transfer_target()), (role, None), "at {millis} ms");
        }
    }
}

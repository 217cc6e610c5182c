//! Handles the rollback of a member's disk to an earlier state.
//!
//! [`rollback_detection`](crate::rollback_detection) describes how the others detect it. Each vote and each
//! acknowledgement carries the sender's durable position. The leader forwards this with its heartbeats, and
//! each server stores it with its next write. If a member's disk lacks something, the others ignore the
//! member and tell it why. The member then generates a new incarnation. From then on it is treated like a
//! server that lost its disk: it does not vote until the cluster has made it a learner and it has caught up
//! (`admission.rs`, `membership.rs`). It keeps its log, so the leader only has to send the rest.
//!
//! A server that restarts asks the voters that it can reach (`handshakes.rs`). So a loss is noticed only if a
//! server that knows of it is running. Until the next heartbeat, only the receiver of the vote or
//! acknowledgement knows.
//! `forks.rs` handles a rollback that is noticed too late, and `readmission.rs` that of a whole quorum.

use alloc::boxed::Box;

use serde::{Deserialize, Serialize};

use super::{Configuration, Consensus, MemberRole, RoleState, SuspensionReason};
use crate::extension::Extension;
use crate::hash;
use crate::lineage::Lineage;
use crate::log::Record;
use crate::message::{DurableMessage, Message};
use crate::notice::Notice;
use crate::rollback_detection::{DiskRecord, DiskRecords, Run, RunStart, Writers};
use crate::types::{FrameSeq, Incarnation, Level, NodeId, Time};

/// A leader resends the members' durable positions after this many heartbeats.
const RESEND_HEARTBEATS: u32 = 20;

/// The durable positions of this server's disk and of the other members' disks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RollbackDetector {
    own: Run,
    known: DiskRecords,
    /// Whether the leader has changes to broadcast.
    has_changed: bool,
    /// Whether `known` has changed since it was last stored.
    is_unstored: bool,
    /// Whether the log names this process as a writer.
    is_recorded: bool,
}

impl RollbackDetector {
    /// Creates the state of a new process, whose log ends with the frame `last`.
    pub(super) fn new(seed: u64, last: FrameSeq, writers: Writers, known: DiskRecords) -> RollbackDetector {
        let own = Run { id: hash::of_words([seed, last.0]), began: last, durable: last, writers };
        RollbackDetector { own, known, has_changed: false, is_unstored: false, is_recorded: false }
    }

    /// The servers whose durable positions are known.
    pub(super) fn remembered(&self) -> impl Iterator<Item = &NodeId> {
        self.known.iter().map(|(id, _)| id)
    }

    /// Records that all frames up to this one are durable.
    pub(crate) fn durable(&mut self, frame: FrameSeq) {
        if self.is_recorded {
            let Run { id, began, .. } = self.own;
            self.own.writers.add(RunStart { id, began });
        }
        self.own.durable = self.own.durable.max(frame);
    }
}

impl Consensus {
    /// This process, and its durable position.
    #[must_use]
    pub fn run(&self) -> &Run {
        &self.disks.own
    }

    /// Whether a member's disk was rolled back, and the member has no new incarnation yet.
    #[must_use]
    pub fn is_gone_back(&self, id: &NodeId) -> bool {
        self.disks.known.of(id).is_some_and(|known| known.rolled_back)
    }

    /// Returns the durable positions of all members, including this server's.
    pub(super) fn all_disks(&self) -> DiskRecords {
        let mut all = self.disks.known.clone();
        let own = DiskRecord { incarnation: self.incarnation, run: self.disks.own, rolled_back: false };
        all.note(&self.id, own);
        all
    }

    /// Whether to add this server's durable position: the message depends on the disk, and the peer
    /// understands the addition.
    #[inline]
    pub(crate) fn needs_durable_run(&self, to: &NodeId, message: &Message) -> bool {
        message.relies_on_disk() && self.levels.may_send(to, Level::RUNS)
    }

    /// Adds this server's durable position.
    #[inline]
    pub(crate) fn with_run(&self, message: Message) -> Message {
        match message {
            Message::VoteReply(reply) if reply.refusal.is_none() && !reply.pre_vote => {
                let disks = self.disks.known.clone();
                Message::Durable { run: self.disks.own, message: DurableMessage::Vote { reply, disks } }
            }
            message => message.into_durable(self.disks.own),
        }
    }

    /// Sends a peer the positions of the members' disks and this server's lineage, as far as it understands
    /// them.
    pub(super) fn share_disks_with(&mut self, peer: &NodeId) {
        let lineage = self.levels.may_send(peer, Level::FORK_DETECTION).then(|| self.lineage());
        self.send_disks(peer, lineage, None);
    }

    /// Sends an extension, together with the positions of the members' disks and this server's lineage.
    pub(crate) fn send_extension(&mut self, peer: &NodeId, extension: Extension) {
        self.send_disks(peer, Some(self.lineage()), Some(extension));
    }

    fn send_disks(&mut self, peer: &NodeId, lineage: Option<Lineage>, extension: Option<Extension>) {
        if self.levels.may_send(peer, Level::RUNS) {
            let mut disks = self.all_disks().with_lineage(lineage);
            disks.extension = extension.map(Box::new);
            // A peer whose disk was rolled back to a low level needs ours to store its new incarnation.
            self.send(peer, Message::Disks { level: self.levels.known(), disks });
        }
    }

    /// Makes the next heartbeat carry the members' durable positions.
    pub(super) fn mark_disk_records_changed(&mut self) {
        self.disks.has_changed = true;
    }

    /// Broadcasts what the leader has learned since its last heartbeat. It also resends everything
    /// periodically, because a message may be lost. This call was due at `due`, and the next one is at
    /// `next`.
    pub(super) fn broadcast_disk_records(&mut self, due: Time, next: Time) {
        let interval = (self.timing.heartbeat_interval * RESEND_HEARTBEATS).as_micros();
        let repeats = u128::from(due.as_micros()) / interval < u128::from(next.as_micros()) / interval;
        let has_changed = core::mem::take(&mut self.disks.has_changed);
        if !(has_changed || repeats) {
            return;
        }
        self.disks.is_unstored |= has_changed;
        let configuration = self.configurations.current();
        self.disks.known.retain(|id| configuration.contains(id));
        let timeout = self.timing.election_timeout_max;
        for peer in self.others() {
            let progress = self.leadership().and_then(|leadership| leadership.progress.get(&peer));
            if repeats && progress.is_some_and(|it| self.now.since(it.last_contact) >= timeout) {
                // An unresponsive member may belong to another history, and need a later commit index to
                // detect that.
                self.share_disks_with(&peer);
            } else {
                self.send_disks(&peer, None, None);
            }
        }
    }

    /// The record that names this process as the writer. It belongs in the first frame that the process
    /// writes, or in the first one after the level allows it.
    #[inline]
    pub(crate) fn take_run_record(&mut self) -> Option<Record> {
        if self.disks.is_recorded || !self.levels.may_store(Level::RUNS) {
            return None;
        }
        self.disks.is_recorded = true;
        let Run { id, began, .. } = self.disks.own;
        Some(Record::Run(RunStart { id, began }))
    }

    /// Returns the record of the members' durable positions, if it must be stored.
    #[inline]
    pub(crate) fn take_disk_record(&mut self) -> Option<Record> {
        let is_due = self.has_disk_record();
        self.disks.is_unstored &= !is_due;
        is_due.then(|| Record::Disks(self.disks.known.clone().with_lineage(self.take_lineage_to_store())))
    }

    /// Whether this record must be stored.
    pub(crate) fn has_disk_record(&self) -> bool {
        (self.disks.is_unstored && self.levels.may_store(Level::RUNS)) || self.has_lineage_to_store()
    }

    /// Handles a member's report of its own and the others' durable positions. Returns whether to accept the
    /// message that came with it. If the member's disk was rolled back, the message does not count, and the
    /// member is told why.
    pub(crate) fn check_disk(
        &mut self,
        from: &NodeId,
        incarnation: Incarnation,
        run: &Run,
        others: &DiskRecords,
    ) -> bool {
        others.iter().filter(|(id, _)| *id != from).for_each(|(id, disk)| self.note_disk(id, *disk));
        let has_changed =
            self.disks.known.note(from, DiskRecord { incarnation, run: *run, rolled_back: false });
        self.disks.has_changed |= has_changed;
        // A leader stores it only when it broadcasts it, because each acknowledgement changes it.
        self.disks.is_unstored |= has_changed && !matches!(self.role, RoleState::Leader(_));
        // A process that has stored nothing since its disk was rolled back looks like an earlier one, from
        // before the lost writes. So only the latest known process counts.
        let is_latest = |known: &DiskRecord| !known.rolled_back && known.run.id == run.id;
        let counts = self.disks.known.of(from).is_some_and(is_latest);
        if !counts {
            self.share_disks_with(from);
        }
        counts
    }

    /// Handles a peer's report of the members' durable positions. The part about this server counts even if
    /// the peer is not a member, because this server can compare it with what it knows itself.
    pub(crate) fn handle_disk_records(
        &mut self,
        (from, shown): (&NodeId, Incarnation),
        level: Level,
        disks: &DiskRecords,
    ) {
        if let Some(lineage) = &disks.lineage {
            self.note_lineage(from, lineage, level);
        }
        self.note_known_disks(from, disks);
        let is_member = self.may_be_the_disk_of(from, shown)
            && !self.is_unconfirmed_member(from)
            && !self.is_of_other_cluster(from);
        if self.ignores_reports_of(from, is_member) {
            return;
        }
        // Until a server has read its snapshot, it takes its peer list for the members. If it has been alone,
        // a record of those peers would count as having had them, and it would never add them.
        let may_have_been_alone = !self.knows_configuration() && self.acquaintances().next().is_none();
        for (id, disk) in disks.iter() {
            if *id == self.id {
                let is_own = disk.incarnation == self.incarnation;
                if is_own && (disk.rolled_back || self.disks.own.lacks(&disk.run)) {
                    self.handle_disk_rollback(from, level);
                }
            } else if is_member && !may_have_been_alone {
                self.note_disk(id, *disk);
            }
        }
        // This server may have been told before the level allowed it to generate a new incarnation.
        if self.admission.is_suspended() {
            self.handle_disk_rollback(from, level);
        }
    }

    /// Records a report about another member's disk. If the disk was rolled back, the member's vote for this
    /// server no longer counts. The member is told at once, because the others may not know it.
    fn note_disk(&mut self, id: &NodeId, disk: DiskRecord) {
        if *id == self.id || !self.may_be_the_disk_of(id, disk.incarnation) {
            return;
        }
        let was_rolled_back = self.is_gone_back(id);
        self.disks.is_unstored |= self.disks.known.note(id, disk);
        if !self.is_gone_back(id) {
            return;
        }
        if !was_rolled_back {
            self.share_disks_with(id);
        }
        if let RoleState::PreCandidate(votes) | RoleState::Candidate(votes) = &mut self.role {
            votes.granted.remove(id);
        }
    }

    /// Whether a member may use the disk with this incarnation. If this server has just joined, it does not
    /// know the incarnations of all members yet, and accepts any.
    fn may_be_the_disk_of(&self, id: &NodeId, shown: Incarnation) -> bool {
        let known = self.known_incarnation(id);
        self.configuration().contains(id) && known.is_none_or(|known| known == shown)
    }

    /// Generates a new incarnation if this server participated with its present disk before, and the new
    /// configuration `next` takes it as a learner. Meanwhile, the cluster continued without it, perhaps with
    /// another disk. What this disk lacks no longer matters: a learner receives everything. But a member
    /// whose own disk was rolled back may remember this one from before, and would refuse it for what it
    /// lacks.
    pub(super) fn renew_if_readmitted(&mut self, next: &Configuration) {
        let takes = |configuration: &Configuration| {
            let member = configuration.member(&self.id).filter(|member| member.role == MemberRole::Learner);
            member.is_some_and(|member| member.incarnation == Some(self.incarnation))
        };
        let is_taken_back = self.admission.is_admitted()
            && self.knows_configuration()
            && takes(next)
            && !takes(self.configuration())
            && self.may_renew_among(next);
        if is_taken_back {
            let leader = self.leader().unwrap_or(&self.id).clone();
            self.suspend(&leader, SuspensionReason::AddedAgain);
            self.generate_incarnation();
        }
    }

    /// Whether the level allows a new incarnation, or will soon: the leader raises it once all members
    /// support it. A server that waited for a member's upgrade could stay suspended for days.
    fn may_renew_among(&self, members: &Configuration) -> bool {
        let mut others = members.members().filter(|(id, _)| **id != self.id);
        self.levels.may_store(Level::RUNS) || others.all(|(id, _)| self.levels.may_send(id, Level::RUNS))
    }

    /// Handles a report that this server has lost state on which others rely. It does not participate until
    /// the cluster admits it again.
    fn handle_disk_rollback(&mut self, reported_by: &NodeId, level: Level) {
        if !self.admission.is_suspended() {
            self.suspend(reported_by, SuspensionReason::RolledBack);
            self.notify(Notice::RolledBack { peer: reported_by.clone() });
        }
        // The log may have been rolled back to a time before the level was raised, so record the level again.
        self.level_known(level);
        self.generate_incarnation();
    }

    /// Takes no part until the cluster has admitted this server again.
    fn suspend(&mut self, reported_by: &NodeId, why: SuspensionReason) {
        if !matches!(self.role, RoleState::Follower(_)) {
            self.step_down(why.reason());
        }
        self.admission.suspend(reported_by, why);
    }

    /// Generates a new incarnation, which counts once it is stored. Before the level is raised, older
    /// releases must be able to read the log, and they do not know renewals.
    fn generate_incarnation(&mut self) {
        if self.levels.may_store(Level::RUNS) && self.renewal.is_none() {
            let Run { id, began, durable, .. } = self.disks.own;
            let incarnation = Incarnation(hash::of_words([id, began.0, durable.0, self.incarnation.0]));
            self.record(Record::Renewed(incarnation));
            self.renewal = Some(incarnation);
        }
    }

    /// Switches to the new incarnation, which is stored now. From here on, this server counts as one with
    /// another disk.
    pub(crate) fn renew(&mut self) -> Option<Incarnation> {
        let incarnation = self.renewal.take()?;
        self.incarnation = incarnation;
        self.admission.restart_admission();
        Some(incarnation)
    }

    /// Whether a new incarnation waits to be stored.
    pub(crate) fn has_renewal(&self) -> bool {
        self.renewal.is_some()
    }
}

#[cfg(test)]
mod tests {
    use core::assert_matches;

    use super::super::admission::tests::{named, start};
    use super::super::{Member, Start};
    use super::*;
    use crate::types::LogIndex;

    #[test]
    fn a_leader_resends_disk_records_because_a_message_may_be_lost() {
        let mut configuration = Configuration::new([named("n2")]);
        let learner = Member { role: MemberRole::Learner, ..Member::default() };
        configuration.members.insert(named("n1"), learner);
        let supported = Level::LATEST;
        let level = Level::LATEST;
        let mut leader = Consensus::new(Start { admitted: true, supported, level, ..start(configuration) });
        leader.peer_connected(&named("n1"));
        leader.peer_understands(&named("n1"), Level::LATEST);
        leader.become_leader();
        let mut reported = 0;
        for _ in 0..3 * RESEND_HEARTBEATS {
            leader.now = leader.now + leader.timing.heartbeat_interval;
            leader.outbox.clear();
            leader.tick_leader();
            reported +=
                leader.outbox.iter().filter(|(_, sent)| matches!(sent, Message::Disks { .. })).count();
        }
        assert_eq!(reported, 3);
    }

    #[test]
    fn a_non_member_that_has_missed_the_committed_term_reports_nothing() {
        // Below that level, a member that holds the version may have the term's entries without its id.
        for (level, is_ignored) in [(Level::FORK_DETECTION, true), (Level::RUNS, false)] {
            let members = Configuration::new(["n1", "n2", "n3"].map(named));
            let supported = Level::LATEST;
            let mut server = Consensus::new(Start { admitted: true, supported, level, ..start(members) });
            server.become_leader();
            server.commit_index = server.log.last_index();
            let (empty, same) = (crate::lineage::Lineage::default(), server.lineage());
            server.note_lineage(&named("n4"), &empty, level);
            assert_eq!(server.ignores_reports_of(&named("n4"), false), is_ignored, "{level:?}");
            server.note_lineage(&named("n4"), &same, level);
            assert!(!server.ignores_reports_of(&named("n4"), false), "{level:?}");
        }
    }

    #[test]
    fn a_restarted_server_reports_its_stored_level_before_it_has_applied_its_log() {
        let members = Configuration::new(["n1", "n2", "n3"].map(named));
        let level = Level::LATEST;
        let mut server = Consensus::new(Start { admitted: true, supported: level, level, ..start(members) });
        server.peer_connected(&named("n1"));
        server.peer_understands(&named("n1"), level);
        assert_eq!(server.level(), Level::FIRST);
        assert_matches!(server.outbox.back(), Some((_, Message::Disks { level: Level::LATEST, .. })));
    }

    /// Otherwise a delayed message of an earlier process could suspend the server once it votes again.
    #[test]
    fn a_server_readmitted_before_the_level_is_raised_renews_its_incarnation_afterwards() {
        for (level_of_n3, renews) in [(Level::LATEST, true), (Level::FIRST, false)] {
            let mut configuration = Configuration::new(["n1", "n2", "n3"].map(named));
            let mut server = Consensus::new(Start {
                admitted: true,
                peers: [(named("n1"), Incarnation(1)), (named("n3"), Incarnation(3))].into(),
                supported: Level::LATEST,
                level: Level::FIRST,
                ..start(configuration.clone())
            });
            for (peer, level) in [("n1", Level::LATEST), ("n3", level_of_n3)] {
                server.peer_connected(&named(peer));
                server.peer_understands(&named(peer), level);
            }
            let own = configuration.members.get_mut(&named("n2")).unwrap();
            (own.role, own.incarnation) = (MemberRole::Learner, Some(server.incarnation));
            server.restore_configuration(LogIndex(9), LogIndex(8), configuration);
            assert_eq!(server.admission.is_admitted(), !renews, "n3 supports {level_of_n3:?}");
            assert!(!server.has_renewal(), "the first release must still be able to read the log");
            server.handle_disk_records((&named("n1"), Incarnation(1)), Level::LATEST, DiskRecords::NONE);
            assert_eq!(server.has_renewal(), renews, "n3 supports {level_of_n3:?}");
        }
    }

    /// The leader may become unreachable while a snapshot is being installed, and the server may then start
    /// an election.
    #[test]
    fn a_server_readmitted_by_a_snapshot_does_not_campaign() {
        let members = ["n1", "n2", "n3"].map(named);
        let supported = Level::LATEST;
        let level = Level::LATEST;
        let mut server = Consensus::new(Start {
            admitted: true,
            peers: [(named("n1"), Incarnation(1)), (named("n3"), Incarnation(3))].into(),
            supported,
            level,
            ..start(Configuration::new(members.clone()))
        });
        server.peer_connected(&named("n1"));
        server.now = Time::ZERO + server.timing.election_timeout_max;
        server.tick();
        assert!(!matches!(server.role, RoleState::Follower(_)));
        let mut configuration = Configuration::new(members);
        let own = configuration.members.get_mut(&named("n2")).unwrap();
        (own.role, own.incarnation) = (MemberRole::Learner, Some(server.incarnation));
        server.restore_configuration(LogIndex(9), LogIndex(8), configuration);
        assert!(matches!(server.role, RoleState::Follower(_)) && server.has_renewal());
        assert_eq!(
            server.admission.suspended(),
            Some(SuspensionReason::AddedAgain),
            "its disk did not go back"
        );
        server.check_invariants();
    }
}

//! How a server behaves while its disk hangs or is full.
//!
//! **Hung.** A disk hangs if it has not answered a batch for an election timeout. Entries appended meanwhile
//! may still be committed, by the disks of the others. But this server can send nothing that it would have to
//! store first, and it is unknown whether the disk will ever answer. So a server whose disk hangs
//!
//! - transfers leadership to a follower that has stored every entry which this server's own disk has not
//!   confirmed (dissertation §3.10: the request to campaign needs no new term or vote on disk), and steps
//!   down if the transfer fails within another election timeout;
//! - neither starts an election nor votes, because it could store neither a new term nor a vote;
//! - still forwards its clients' requests to the leader, because the disk is not needed for that;
//! - reports the problem, and returns to normal once the disk answers.
//!
//! **Full.** If the disk has no space for the log's next segment, no data is lost, and the current segment
//! still takes entries. As long as that segment has space, the server votes and follows. If it leads, it
//! takes a snapshot, which may free space, and transfers its leadership. If no other server can take over, it
//! keeps leading, answers reads and refuses commands. It starts an election only after all other servers had
//! time to, and does not accept a leadership transfer. If the last snapshot failed, the server takes another
//! as soon as there is space again.
//!
//! **Gone.** If the log is no longer at its path, the disk counts as full. In addition, the server's copy of
//! a write does not count towards a quorum (`consensus/commit.rs`). Its memory may hold the last copy of the
//! data, so it takes a requested snapshot by itself, without a leader.

use alloc::string::String;
use core::time::Duration;

use super::storage::Storage;
use super::{Replica, Time};
use crate::disk::{DiskFault, DiskHealth};
use crate::message::Message;
use crate::notice::{Notice, Role, RoleReason};
use crate::types::{LogIndex, NodeId};

/// The minimum time before a leader with a full disk tries again to free space and to transfer leadership.
const FULL_DISK_RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Segments can be deleted only up to the second-newest snapshot, so freeing space can take two.
const SNAPSHOTS_TO_FREE_SPACE: u8 = 2;

impl Replica {
    /// Whether this server's disk hangs or is full.
    #[must_use]
    pub fn disk_health(&self) -> &DiskHealth {
        &self.consensus.disk
    }

    /// How long a disk may take for a batch: the maximum election timeout, which is also how long the others
    /// wait for an unresponsive leader.
    pub(super) fn disk_timeout(&self) -> Duration {
        self.consensus.timing.election_timeout_max
    }

    /// When the batch in flight counts as hung, or a leader may try again to free space.
    pub(super) fn disk_deadline(&self) -> Option<Time> {
        let disk = &self.consensus.disk;
        if disk.is_hung() {
            return None;
        }
        let too_long = self.storage.in_flight.as_ref().map(|batch| batch.since + self.disk_timeout());
        let leads = self.consensus.leads();
        let retry = (leads && disk.is_full() && disk.snapshots_left > 0).then_some(disk.retry_at);
        Time::sooner(too_long, retry)
    }

    /// Checks how long the batch in flight has taken.
    pub(super) fn watch_disk(&mut self) {
        self.free_disk_space();
        let Some(in_flight) = &self.storage.in_flight else { return };
        let since = in_flight.since;
        let last_unsynced = in_flight.last_entry;
        let max_wait = self.disk_timeout();
        let waited = self.now.since(since);
        if waited < max_wait {
            return;
        }
        if !self.consensus.disk.is_hung() {
            self.consensus.disk.hung_since = Some(since);
            self.consensus.notify(Notice::DiskHangs { waited });
        }
        self.yield_leadership(last_unsynced, since + max_wait * 2);
    }

    /// Steps down as leader or candidate, because the disk hangs. `last_unsynced` is the last entry that the
    /// disk has not confirmed.
    fn yield_leadership(&mut self, last_unsynced: LogIndex, deadline: Time) {
        let is_alone = self.is_only_voter();
        let consensus = &mut self.consensus;
        match consensus.role() {
            Role::Leader if is_alone => {}
            Role::Leader if self.now < deadline => consensus.begin_transfer_past(last_unsynced, deadline),
            Role::Leader | Role::Candidate | Role::PreCandidate => consensus.step_down(RoleReason::DiskHangs),
            Role::Follower | Role::Learner => {}
        }
    }

    /// Records that the disk has answered.
    pub(super) fn on_disk_reply(&mut self) {
        if let Some(since) = self.consensus.disk.hung_since.take() {
            self.consensus.notify(Notice::DiskAnswers { waited: self.now.since(since) });
        }
    }

    /// Records that the log cannot grow.
    pub(super) fn disk_fault(&mut self, fault: DiskFault, reason: String) {
        let disk = &mut self.consensus.disk;
        disk.full = Some(reason.clone());
        if disk.fault != Some(fault) {
            disk.fault = Some(fault);
            disk.retry_at = self.now;
            disk.snapshots_left = SNAPSHOTS_TO_FREE_SPACE;
            self.consensus.notify(Notice::DiskFull { reason });
            self.free_disk_space();
        }
    }

    /// Records that the disk has space again.
    pub(super) fn disk_has_space(&mut self) {
        let was_gone = self.consensus.disk.fault.take() == Some(DiskFault::DirectoryGone);
        if self.consensus.disk.full.take().is_some() {
            self.consensus.notify(Notice::DiskHasSpace);
            self.snapshots.marks.replace_now(self.now);
        }
        if was_gone {
            self.consensus.entries_durable(self.consensus.log.durable());
        }
    }

    /// A leader with a full disk requests a snapshot and transfers its leadership. The snapshot may make
    /// enough of the log unnecessary.
    fn free_disk_space(&mut self) {
        let leads = self.consensus.leads() && !self.consensus.is_transferring();
        // A leadership transfer may last an election timeout, and the leader takes no requests meanwhile.
        let pause = FULL_DISK_RETRY_INTERVAL.max(self.disk_timeout() * 3);
        let disk = &mut self.consensus.disk;
        if !leads || !disk.is_full() || disk.is_hung() || disk.retry_at > self.now {
            return;
        }
        disk.retry_at = self.now + pause;
        if disk.snapshots_left > 0 {
            disk.snapshots_left -= 1;
            self.snapshots.marks.want();
            self.mark_snapshot();
        }
        if !self.is_only_voter() {
            // If no voter can take over now, one may be there at the next attempt.
            let _ = self.consensus.begin_transfer(None, self.now + self.disk_timeout());
        }
    }

    fn is_only_voter(&self) -> bool {
        self.consensus.configuration().voters().all(|id| *id == self.consensus.id)
    }
}

impl Storage {
    /// Takes those of the waiting messages that depend on nothing stored. They may leave while the disk
    /// hangs.
    pub(super) fn take_independent(&mut self) -> impl Iterator<Item = (NodeId, Message)> + use<> {
        let (may_leave, held) = core::mem::take(&mut self.held)
            .into_iter()
            .partition::<alloc::vec::Vec<_>, _>(|(.., message)| needs_nothing_stored(message));
        self.held = held.into();
        may_leave.into_iter().map(|(_, to, message)| (to, message))
    }

    /// Drops waiting messages that a later one to the same peer replaces. Otherwise they would pile up,
    /// because the disk may hang indefinitely.
    pub(super) fn forget_outdated(&mut self, later: &Message, peer: &NodeId) {
        let is_outdated = |message: &Message| {
            matches!(
                (message, later),
                (Message::AppendReply(_), Message::AppendReply(_))
                    | (Message::VoteReply(_), Message::VoteReply(_))
                    | (Message::Welcome { .. }, Message::Welcome { .. })
            )
        };
        self.held.retain(|(_, to, message)| to != peer || !is_outdated(message));
    }
}

/// Whether a message depends on nothing that this server would have to remember after a crash.
fn needs_nothing_stored(message: &Message) -> bool {
    matches!(
        message,
        Message::Hello(_)
            | Message::Forward { .. }
            | Message::ReadIndex { .. }
            | Message::Administer { .. }
            | Message::TimeoutNow { .. }
    )
}

#[cfg(test)]
impl Replica {
    /// Reports that the disk has no space.
    pub(super) fn fill_disk(&mut self) {
        let reason = "no space".into();
        self.observe(self.now, crate::replica::Observation::DiskFault { fault: DiskFault::NoSpace, reason });
    }
}

#[cfg(test)]
mod tests {
    use alloc::boxed::Box;
    use alloc::vec::Vec;
    use core::assert_matches;

    use bytes::Bytes;

    use super::super::event::Action;
    use super::*;
    use crate::consensus::{Configuration, Timing};
    use crate::entry::{Command, Payload};
    use crate::kv::Store;
    use crate::log::{Identity, LogOptions, create};
    use crate::replica::{Event, Observation, Options, RecoveredState, Refused, Reply, SnapshotEvery, Token};
    use crate::types::Incarnation;

    /// The only server of a cluster, which leads it.
    fn leader() -> Replica {
        let id = NodeId::new("n1").unwrap();
        let identity = Identity::new(id.clone(), Incarnation(1));
        let (writer, _) = create(&identity, LogOptions::default());
        let options = Options {
            level: crate::types::Level::FIRST,
            configuration: Configuration::new([id]),
            timing: Timing::default(),
            seed: 1,
            snapshot_every: SnapshotEvery::default(),
            now: Time::ZERO,
        };
        let mut replica =
            Replica::new(RecoveredState::fresh(identity, writer), Box::new(Store::new()), options);
        settle(&mut replica);
        while replica.consensus.role() != Role::Leader {
            let due = replica.deadline();
            replica.step(due, Event::Tick);
            settle(&mut replica);
        }
        replica
    }

    /// Confirms every synced batch until no more come. Returns the replies to clients.
    fn settle(replica: &mut Replica) -> Vec<Reply> {
        let mut replies = Vec::new();
        loop {
            let actions = replica.drain();
            let written = actions.iter().any(|action| matches!(action, Action::Disk(batch) if batch.sync));
            for action in actions {
                match action {
                    Action::Disk(batch) if batch.sync => {
                        replica.step(replica.now, Event::Persisted(batch.seq))
                    }
                    Action::Answer { reply, .. } => replies.push(reply),
                    _ => {}
                }
            }
            if !written {
                return replies;
            }
        }
    }

    fn marks(replica: &Replica) -> usize {
        let log = replica.consensus.log();
        log.range(log.first_index()..=log.last_index())
            .filter(|entry| entry.payload == Payload::Snapshot)
            .count()
    }

    #[test]
    fn a_leader_with_a_full_disk_requests_a_snapshot_and_refuses_commands() {
        let mut replica = leader();
        assert_eq!(marks(&replica), 0);
        replica.fill_disk();
        settle(&mut replica);
        assert_eq!(marks(&replica), 1);
        let command = Command { session: None, data: Bytes::new() };
        let deadline = replica.now + Duration::from_secs(9);
        replica.step(replica.now, Event::Propose { token: Token(1), deadline, command: command.clone() });
        assert_eq!(settle(&mut replica), [Reply::Refused(Refused::DiskFull)]);
        replica.step(replica.now, Event::DiskHasSpace);
        replica.step(replica.now, Event::Propose { token: Token(2), deadline, command });
        assert_matches!(settle(&mut replica)[..], [Reply::Done(_)]);
    }

    #[test]
    fn the_commit_rule_follows_the_fault_and_not_its_message() {
        for (fault, reason, commits) in
            [(DiskFault::DirectoryGone, "", false), (DiskFault::NoSpace, "it was deleted", true)]
        {
            let mut replica = leader();
            let command = Command { session: None, data: Bytes::new() };
            let deadline = replica.now + Duration::from_secs(9);
            replica.step(replica.now, Event::Propose { token: Token(1), deadline, command });
            replica.observe(replica.now, Observation::DiskFault { fault, reason: reason.into() });
            assert_eq!(matches!(settle(&mut replica)[..], [Reply::Done(_)]), commits, "{fault:?}");
            replica.step(replica.now, Event::DiskHasSpace);
            assert_eq!(matches!(settle(&mut replica)[..], [Reply::Done(_)]), !commits, "{fault:?}");
        }
    }

    #[test]
    fn a_missing_directory_is_reported_even_on_a_full_disk() {
        let mut replica = leader();
        for (fault, reason, is_new) in [
            (DiskFault::NoSpace, "no space", true),
            (DiskFault::NoSpace, "no quota", false),
            (DiskFault::DirectoryGone, "deleted", true),
        ] {
            replica.observe(replica.now, Observation::DiskFault { fault, reason: reason.into() });
            let notice = Action::Notice(Notice::DiskFull { reason: reason.into() });
            assert_eq!(replica.drain().contains(&notice), is_new, "{reason}");
            assert_eq!(replica.disk_health().is_gone(), fault == DiskFault::DirectoryGone);
        }
    }

    /// After two snapshots, all segments that can be deleted are gone.
    #[test]
    fn a_leader_with_a_full_disk_tries_twice_to_free_space() {
        let mut replica = leader();
        assert_eq!(replica.disk_deadline(), None);
        let mut now = replica.now;
        replica.fill_disk();
        settle(&mut replica);
        assert_eq!(replica.consensus.disk.snapshots_left, 1);
        assert_eq!(replica.disk_deadline(), Some(now + FULL_DISK_RETRY_INTERVAL));
        for _ in 0..3 {
            now = now + FULL_DISK_RETRY_INTERVAL;
            replica.step(now, Event::Tick);
            settle(&mut replica);
            assert_eq!(replica.consensus.disk.snapshots_left, 0);
            assert_eq!(replica.disk_deadline(), None, "there is nothing to come back for");
        }
    }

    #[test]
    fn a_leader_with_a_full_disk_pauses_for_longer_than_a_transfer_may_take() {
        let mut replica = leader();
        replica.consensus.timing.election_timeout_max = FULL_DISK_RETRY_INTERVAL * 2;
        replica.fill_disk();
        assert!(replica.consensus.disk.retry_at > replica.now + replica.disk_timeout() * 2);
    }

    #[test]
    fn a_single_server_keeps_leading_while_its_disk_hangs() {
        let mut replica = leader();
        let since = replica.now;
        let command = Command { session: None, data: Bytes::new() };
        let deadline = since + Duration::from_secs(9);
        replica.step(since, Event::Propose { token: Token(1), deadline, command });
        let batches = replica.drain();
        for times in 1..=3 {
            replica.step(since + replica.disk_timeout() * times, Event::Tick);
            assert!(replica.disk_health().is_hung());
            assert_eq!(replica.consensus.role(), Role::Leader, "after {times} election timeouts");
        }
        let given = batches.iter().find_map(|action| match action {
            Action::Disk(batch) => Some(batch.seq),
            _ => None,
        });
        replica.step(replica.now, Event::Persisted(given.expect("the command is written")));
        assert_matches!(settle(&mut replica)[..], [Reply::Done(_)]);
    }
}

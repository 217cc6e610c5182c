//! Passes the messages of `extension.rs` to their handlers.

use core::time::Duration;

use super::Replica;
use crate::access::revision_bump_after_loss;
use crate::extension::{Extension, HealingMessage};
use crate::rollback_detection::DiskRecords;
use crate::types::{Incarnation, Level, NodeId};

impl Replica {
    /// Sets the wall-clock time, from which a revision bump after a rollback is computed. Without it, the
    /// revision grows by a fixed amount. Call this before the first [`Replica::step`].
    pub fn set_unix_time(&mut self, since_epoch: Duration) {
        self.consensus.set_unix_time(since_epoch);
    }

    pub(super) fn receive_disks(
        &mut self,
        sender: (&NodeId, Incarnation),
        level: Level,
        disks: &DiskRecords,
    ) {
        self.consensus.handle_disk_records(sender, level, disks);
        match disks.extension.as_deref() {
            Some(Extension::ReadmissionRequest(request)) => {
                self.consensus.handle_readmission_request(sender.0, *request);
            }
            Some(Extension::ReadmissionVote(vote)) => {
                self.consensus.handle_readmission_vote(sender, *vote, revision_bump_after_loss);
            }
            Some(Extension::Healing(term, message))
                if *term == self.consensus.term() && self.consensus.check_sender(sender.0, sender.1) =>
            {
                self.receive_healing(sender.0, message);
            }
            Some(Extension::Comparison(message)) if self.consensus.check_sender(sender.0, sender.1) => {
                self.receive_comparison(sender.0, message);
            }
            Some(Extension::SyncTime(millis)) => self.consensus.handle_sync_time(sender.0, *millis),
            Some(Extension::Healing(..) | Extension::Comparison(_)) | None => {}
        }
    }

    pub(super) fn send_healing(&mut self, to: &NodeId, message: HealingMessage) {
        let extension = Extension::Healing(self.consensus.term(), message);
        if self.consensus.levels.may_send(to, extension.level()) {
            self.consensus.send_extension(to, extension);
        }
    }

    fn receive_healing(&mut self, from: &NodeId, message: &HealingMessage) {
        let leads = self.consensus.leads();
        let follows = self.consensus.leader() == Some(from);
        match message {
            HealingMessage::SnapshotRequest { first, last } if leads => {
                self.offer_snapshot(from, *first, *last)
            }
            HealingMessage::ChunkRequest { snapshot, offset } if leads => {
                self.queue_chunk(from, *snapshot, *offset)
            }
            HealingMessage::Differences(parts) if leads => self.handle_differences(from, parts),
            HealingMessage::LeaderHalted(index) if follows => self.handle_halted_leader(from, *index),
            HealingMessage::FollowerHalted => self.note_halted(from),
            HealingMessage::Checksums(theirs) if follows => self.compare_checksums(from, theirs),
            _ => {}
        }
    }
}

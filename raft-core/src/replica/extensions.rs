//! Passes the messages of `extension.rs` to their handlers.

use core::time::Duration;

use super::Replica;
use crate::access::revision_bump_after_loss;
use crate::extension::Extension;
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
            None => {}
        }
    }
}

//! Limits a leader's unsynced entries, and briefly delays the commands that do not fit beside them.
//!
//! Followers with faster disks commit entries that must stay in memory until the leader's own disk has them.
//! Delaying the commit instead would make lease renewals wait behind all large writes.
//!
//! A delayed command is not in the log, and has had no effect. It waits only for a few syncs, because a
//! leader does not know when the caller of a forwarded command gives up. After a long wait, the command could
//! overwrite that caller's next write. Any command that fits passes the delayed ones.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::Replica;
use super::pending_requests::RequestKind;
use super::storage::MAX_BATCH_BYTES;
use super::writes::{AppendedCommand, CommandOrigin};

/// The maximum bytes of a leader's unsynced entries.
const MAX_UNSYNCED_BYTES: usize = 64 << 20;

/// A command is rejected if it still does not fit after this many syncs.
const MAX_DELAY_SYNCS: usize = 4;

/// The maximum bytes of delayed commands. Those syncs cannot store more.
const MAX_DELAYED_BYTES: usize = MAX_DELAY_SYNCS * MAX_BATCH_BYTES;

/// The commands that wait for this leader's disk to catch up.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct DelayedWrites {
    /// Oldest first.
    queue: Vec<DelayedCommand>,
    /// The cost of the commands in the queue.
    bytes: usize,
    max_unsynced_bytes: usize,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct DelayedCommand {
    write: AppendedCommand,
    waited_syncs: usize,
}

impl Default for DelayedWrites {
    fn default() -> DelayedWrites {
        DelayedWrites { queue: Vec::new(), bytes: 0, max_unsynced_bytes: MAX_UNSYNCED_BYTES }
    }
}

impl DelayedWrites {
    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn push(&mut self, delayed: DelayedCommand) {
        self.bytes += delayed.write.cost;
        self.queue.push(delayed);
    }

    fn take(&mut self) -> Vec<DelayedCommand> {
        self.bytes = 0;
        core::mem::take(&mut self.queue)
    }
}

impl Replica {
    /// Whether a command of this cost may be appended now. It must leave half of its size free, so that
    /// smaller ones such as lease renewals still fit.
    pub(super) fn fits_beside_unsynced(&self, cost: usize) -> bool {
        let unsynced_bytes = self.consensus.log().unsynced_bytes();
        let needed = cost + cost / 2;
        // Without unsynced entries, there is no sync to wait for.
        unsynced_bytes + needed <= self.writes.delayed.max_unsynced_bytes || unsynced_bytes == 0
    }

    /// Whether a command that does not fit may wait for the next sync.
    #[cold]
    pub(super) fn may_delay(&self, cost: usize, waited_syncs: usize) -> bool {
        waited_syncs < MAX_DELAY_SYNCS
            && self.writes.delayed.bytes + cost <= MAX_DELAYED_BYTES
            && self.expects_to_append()
    }

    /// Whether this server can expect to append commands after the next sync. A leader that is being removed
    /// has to respond while the others still listen to it.
    fn expects_to_append(&self) -> bool {
        let consensus = &self.consensus;
        consensus.leads()
            && !consensus.is_transferring()
            && consensus.configuration().is_voter(&consensus.id)
            && !consensus.disk.is_full()
            && consensus.peer_in_competing_cluster().is_none()
    }

    #[cold]
    pub(super) fn delay(&mut self, write: AppendedCommand, waited_syncs: usize) {
        if let CommandOrigin::Client(token) = write.origin {
            self.clients.set_kind(token, RequestKind::Delayed);
        }
        self.writes.delayed.push(DelayedCommand { write, waited_syncs });
    }

    /// Retries the delayed commands after a sync, except those whose callers have timed out.
    #[cold]
    pub(super) fn resume_delayed(&mut self) {
        self.reject_delayed_if_blocked();
        for DelayedCommand { write, waited_syncs } in self.writes.delayed.take() {
            if write.origin.is_open(&self.clients) {
                self.admit_after(waited_syncs + 1, write);
            }
        }
    }

    /// Rejects all delayed commands if this server can no longer expect to append them.
    #[cold]
    pub(super) fn reject_delayed_if_blocked(&mut self) {
        if self.expects_to_append() {
            return;
        }
        for delayed in self.writes.delayed.take() {
            self.reject_as_overloaded(delayed.write.origin);
        }
    }

    /// Replaces the limit of a leader's unsynced bytes, for tests.
    #[doc(hidden)]
    pub fn limit_unsynced(&mut self, bytes: usize) {
        self.writes.delayed.max_unsynced_bytes = bytes;
    }

    /// The number of commands that wait for a sync, for tests.
    #[doc(hidden)]
    #[must_use]
    pub fn delayed_commands(&self) -> usize {
        self.writes.delayed.len()
    }
}

//! Snapshots on this server, and the part of the log that they replace (paper §7).
//!
//! | file | question that it answers |
//! | --- | --- |
//! | `taking` | when does a server take a snapshot, and how is it written? |
//! | `manual` | when does an operator who requested a snapshot get a response? |
//! | `restoring` | how is the state restored from a snapshot? |
//! | `retention` | which older files stay, so that a restart can rebuild the history? |
//! | `sending` | how does a leader read what it sends? |
//! | `replacing` | what if a snapshot cannot be written or read? |
//! | `receiving` | how does a follower store what it receives? |
//! | `healing` | how does a failed object get the leader's state? |
//! | `comparison` | how do servers find an object whose state differs? |
//! | `repair` | how does an operator choose the state that all replicas take? |
//!
//! A snapshot is *kept* once its file is complete and the log has a durable record of it. A server keeps its
//! latest two snapshots and the log after the older one. So a follower can finish receiving a snapshot, from
//! whichever server leads, even if the next one is taken meanwhile.
//!
//! A leader keeps a snapshot longer while a follower receives it or catches up through the log after it, so
//! that the follower need not start again with a newer one. This has two limits: the number of snapshots, and
//! the follower's progress (`consensus/snapshots.rs`).
//!
//! After a start, a server keeps all snapshots that it finds until its next one is complete, because it may
//! become the leader.

mod comparison;
mod healing;
mod manual;
mod receiving;
mod repair;
mod replacing;
mod restoring;
mod retention;
mod sending;
mod taking;
#[cfg(test)]
mod tests;

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::Replica;
use super::background_io::BackgroundIoPurpose;
use crate::consensus::ChunkRead;
use crate::disk::{BackgroundOp, BackgroundOutcome, SnapshotFile, UnrecordedSnapshot, WriteSeq};
use crate::log::Record;
use crate::types::{EntryId, LogIndex, NodeId, Time};

pub use comparison::SnapshotDifference;
pub(super) use manual::AwaitedSnapshot;
use receiving::IncomingSnapshot;
pub use repair::ObjectRepair;
use replacing::SnapshotVerification;
use restoring::StartupRestore;
use retention::HistoryRetention;
use taking::SnapshotBuilder;
pub(super) use taking::{FrozenState, SnapshotScheduler};
pub use taking::{SnapshotEvery, SnapshotPart, SnapshotProgress};

/// The number of snapshots that a server keeps.
const RETAINED_SNAPSHOTS: usize = 2;

/// The maximum number of snapshots that a leader keeps while a follower needs the oldest.
const MAX_RETAINED_SNAPSHOTS: usize = 8;

/// How long to wait after a segment could not be removed.
const REMOVE_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Everything that is in progress with snapshots.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Snapshots {
    /// Decides when to take a snapshot.
    pub(super) marks: SnapshotScheduler,
    /// The state that is frozen for a snapshot, while an object has not reached the mark.
    #[serde(skip)]
    pub(super) frozen: Option<FrozenState>,
    /// The snapshot that is being taken.
    #[serde(skip)]
    pub(super) taking: Option<SnapshotBuilder>,
    /// A snapshot whose file is complete but not recorded in the log yet.
    pub(super) whole: Option<EntryId>,
    /// Snapshots whose record was queued for the log, each with the batch that has the record.
    pub(super) recorded: VecDeque<(EntryId, WriteSeq)>,
    /// Whether a segment of the log is being removed.
    pub(super) is_removing: bool,
    /// When to try again to remove a segment, if the last attempt has failed.
    pub(super) stuck_until: Option<Time>,
    /// Kept snapshots whose files are corrupt or gone.
    pub(super) unusable: Vec<EntryId>,
    /// The snapshot whose file was checked last, and is intact.
    pub(super) sound: Option<EntryId>,
    /// The snapshot whose file is being checked.
    #[serde(skip)]
    pub(super) checking: Option<SnapshotVerification>,
    /// Files of snapshots that an earlier process left behind. They are newer than any snapshot that was
    /// taken or received since.
    pub(super) later: Vec<UnrecordedSnapshot>,
    /// This server's own snapshot, while it is restored after a start.
    #[serde(skip)]
    pub(super) own: Option<StartupRestore>,
    pub(super) history: HistoryRetention,
    /// Snapshots whose files have yet to be checked.
    pub(super) unverified: Vec<EntryId>,
    /// What those checks have found, until the operator is told.
    #[serde(skip)]
    pub(super) corruptions: Vec<String>,
    /// The latest snapshot, while a start from an earlier state has not reached it.
    #[serde(skip)]
    pub(super) replay_until: Option<LogIndex>,
    /// Whether the objects replay the log too, because the latest snapshot is corrupt.
    #[serde(skip)]
    pub(super) has_fallen_back: bool,
    /// The snapshot that is being received from a leader.
    #[serde(skip)]
    pub(super) receiving: Option<IncomingSnapshot>,
    /// Matters only to a replica with objects, which no checkpoint resumes.
    #[serde(skip)]
    pub(super) healing: healing::Healing,
    #[serde(skip)]
    pub(super) comparison: comparison::SnapshotComparison,
    /// How many snapshots this process has begun to receive.
    pub(super) begun_transfers: u64,
    /// The chunk that is being read to be sent.
    pub(super) reading: Option<ChunkRead>,
    /// The follower for which a chunk was read last.
    pub(super) read_for: Option<NodeId>,
}

impl Snapshots {
    pub(super) fn new(every: SnapshotEvery, later: Vec<UnrecordedSnapshot>) -> Snapshots {
        Snapshots { marks: SnapshotScheduler::new(every), later, ..Snapshots::default() }
    }

    /// Whether work on a snapshot can continue at once, without waiting for the disk or a peer.
    pub(super) fn has_more(&self) -> bool {
        self.own.as_ref().is_some_and(StartupRestore::can_work)
            || self.receiving.as_ref().is_some_and(IncomingSnapshot::can_work)
            || self.taking.as_ref().is_some_and(SnapshotBuilder::has_more)
    }

    /// Whether a snapshot is being restored, received, taken or checked. A checkpoint does not store what is
    /// in memory for that.
    pub(super) fn is_under_way(&self) -> bool {
        let is_checked = self.checking.is_some();
        self.is_restoring() || self.receiving.is_some() || self.is_frozen() || is_checked
    }

    fn is_restoring(&self) -> bool {
        self.own.is_some() || self.replay_until.is_some()
    }

    /// Whether the state is frozen for a snapshot, or was so for the one that is being written.
    pub(super) fn is_frozen(&self) -> bool {
        self.frozen.is_some() || self.taking.is_some()
    }
}

impl Replica {
    /// Records that the file of a snapshot is complete and durable.
    pub(super) fn snapshot_file_complete(&mut self, snapshot: EntryId) {
        if let Some(before) = self.snapshots.whole.replace(snapshot)
            && before.index != snapshot.index
        {
            self.remove_in_background([SnapshotFile::Whole(before.index).file_name()]);
        }
    }

    /// Records a complete snapshot in the log, once all entries that it covers are durable there.
    pub(super) fn record_snapshot(&mut self) {
        let durable = self.consensus.log().durable();
        if let Some(snapshot) = self.snapshots.whole.take_if(|whole| whole.index <= durable) {
            self.log_snapshot(snapshot);
        }
    }

    /// Queues the record of a snapshot. All entries that the snapshot covers have to precede the record in
    /// the log.
    fn log_snapshot(&mut self, EntryId { index, term }: EntryId) {
        let durable = self.consensus.log().durable();
        assert!(
            index <= durable,
            "the snapshot {index} goes before its entries, of which {durable} are safe"
        );
        self.consensus.record(Record::Snapshot { index, term });
        let batch = self.state_needed();
        self.snapshots.recorded.push_back((EntryId { index, term }, batch));
    }

    /// Keeps the snapshots whose record has become durable, and discards the part of the log that they
    /// replace.
    pub(super) fn snapshot_recorded(&mut self) {
        let durable = self.storage.durable_seq;
        while let Some((snapshot, _)) =
            self.snapshots.recorded.front().copied().filter(|(_, seq)| *seq <= durable)
        {
            // A received snapshot may have replaced the log since. Until its own record is durable, recovery
            // needs this one.
            let is_next_durable = self.snapshots.recorded.get(1).is_some_and(|(_, seq)| *seq <= durable);
            if !self.consensus.log().follows(snapshot.index) && !is_next_durable {
                break;
            }
            self.snapshots.recorded.pop_front();
            self.consensus.keep_snapshot(snapshot);
            self.compact();
        }
        self.remove_segment();
    }

    /// Removes the snapshots that are not needed any more, and the log before the oldest remaining one.
    pub(super) fn compact(&mut self) {
        self.discard_unusable();
        while let Some(oldest) = self.consensus.snapshots.front().copied() {
            let kept = self.consensus.snapshots.len();
            let next = self.consensus.snapshots.get(1).map_or(oldest.index, |next| next.index);
            let is_used = kept <= RETAINED_SNAPSHOTS
                || (kept <= MAX_RETAINED_SNAPSHOTS && self.consensus.needs_kept(oldest, next));
            if self.consensus.log().follows(oldest.index) && is_used {
                break;
            }
            self.consensus.snapshots.pop_front();
            self.retire_snapshot(oldest);
        }
        self.release_bases();
        self.consensus.send_only_kept();
        self.begin_log_later();
    }

    /// Discards the log before the oldest snapshot that is kept.
    pub(super) fn begin_log_later(&mut self) {
        if self.snapshots.replay_until.is_some() {
            return;
        }
        if let Some(oldest) = self.consensus.oldest_snapshot() {
            self.discard_log(oldest.index);
            self.consensus.configurations.compact(oldest.index);
        }
        self.snapshots.stuck_until = None;
        self.remove_segment();
    }

    /// Removes the oldest segment of the log if a snapshot replaces it. Segments are removed one by one,
    /// oldest first, so that a crash leaves no gap.
    fn remove_segment(&mut self) {
        let Some(oldest) = self.consensus.snapshots.front() else { return };
        let oldest = self.snapshots.history.bases.first().unwrap_or(oldest);
        if self.snapshots.is_removing || self.snapshots.stuck_until.is_some() {
            return;
        }
        if let Some(file) = self.storage.writer.oldest_dispensable(oldest.index) {
            self.snapshots.is_removing = true;
            self.background_io.push(BackgroundIoPurpose::Segment, BackgroundOp::Remove { file });
        }
    }

    /// Handles the removal of the oldest segment. If it failed, another attempt follows after a while.
    pub(super) fn segment_removed(&mut self, outcome: &BackgroundOutcome) {
        self.snapshots.is_removing = false;
        self.snapshots.stuck_until = outcome.is_err().then_some(self.now + REMOVE_RETRY_INTERVAL);
        if outcome.is_ok() {
            self.storage.writer.segment_removed();
            self.remove_segment();
        }
    }

    /// Does the next bounded part of the work on each snapshot in progress.
    pub(super) fn work_on_snapshots(&mut self) {
        if self.is_restoring() || self.snapshots.receiving.is_some() {
            self.restore_own();
            self.finish_history_replay();
            self.check_running_parts();
            self.restore_received();
            self.request_next_chunk();
        }
        self.advance_startup();
        self.take_replacement();
        if !self.snapshots.unverified.is_empty() {
            self.verify_next_snapshot();
        }
        if self.snapshots.stuck_until.take_if(|until| *until <= self.now).is_some() {
            self.remove_segment();
        }
        if self.snapshots.taking.is_some() {
            self.take_snapshot();
        }
        self.resolve_snapshot_differences();
        self.send_snapshots();
    }
}

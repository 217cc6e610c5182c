//! Retains the files from which a restart rebuilds the store's history, which snapshots lack.
//!
//! A *base* is an old snapshot, or the empty state before the first entry. It stays on the disk with the log
//! after it, until a later snapshot is followed by as much log as the history's budget. Bases are at least
//! that far apart, so there are at most two, however often snapshots are taken. Followers never get them.
//!
//! The rule counts bytes of the log, and not of the history: the replay of a recording has another history,
//! and must delete the same files. That also bounds the log while few commands change keys.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::super::Replica;
use crate::disk::SnapshotFile;
use crate::types::{EntryId, LogIndex};

/// The bases, and what decides when they are deleted.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in super::super) struct HistoryRetention {
    /// How many bytes of log to retain before the latest snapshot.
    budget: u64,
    /// The oldest first. Index 0 stands for the empty state, which has no file.
    pub(super) bases: Vec<EntryId>,
    /// For each snapshot that may be a base, the bytes of log that this process had applied up to it.
    offsets: BTreeMap<LogIndex, u64>,
}

impl HistoryRetention {
    /// Makes the empty state a base.
    pub(super) fn begin_at_first_entry(&mut self) {
        self.bases.push(EntryId::default());
        self.offsets.insert(LogIndex::ZERO, 0);
    }

    /// Whether the log between two snapshots is known to be shorter than the budget.
    fn is_within_budget(&self, from: EntryId, to: EntryId) -> bool {
        let offsets = self.offsets.get(&from.index).zip(self.offsets.get(&to.index));
        offsets.is_some_and(|(from, to)| to.saturating_sub(*from) < self.budget)
    }
}

impl Replica {
    /// Keeps at least this many bytes of log on the disk, and a snapshot before them, for a start that is
    /// [rebuilding the history](super::super::RecoveredState::rebuilding_history). Call this before the first
    /// [`Replica::drain`].
    pub fn retain_history(&mut self, bytes: u64) {
        self.snapshots.history.budget = bytes;
    }

    /// Records that the log is applied up to a snapshot.
    pub(in super::super) fn note_snapshot_offset(&mut self, index: LogIndex) {
        if self.snapshots.history.budget > 0 {
            self.snapshots.history.offsets.entry(index).or_insert(self.snapshots.marks.applied_bytes());
        }
    }

    /// Records the size of the state. If most of it was deleted, and more than the history can hold, the
    /// snapshots so far are of no use as bases. Their disk space is then freed.
    #[inline]
    pub(in super::super) fn note_state_size(&mut self) {
        let snapshots = &mut self.snapshots;
        if snapshots.marks.note_size(self.machine.size_in_bytes(), self.now) > snapshots.history.budget {
            snapshots.history.offsets.clear();
        }
    }

    /// Makes a snapshot that followers no longer need a base, or deletes it.
    pub(super) fn retire_snapshot(&mut self, snapshot: EntryId) {
        let history = &mut self.snapshots.history;
        let is_redundant = history.bases.last().is_some_and(|last| {
            self.consensus.log().follows(last.index) && history.is_within_budget(*last, snapshot)
        });
        if is_redundant {
            self.remove_in_background([SnapshotFile::Whole(snapshot.index).file_name()]);
        } else {
            history.bases.push(snapshot);
        }
    }

    /// Deletes the bases that are no longer needed.
    pub(super) fn release_bases(&mut self) {
        while let Some(base) = self.snapshots.history.bases.first().copied()
            && !self.needs_oldest_base(base)
        {
            self.remove_base(base);
        }
        let latest = self.consensus.latest_snapshot().unwrap_or_default().index;
        let HistoryRetention { bases, offsets, .. } = &mut self.snapshots.history;
        let is_kept = |index| bases.iter().chain(&self.consensus.snapshots).any(|kept| kept.index == index);
        offsets.retain(|index, _| *index > latest || is_kept(*index));
    }

    fn needs_oldest_base(&self, base: EntryId) -> bool {
        let history = &self.snapshots.history;
        let next = history.bases.get(1).copied().or(self.consensus.oldest_snapshot()).unwrap_or_default();
        let latest = self.consensus.latest_snapshot().unwrap_or_default();
        let is_for_history = history.offsets.contains_key(&base.index)
            && history.is_within_budget(next, latest)
            && !self.consensus.disk.is_full()
            && !self.machine.store.is_dormant();
        // The only snapshot needs a fallback, in case it becomes corrupt.
        self.consensus.log().follows(base.index) && (is_for_history || next == latest)
    }

    pub(super) fn remove_base(&mut self, base: EntryId) {
        self.snapshots.history.bases.retain(|other| *other != base);
        if base.index > LogIndex::ZERO {
            self.remove_in_background([SnapshotFile::Whole(base.index).file_name()]);
        }
    }
}

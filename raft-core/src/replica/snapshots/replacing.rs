//! Replaces a snapshot that is missing: the last one could not be written, or the file of a kept one is
//! corrupt or gone. The server has the whole state in memory, so it takes another snapshot of what it has
//! applied. It needs no mark in the log for that, and so no quorum: the servers that are missing from the
//! quorum may be those that wait for the snapshot.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use super::super::Replica;
use super::super::background_io::BackgroundIoPurpose;
use super::sending::CHUNK_BYTES;
use super::taking::FrozenState;
use crate::disk::{BackgroundError, BackgroundErrorKind, BackgroundOp, BackgroundOutcome, SnapshotFile};
use crate::snapshot::Reader;
use crate::types::{EntryId, LogIndex, NodeId, Time};

/// How long to wait before the first attempt. Each further one waits twice as long.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);

/// How often that time doubles: up to 256 seconds.
const MAX_BACKOFF_DOUBLINGS: u32 = 8;

/// A kept snapshot whose file this server checks.
#[derive(Clone)]
pub(in super::super) struct SnapshotVerification {
    snapshot: EntryId,
    /// The follower that has refused its content, if that is the reason.
    by: Option<NodeId>,
    reader: Reader,
    offset: u64,
}

impl core::fmt::Debug for SnapshotVerification {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "Checking {{ snapshot: {}, offset: {} }}", self.snapshot, self.offset)
    }
}

impl super::SnapshotScheduler {
    /// Plans an attempt to replace a snapshot.
    pub(in super::super) fn replace_later(&mut self, now: Time) {
        self.replace_at =
            Some(now + INITIAL_BACKOFF * 2_u32.pow(self.replacements.min(MAX_BACKOFF_DOUBLINGS)));
        self.replacements += 1;
    }

    /// Schedules an immediate retry, because the cause of the failure is gone.
    pub(in super::super) fn replace_now(&mut self, now: Time) {
        self.replace_at = self.replace_at.map(|_| now);
    }
}

impl Replica {
    /// When to take a snapshot in place of a missing one. `None` if something else has to end first.
    #[inline]
    pub(in super::super) fn replacement_deadline(&self) -> Option<Time> {
        self.snapshots.marks.replace_at.filter(|_| self.may_replace())
    }

    pub(super) fn may_replace(&self) -> bool {
        let awaits_answers =
            self.submitted.is_some() || !(self.backlog.is_empty() || self.machine.run_independently());
        let is_busy = self.snapshots.is_under_way() || awaits_answers || self.machine.has_halted();
        let min_index = self.snapshots.marks.min_index.max(LogIndex(1));
        !is_busy && self.handed_out >= min_index && self.machine.takes_snapshots()
    }

    /// Takes a snapshot of what is applied, if one is missing.
    pub(super) fn take_replacement(&mut self) {
        if self.replacement_deadline().is_none_or(|at| at > self.now) {
            return;
        }
        self.snapshots.marks.replace_at = None;
        self.snapshot_applied_state();
    }

    /// Begins a snapshot on this server alone, unless it is busy with another. Returns whether it did.
    pub fn begin_local_snapshot(&mut self) -> bool {
        let is_idle = self.may_replace() && self.consensus.next_snapshot.is_none() && self.failed.is_none();
        if !is_idle || self.machine.has_halted() {
            return false;
        }
        self.snapshot_applied_state().is_some()
    }

    /// Begins a snapshot of what is applied, and returns its last entry.
    pub(super) fn snapshot_applied_state(&mut self) -> Option<EntryId> {
        let term = self.consensus.log.term_at(self.handed_out)?;
        self.end_objects_here();
        self.machine.freeze(self.handed_out, false);
        self.sessions.freeze();
        let at = EntryId { index: self.handed_out, term };
        self.snapshots.frozen = Some(FrozenState { at, level: self.consensus.level(), is_mark: false });
        self.begin_taking();
        Some(at)
    }

    /// Records that the file of a snapshot is complete which this server has taken.
    pub(super) fn file_complete(&mut self, at: EntryId) {
        if !self.consensus.snapshots.contains(&at) {
            return self.snapshot_file_complete(at);
        }
        // The file has replaced an unusable one, and the log has its record.
        self.consensus.next_snapshot = None;
        self.snapshots.unusable.retain(|snapshot| *snapshot != at);
        self.snapshots.sound = Some(at);
    }

    /// Records that a follower has refused the content of a snapshot. Either side may be the cause, so this
    /// server reads its file once.
    pub(in super::super) fn snapshot_refused(&mut self, by: &NodeId, snapshot: EntryId) {
        let is_known = self.snapshots.unusable.contains(&snapshot) || self.snapshots.sound == Some(snapshot);
        let is_kept = self.consensus.snapshots.contains(&snapshot);
        if is_kept && !is_known && self.snapshots.checking.is_none() && self.consensus.leads() {
            self.continue_verification(SnapshotVerification::new(snapshot, Some(by.clone())));
        }
    }

    /// Schedules a check of the snapshot at an index, if it is kept.
    pub(in super::super) fn verify_snapshot_at(&mut self, index: LogIndex) {
        let unverified = &mut self.snapshots.unverified;
        let kept = self.consensus.snapshots.iter().find(|kept| kept.index == index);
        unverified.extend(kept.filter(|kept| !unverified.contains(kept)));
    }

    /// Begins the next scheduled check, unless that would slow down the start.
    #[cold]
    pub(super) fn verify_next_snapshot(&mut self) {
        if !self.is_starting()
            && !self.snapshots.is_under_way()
            && let Some(snapshot) = self.snapshots.unverified.pop()
        {
            self.continue_verification(SnapshotVerification::new(snapshot, None));
        }
    }

    /// Takes the descriptions of the corrupt snapshot files that were found since the last call. The replica
    /// replaces or deletes those files by itself.
    pub fn take_snapshot_corruptions(&mut self) -> Vec<String> {
        core::mem::take(&mut self.snapshots.corruptions)
    }

    fn continue_verification(&mut self, checking: SnapshotVerification) {
        let file = SnapshotFile::Whole(checking.snapshot.index).file_name();
        let op = BackgroundOp::Read { file, offset: checking.offset, length: CHUNK_BYTES };
        self.background_io.push(BackgroundIoPurpose::Checking, op);
        self.snapshots.checking = Some(checking);
    }

    /// Handles the next part of the file that is being checked.
    pub(in super::super) fn check_io_done(&mut self, outcome: BackgroundOutcome) {
        let Some(mut checking) = self.snapshots.checking.take() else { return };
        let snapshot = checking.snapshot;
        let by = checking.by.clone();
        match outcome.map_err(|error| error.reason).and_then(|part| checking.read(part)) {
            // A file may still become corrupt before a follower needs it.
            Ok(true) if by.is_none() => {}
            Ok(true) => self.snapshots.sound = Some(snapshot),
            Ok(false) => self.continue_verification(checking),
            Err(reason) if let Some(by) = &by => {
                let error = BackgroundError { kind: BackgroundErrorKind::Other, reason };
                self.consensus.chunk_unreadable(by, &error);
                self.snapshot_unusable(snapshot);
            }
            Err(reason) if self.snapshots.history.bases.contains(&snapshot) => {
                self.snapshots.corruptions.push(reason);
                self.remove_base(snapshot);
            }
            Err(reason) if self.consensus.snapshots.contains(&snapshot) => {
                self.snapshots.corruptions.push(reason);
                self.snapshot_unusable(snapshot);
            }
            // A newer snapshot has replaced it meanwhile.
            Err(_) => {}
        }
    }

    /// Records that the file of a snapshot is corrupt or gone.
    pub(super) fn snapshot_unusable(&mut self, snapshot: EntryId) {
        let unusable = &mut self.snapshots.unusable;
        if self.consensus.snapshots.contains(&snapshot) && !unusable.contains(&snapshot) {
            unusable.push(snapshot);
            self.snapshots.marks.replace_later(self.now);
            self.compact();
        }
    }

    /// Discards the unusable snapshots before the latest usable one. A start needs the latest one of all, so
    /// that one stays until there is another: perhaps the read error was transient.
    pub(super) fn discard_unusable(&mut self) {
        let unusable = &mut self.snapshots.unusable;
        if unusable.is_empty() {
            return;
        }
        let kept = &mut self.consensus.snapshots;
        let usable = kept.iter().rfind(|snapshot| !unusable.contains(snapshot)).copied().unwrap_or_default();
        let is_over = |snapshot: &EntryId| snapshot.index < usable.index && unusable.contains(snapshot);
        let over: Vec<EntryId> = kept.iter().filter(|snapshot| is_over(snapshot)).copied().collect();
        kept.retain(|snapshot| !over.contains(snapshot));
        unusable.retain(|snapshot| kept.contains(snapshot));
        self.remove_in_background(
            over.iter().map(|snapshot| SnapshotFile::Whole(snapshot.index).file_name()),
        );
    }
}

impl SnapshotVerification {
    fn new(snapshot: EntryId, by: Option<NodeId>) -> SnapshotVerification {
        let reader = Reader::new(SnapshotFile::Whole(snapshot.index).file_name());
        SnapshotVerification { snapshot, by, reader, offset: 0 }
    }

    /// Reads the next part of the file. Returns whether it was the last.
    fn read(&mut self, part: bytes::Bytes) -> Result<bool, String> {
        let is_last = part.len() < CHUNK_BYTES as usize;
        self.offset += part.len() as u64;
        self.reader.feed(part);
        while self.reader.next_piece().map_err(|error| error.to_string())?.is_some() {}
        if is_last {
            self.reader.clone().finish().map_err(|error| error.to_string())?;
        }
        Ok(is_last)
    }
}

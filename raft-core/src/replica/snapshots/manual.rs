//! Manual snapshots: responds to operators that request one.
//!
//! Such a snapshot holds every write that was acknowledged before the request. So the leader first finishes
//! its previous snapshot, and then appends a new mark. An existing mark may be too old: a deposed leader that
//! did not know of its successor may have appended it, while the successor acknowledged further writes.

use alloc::string::ToString;

use serde::{Deserialize, Serialize};

use super::super::{CommandOrigin, Replica};
use crate::message::TaskOutcome;
use crate::task::{Task, TaskRefused, TaskResult};
use crate::types::{EntryId, LogIndex, Time};

/// A snapshot that an operator waits for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in super::super) struct AwaitedSnapshot {
    pub(in super::super) origin: CommandOrigin,
    stage: RequestStage,
}

/// How far the snapshot is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum RequestStage {
    /// No mark was appended to the log since the request.
    Unmarked,
    /// Its mark was appended at the time `since`.
    Marked { at: EntryId, since: Time },
    /// Its file is complete, but the log has no durable record of that yet.
    Whole { at: EntryId, since: Time, bytes: u64 },
}

/// The maximum number of requests that can wait for snapshots.
const MAX_AWAITED: usize = 256;

impl Replica {
    /// Handles an operator's request for a snapshot. Only the leader calls this.
    pub(in super::super) fn request_snapshot(&mut self, origin: CommandOrigin) {
        if !self.machine.takes_snapshots() {
            return self.task_ends(origin, TaskOutcome::Refused(TaskRefused::NoSnapshots));
        }
        if self.administration.snapshots.len() >= MAX_AWAITED {
            return self.task_ends(origin, TaskOutcome::Overloaded);
        }
        self.administration.snapshots.push(AwaitedSnapshot { origin, stage: RequestStage::Unmarked });
    }

    /// Takes a snapshot of what this server has applied. That needs no mark, and so no quorum.
    pub(in super::super) fn take_local_snapshot(&mut self, origin: CommandOrigin) {
        if !self.machine.takes_snapshots() {
            return self.task_ends(origin, TaskOutcome::Refused(TaskRefused::NoSnapshots));
        }
        let Some(at) = self.may_replace().then(|| self.snapshot_applied_state()).flatten() else {
            return self.task_ends(origin, TaskOutcome::Overloaded);
        };
        let stage = RequestStage::Marked { at, since: self.now };
        self.administration.snapshots.push(AwaitedSnapshot { origin, stage });
    }

    /// Whether a request waits for a mark.
    pub(super) fn is_snapshot_requested(&self) -> bool {
        self.administration.snapshots.iter().any(|awaited| awaited.stage == RequestStage::Unmarked)
    }

    /// Assigns a mark that was just appended to the requests that wait for one.
    pub(super) fn snapshot_requests_marked(&mut self, at: EntryId) {
        let since = self.now;
        for awaited in &mut self.administration.snapshots {
            if awaited.stage == RequestStage::Unmarked {
                awaited.stage = RequestStage::Marked { at, since };
            }
        }
    }

    /// Records that the file of a snapshot is complete.
    pub(super) fn snapshot_requests_complete(&mut self, whole: EntryId, bytes: u64) {
        for awaited in &mut self.administration.snapshots {
            if let RequestStage::Marked { at, since } = awaited.stage
                && at == whole
            {
                awaited.stage = RequestStage::Whole { at, since, bytes };
            }
        }
    }

    /// Answers the operators whose snapshot could not be written.
    pub(super) fn snapshot_requests_failed(&mut self, failed: EntryId, reason: &str) {
        let is_it =
            |it: &mut AwaitedSnapshot| matches!(it.stage, RequestStage::Marked { at, .. } if at == failed);
        let over: alloc::vec::Vec<_> = self.administration.snapshots.extract_if(.., is_it).collect();
        for AwaitedSnapshot { origin, .. } in over {
            let reason = TaskRefused::SnapshotFailed { reason: reason.to_string() };
            self.task_ends(origin, TaskOutcome::Refused(reason));
        }
    }

    /// Answers the operators whose snapshots are kept. Requests whose snapshot this server will not take
    /// start again.
    pub(in super::super) fn settle_snapshots(&mut self) {
        if self.administration.snapshots.is_empty() {
            return;
        }
        let kept = self.consensus.snapshots.back().map_or(LogIndex::ZERO, |last| last.index);
        let is_gone = self.consensus.disk.is_gone();
        // Without its directory, the log may never record a snapshot. A backup needs only the file.
        let is_done = |index| index <= kept || is_gone;
        for AwaitedSnapshot { origin, stage } in core::mem::take(&mut self.administration.snapshots) {
            match stage {
                RequestStage::Whole { at: EntryId { index, .. }, since, bytes } if is_done(index) => {
                    let took = self.now.since(since);
                    let done = TaskResult::SnapshotTaken { index, bytes, took };
                    self.task_ends(origin, TaskOutcome::Done(done));
                }
                stage if self.can_progress(stage) => {
                    self.administration.snapshots.push(AwaitedSnapshot { origin, stage });
                }
                // This server skipped the mark, so the request needs another one.
                _ if self.consensus.leads() => {
                    let stage = RequestStage::Unmarked;
                    self.administration.snapshots.push(AwaitedSnapshot { origin, stage });
                }
                _ => self.reroute_task(origin, Task::Snapshot),
            }
        }
    }

    /// Whether the request will make progress without a new mark.
    fn can_progress(&self, stage: RequestStage) -> bool {
        let leads_in = |at: EntryId| self.consensus.leads() && self.consensus.term() == at.term;
        match stage {
            RequestStage::Unmarked => false,
            RequestStage::Marked { at, .. } => {
                self.taking_at() == Some(at) || (leads_in(at) && at.index > self.handed_out)
            }
            RequestStage::Whole { .. } => true,
        }
    }
}

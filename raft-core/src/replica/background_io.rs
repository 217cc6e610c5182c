//! Runs file operations in the background, one at a time, in the order in which they were requested. They
//! never delay a write to the log.

use alloc::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::Replica;
use super::event::Action;
use crate::disk::{BackgroundOp, BackgroundOutcome, BackgroundSeq, FileName};
use crate::types::LogIndex;

/// The purpose of an operation. It decides which part of the replica handles the outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum BackgroundIoPurpose {
    /// Removes an unneeded file.
    Removal,
    /// Removes the oldest segment of the log.
    Segment,
    /// Reads this server's own snapshot after a start.
    Restoring,
    /// Stores a snapshot that a leader sends. The number identifies the transfer within this process.
    Receiving(u64),
    /// Writes this server's snapshot of this log index.
    Taking(LogIndex),
    /// Reads a chunk of a snapshot to send it.
    Sending,
    /// Reads a snapshot that a follower has refused.
    Checking,
    /// Reads entries that are not in memory, to send them.
    Recalling,
    /// Reads entries that are not in memory, to apply them after a start.
    Replaying,
}

/// The operation in progress, and the operations that wait for it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct BackgroundQueue {
    pub(super) last: BackgroundSeq,
    pub(super) in_flight: Option<BackgroundIoPurpose>,
    pub(super) waiting: VecDeque<(BackgroundIoPurpose, BackgroundOp)>,
}

impl BackgroundQueue {
    /// Queues an operation.
    pub(super) fn push(&mut self, purpose: BackgroundIoPurpose, op: BackgroundOp) {
        self.waiting.push_back((purpose, op));
    }

    /// Drops the queued operations for this purpose.
    pub(super) fn forget(&mut self, purpose: BackgroundIoPurpose) {
        self.waiting.retain(|(other, _)| *other != purpose);
    }
}

impl Replica {
    /// Queues the removal of files.
    pub(super) fn remove_in_background(&mut self, files: impl IntoIterator<Item = FileName>) {
        for file in files {
            self.background_io.push(BackgroundIoPurpose::Removal, BackgroundOp::Remove { file });
        }
    }

    /// Starts the next operation if none is in progress.
    pub(super) fn start_background_io(&mut self) {
        if self.background_io.in_flight.is_some() {
            return;
        }
        let Some((purpose, op)) = self.background_io.waiting.pop_front() else { return };
        let seq = BackgroundSeq(self.background_io.last.0 + 1);
        self.background_io.last = seq;
        self.background_io.in_flight = Some(purpose);
        self.actions.push(Action::Background { seq, op });
    }

    /// Handles the outcome of an operation.
    pub(super) fn background_io_done(&mut self, seq: BackgroundSeq, outcome: BackgroundOutcome) {
        let Some(purpose) = self.background_io.in_flight.take_if(|_| seq == self.background_io.last) else {
            return;
        };
        match purpose {
            // A file that could not be removed takes up space until the next start, which tries again.
            BackgroundIoPurpose::Removal => drop(outcome),
            BackgroundIoPurpose::Segment => self.segment_removed(&outcome),
            BackgroundIoPurpose::Restoring => self.own_read(outcome),
            BackgroundIoPurpose::Receiving(number) => self.receive_io_done(number, outcome),
            BackgroundIoPurpose::Taking(index) => self.take_io_done(index, outcome),
            BackgroundIoPurpose::Sending => self.chunk_read(outcome),
            BackgroundIoPurpose::Checking => self.check_io_done(outcome),
            BackgroundIoPurpose::Recalling => self.recalled(outcome),
            BackgroundIoPurpose::Replaying => self.replay_part_read(outcome),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn only_cancelled_operations_are_skipped() {
        let mut background_io = BackgroundQueue::default();
        let purposes = [
            BackgroundIoPurpose::Receiving(1),
            BackgroundIoPurpose::Segment,
            BackgroundIoPurpose::Receiving(1),
            BackgroundIoPurpose::Receiving(2),
            BackgroundIoPurpose::Removal,
        ];
        for purpose in purposes {
            background_io.push(purpose, BackgroundOp::Remove { file: "x".into() });
        }
        background_io.forget(BackgroundIoPurpose::Receiving(1));
        let left: Vec<BackgroundIoPurpose> =
            background_io.waiting.iter().map(|(purpose, _)| *purpose).collect();
        assert_eq!(
            left,
            [BackgroundIoPurpose::Segment, BackgroundIoPurpose::Receiving(2), BackgroundIoPurpose::Removal]
        );
    }
}

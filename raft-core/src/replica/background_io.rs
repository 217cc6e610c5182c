//! Runs file operations in the background, one at a time, in the order in which they were requested. They
//! never delay a write to the log.

use alloc::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::Replica;
use super::event::Action;
use crate::disk::{AsideOp, AsideOutcome, AsideSeq, FileName};
use crate::types::LogIndex;

/// The purpose of an operation. It decides which part of the replica handles the outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum AsidePurpose {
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
pub(super) struct Aside {
    pub(super) last: AsideSeq,
    pub(super) in_flight: Option<AsidePurpose>,
    pub(super) waiting: VecDeque<(AsidePurpose, AsideOp)>,
}

impl Aside {
    /// Queues an operation.
    pub(super) fn ask(&mut self, purpose: AsidePurpose, op: AsideOp) {
        self.waiting.push_back((purpose, op));
    }

    /// Drops the queued operations for this purpose.
    pub(super) fn forget(&mut self, purpose: AsidePurpose) {
        self.waiting.retain(|(other, _)| *other != purpose);
    }
}

impl Replica {
    /// Queues the removal of files.
    pub(super) fn remove_aside(&mut self, files: impl IntoIterator<Item = FileName>) {
        for file in files {
            self.aside.ask(AsidePurpose::Removal, AsideOp::Remove { file });
        }
    }

    /// Starts the next operation if none is in progress.
    pub(super) fn start_aside(&mut self) {
        if self.aside.in_flight.is_some() {
            return;
        }
        let Some((purpose, op)) = self.aside.waiting.pop_front() else { return };
        let seq = AsideSeq(self.aside.last.0 + 1);
        self.aside.last = seq;
        self.aside.in_flight = Some(purpose);
        self.actions.push(Action::Aside { seq, op });
    }

    /// Handles the outcome of an operation.
    pub(super) fn aside_done(&mut self, seq: AsideSeq, outcome: AsideOutcome) {
        let Some(purpose) = self.aside.in_flight.take_if(|_| seq == self.aside.last) else { return };
        match purpose {
            // A file that could not be removed takes up space until the next start, which tries again.
            AsidePurpose::Removal => drop(outcome),
            AsidePurpose::Segment => self.segment_removed(&outcome),
            AsidePurpose::Restoring => self.own_read(outcome),
            AsidePurpose::Receiving(number) => self.received_aside(number, outcome),
            AsidePurpose::Taking(index) => self.taken_aside(index, outcome),
            AsidePurpose::Sending => self.chunk_read(outcome),
            AsidePurpose::Checking => self.checked_aside(outcome),
            AsidePurpose::Recalling => self.recalled(outcome),
            AsidePurpose::Replaying => self.replay_part_read(outcome),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn what_is_given_up_is_not_carried_out_and_all_else_is() {
        let mut aside = Aside::default();
        let purposes = [
            AsidePurpose::Receiving(1),
            AsidePurpose::Segment,
            AsidePurpose::Receiving(1),
            AsidePurpose::Receiving(2),
            AsidePurpose::Removal,
        ];
        for purpose in purposes {
            aside.ask(purpose, AsideOp::Remove { file: "x".into() });
        }
        aside.forget(AsidePurpose::Receiving(1));
        let left: Vec<AsidePurpose> = aside.waiting.iter().map(|(purpose, _)| *purpose).collect();
        assert_eq!(left, [AsidePurpose::Segment, AsidePurpose::Receiving(2), AsidePurpose::Removal]);
    }
}

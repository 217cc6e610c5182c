//! The background operations of disks. The process is told when an operation has finished. If the process
//! dies first, the operation may be executed partly.

use std::time::Duration;

use raft_core::disk::{
    BackgroundError, BackgroundErrorKind, BackgroundOp, BackgroundSeq, FileName, SnapshotFile,
};
use raft_core::replica::Event;

use super::World;
use super::events::SimEvent;
use crate::fault::Fault;

impl World {
    /// Starts a background operation.
    pub(super) fn start_background_op(&mut self, at: usize, seq: BackgroundSeq, op: BackgroundOp) {
        let (low, high) = self.plan.flush;
        let mut takes = self.process_rng.between(low, high);
        for (fault, longest) in [(Fault::SlowDisk, 100_000), (Fault::HungDisk, 3_000_000)] {
            if self.faults.strikes(fault) {
                takes += self.faults.dice(fault).between(1000, longest);
            }
        }
        let generation = self.nodes[at].generation;
        self.nodes[at].background_io = Some(op.clone());
        self.queue.put(
            self.now + Duration::from_micros(takes),
            SimEvent::BackgroundDone { at, generation, seq, op },
        );
    }

    /// Finishes a background operation, or makes it fail.
    pub(super) fn finish_background_op(
        &mut self,
        at: usize,
        generation: u64,
        seq: BackgroundSeq,
        op: &BackgroundOp,
    ) {
        if self.nodes[at].generation != generation || self.nodes[at].background_io.is_none() {
            return;
        }
        self.nodes[at].background_io = None;
        let is_write = matches!(op, BackgroundOp::Create { .. } | BackgroundOp::Write { .. });
        let kind = if is_write && self.faults.strikes(Fault::FullDisk) {
            Some(BackgroundErrorKind::NoRoom)
        } else if self.faults.strikes(Fault::FlushFails) {
            Some(BackgroundErrorKind::Other)
        } else {
            None
        };
        let outcome = match kind {
            // After a failed flush, unflushed data is lost, and every later flush fails.
            _ if self.nodes[at].disk.has_failed() => Err(BackgroundError {
                kind: BackgroundErrorKind::Other,
                reason: "the disk has failed".to_owned(),
            }),
            Some(kind) => {
                self.nodes[at].disk.execute_interrupted(op, &mut self.faults);
                Err(BackgroundError { kind, reason: "as the simulator wants".to_owned() })
            }
            None => self.nodes[at].disk.execute_background(op),
        };
        if outcome.is_ok() {
            self.note_snapshot(at, op);
        }
        self.enqueue_event(at, Event::BackgroundDone { seq, outcome });
    }

    /// Tells the checks about a snapshot that is now complete or removed.
    fn note_snapshot(&mut self, at: usize, op: &BackgroundOp) {
        let whole = |name: &FileName| match SnapshotFile::from_file_name(name) {
            Some(SnapshotFile::Whole(index)) => Some(index),
            _ => None,
        };
        match op {
            BackgroundOp::Finish { name, .. } => {
                let Some(index) = whole(name) else { return };
                let files = self.nodes[at].disk.seen();
                self.counts.snapshots += 1;
                self.checks.check_snapshot(at, index, files.get(name).map_or(&[], Vec::as_slice));
            }
            BackgroundOp::Remove { file } => {
                let Some(index) = whole(file) else { return };
                self.checks.on_snapshot_removed(at, index);
            }
            _ => {}
        }
    }

    /// Interrupts the background operation of a process that dies.
    pub(super) fn interrupt_background_op(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if let Some(op) = node.background_io.take() {
            node.disk.execute_interrupted(&op, &mut self.faults);
        }
    }
}

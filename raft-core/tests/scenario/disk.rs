//! A disk in memory that answers only when the test says so. In a crash it can lose all writes that it has
//! not answered.

use std::collections::{BTreeMap, VecDeque};

use raft_core::disk::{
    BackgroundOp, BackgroundOutcome, BackgroundSeq, DiskBatch, DiskOp, FileName, WriteSeq,
};
use raft_core::log::{LogOptions, Recovered, Recovery, recover};
use raft_core::types::NodeId;

use super::rng::SeededRng;

/// Small segments, so that a short scenario has several.
pub(crate) const LOG: LogOptions = LogOptions { segment_size: 8192 };

const SECTOR: usize = 512;

/// What a crash does to the writes that the disk has not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnsyncedWrites {
    /// All writes are lost, as after a power failure.
    Lost,
    /// All writes remain: only the process died, and the operating system still had them.
    Kept,
    /// Each sector of a write may or may not be written.
    Torn,
}

/// A disk with its durable files and the batches that wait to be flushed.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    files: BTreeMap<FileName, Vec<u8>>,
    waiting: VecDeque<DiskBatch>,
    /// The background operation that waits.
    background_io: Option<(BackgroundSeq, BackgroundOp)>,
    /// Increases whenever the durable content changes.
    pub(crate) version: u64,
}

impl Disk {
    /// Creates a disk with these files.
    #[allow(dead_code, reason = "only the golden files begin and end with them")]
    pub(crate) fn holding(files: BTreeMap<FileName, Vec<u8>>) -> Disk {
        Disk { files, ..Disk::default() }
    }

    /// The durable files.
    #[allow(dead_code, reason = "only the golden files begin and end with them")]
    pub(crate) fn files(&self) -> &BTreeMap<FileName, Vec<u8>> {
        &self.files
    }

    pub(crate) fn submit(&mut self, batch: DiskBatch) {
        self.waiting.push_back(batch);
    }

    /// Whether a batch waits whose response the replica needs.
    pub(crate) fn is_busy(&self) -> bool {
        self.waiting.iter().any(|batch| batch.sync)
    }

    /// Flushes all waiting batches and returns the number of the last one.
    pub(crate) fn flush(&mut self) -> Option<WriteSeq> {
        let last = self.waiting.back().map(|batch| batch.seq);
        for batch in std::mem::take(&mut self.waiting) {
            self.apply_all(&batch.ops);
        }
        last
    }

    pub(crate) fn submit_background(&mut self, seq: BackgroundSeq, op: BackgroundOp) {
        assert!(self.background_io.is_none(), "one background operation at a time");
        self.background_io = Some((seq, op));
    }

    /// Executes the waiting background operation, if any.
    pub(crate) fn finish_background_io(&mut self) -> Option<(BackgroundSeq, BackgroundOutcome)> {
        let (seq, op) = self.background_io.take()?;
        self.version += 1;
        Some((seq, op.carry_out(&mut self.files)))
    }

    /// Replaces the disk by an empty one.
    pub(crate) fn wipe(&mut self) {
        *self = Disk { version: self.version + 1, ..Disk::default() };
    }

    pub(crate) fn apply_all(&mut self, ops: &[DiskOp]) {
        self.version += 1;
        ops.iter().for_each(|op| op.carry_out(&mut self.files));
    }

    pub(crate) fn crash(&mut self, pending: UnsyncedWrites, rng: &mut SeededRng) {
        if let Some((_, op)) = self.background_io.take().filter(|_| pending == UnsyncedWrites::Kept) {
            // The process is gone, so nobody receives the result.
            drop(op.carry_out(&mut self.files));
        }
        let ops: Vec<DiskOp> = self.waiting.drain(..).flat_map(|batch| batch.ops).collect();
        match pending {
            UnsyncedWrites::Lost => {}
            UnsyncedWrites::Kept => self.apply_all(&ops),
            UnsyncedWrites::Torn => {
                let begun = rng.below(ops.len() + 1);
                for op in &ops[..begun] {
                    self.apply_torn(op, rng);
                }
                self.version += 1;
            }
        }
    }

    fn apply_torn(&mut self, op: &DiskOp, rng: &mut SeededRng) {
        let DiskOp::Write { file, offset, data } = op else { return op.carry_out(&mut self.files) };
        let start = usize::try_from(*offset).expect("fits");
        let content = self.files.get_mut(file).expect("a write to a file that was not prepared");
        let end = start + data.len();
        for sector in start / SECTOR..end.div_ceil(SECTOR) {
            let from = start.max(sector * SECTOR);
            let to = end.min((sector + 1) * SECTOR);
            if rng.one_in(2) {
                content[from..to].copy_from_slice(&data[from - start..to - start]);
            }
        }
    }

    /// What a server would recover if the power failed at this moment; `None` if the disk has no log.
    pub(crate) fn durable(&self, id: &NodeId) -> Option<Recovered> {
        match recover(&self.files, id, LOG).unwrap_or_else(|error| panic!("{id} refuses its disk: {error}")) {
            Recovery::Found(found) => Some(*found),
            Recovery::Empty => None,
        }
    }
}

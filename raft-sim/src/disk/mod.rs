//! A simulated disk with a page cache. A process can read written data at once, but the data is durable only
//! after a flush.

mod background_files;
pub(crate) mod frame;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raft_core::disk::{BackgroundOp, BackgroundOutcome, DiskBatch, DiskOp, FileName};

use crate::fault::{Fault, FaultInjector};
use background_files::BackgroundFiles;

/// The number of bytes that a disk writes atomically.
pub(crate) const SECTOR: usize = 512;

/// File contents by name.
pub(crate) type Files = BTreeMap<FileName, Vec<u8>>;

/// How a server's process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CrashKind {
    /// The process ends. The operating system keeps what the process wrote.
    Process,
    /// The host loses power. Any part of the unflushed data may be lost.
    Power,
}

/// A part of a file that was flushed.
#[derive(Clone, Debug)]
pub(crate) struct FlushedRange {
    pub(crate) file: FileName,
    pub(crate) offset: usize,
    pub(crate) length: usize,
    /// The number of the last frame in it, and of the last one that this frame records as durable. `None` if
    /// it has no frames.
    numbers: Option<(u64, u64)>,
    /// Whether recovery only rewrote the data of an earlier process. Such a write does not prove that an
    /// earlier flush happened.
    is_repair: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Disk {
    /// The durable files.
    files: Files,
    /// Operations that were executed, but not flushed.
    cached: Vec<DiskOp>,
    /// Batches that were received, but not executed.
    waiting: VecDeque<DiskBatch>,
    /// The parts of the log that were flushed, in order.
    flushed: Vec<FlushedRange>,
    /// Files written in the background, and not flushed.
    background_io: BackgroundFiles,
    /// Whether a flush has failed. Unflushed data is lost then.
    has_failed: bool,
}

impl Disk {
    /// Receives a batch. Returns whether the disk was idle, so that the caller must start it.
    pub(crate) fn submit(&mut self, batch: DiskBatch) -> bool {
        self.waiting.push_back(batch);
        self.waiting.len() == 1
    }

    /// The batch that the disk is executing.
    pub(crate) fn current(&self) -> Option<&DiskBatch> {
        self.waiting.front()
    }

    /// Completes the current batch. Returns it, and whether another one waits.
    pub(crate) fn finish(&mut self) -> (DiskBatch, bool) {
        let batch = self.waiting.pop_front().expect("the disk was at work");
        self.cached.extend(batch.ops.iter().cloned());
        if batch.sync {
            self.flush(false);
        }
        (batch, !self.waiting.is_empty())
    }

    /// Executes the repairs of a recovery, and flushes them. Does nothing if there are none.
    pub(crate) fn repair(&mut self, ops: &[DiskOp]) {
        if ops.is_empty() {
            return;
        }
        self.cached.extend(ops.iter().cloned());
        self.flush(true);
    }

    /// Returns the parts of the log that the last frame proves to have been flushed, and that share no sector
    /// with others. Several frames can be in flight to the disk at once, and none of them proves anything
    /// about the others.
    pub(crate) fn provably_flushed(&self) -> Vec<&FlushedRange> {
        let Some(last) = self.flushed.iter().rfind(|piece| !piece.is_repair) else { return Vec::new() };
        let Some((_, durable)) = last.numbers else { return Vec::new() };
        let is_proved = |piece: &&FlushedRange| piece.numbers.is_some_and(|(number, _)| number <= durable);
        let others = self.flushed.iter().filter(|piece| piece.numbers.is_some() && !is_proved(piece));
        let Some(first) = others.min_by_key(|piece| (&piece.file, piece.offset)) else { return Vec::new() };
        let is_elsewhere = |piece: &&FlushedRange| {
            first.file != piece.file || first.offset / SECTOR > (piece.offset + piece.length) / SECTOR
        };
        self.flushed.iter().filter(is_proved).filter(is_elsewhere).collect()
    }

    fn flush(&mut self, is_repair: bool) {
        for op in std::mem::take(&mut self.cached) {
            if let DiskOp::Write { file, offset, data } = &op {
                self.flushed.push(FlushedRange {
                    file: file.clone(),
                    offset: to_usize(*offset),
                    length: data.len(),
                    numbers: frame::last_numbers(data),
                    is_repair,
                });
            }
            apply(&mut self.files, &op);
        }
    }

    /// The files as a process reads them, including the cache.
    pub(crate) fn seen(&self) -> Files {
        let mut files = self.files.clone();
        self.cached.iter().for_each(|op| apply(&mut files, op));
        self.background_io.overlay(&mut files);
        files
    }

    /// Executes a background operation.
    pub(crate) fn execute_background(&mut self, op: &BackgroundOp) -> BackgroundOutcome {
        self.background_io.carry_out(op, &mut self.files)
    }

    /// Executes a background operation that was interrupted, because the process died or the disk failed.
    pub(crate) fn execute_interrupted(&mut self, op: &BackgroundOp, faults: &mut FaultInjector) {
        self.background_io.begin(op, &mut self.files, faults.dice(Fault::TornSector));
    }

    /// The durable files.
    pub(crate) fn safe(&self) -> &Files {
        &self.files
    }

    /// Returns an idle disk with the same files: as a process reads them if `as_seen`, otherwise only the
    /// durable content.
    pub(crate) fn copy(&self, as_seen: bool) -> Disk {
        let files = if as_seen { self.seen() } else { self.files.clone() };
        Disk { files, flushed: self.flushed.clone(), ..Disk::default() }
    }

    pub(crate) fn wipe(&mut self) {
        *self = Disk::default();
    }

    /// Makes a write or flush fail. Some of the waiting operations are then executed, the last one perhaps
    /// partly.
    pub(crate) fn fail(&mut self, faults: &mut FaultInjector) {
        self.has_failed = true;
        self.execute_prefix(faults);
        self.lose_power(faults);
    }

    /// Whether a write or flush has failed since the process started.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Ends the process, or cuts the power.
    pub(crate) fn crash(&mut self, death: CrashKind, faults: &mut FaultInjector) {
        self.has_failed = false;
        self.execute_prefix(faults);
        if death == CrashKind::Power {
            self.lose_power(faults);
        }
    }

    /// Executes only the first of the waiting operations.
    fn execute_prefix(&mut self, faults: &mut FaultInjector) {
        let mut ops: Vec<DiskOp> = self.waiting.drain(..).flat_map(|batch| batch.ops).collect();
        if faults.strikes(Fault::MidBatch) {
            let begun = faults.dice(Fault::MidBatch).index(ops.len() + 1);
            ops.truncate(begun);
        }
        // The last operation may have been interrupted. Each earlier one was complete before the next began.
        // An exception is the preparation of a file, which may continue in the background until a write
        // names the file.
        let begun = std::mem::take(&mut ops);
        for (at, op) in begun.iter().enumerate() {
            let is_last = at + 1 == begun.len();
            match op {
                DiskOp::Prepare { file, size, head } => {
                    let is_awaited = begun[at + 1..].iter().any(|later| names(later) == file);
                    if !is_awaited && faults.strikes(Fault::PrepareTorn) {
                        self.half_prepare(file, *size, head, faults);
                    } else {
                        self.cached.push(op.clone());
                    }
                }
                DiskOp::Replace { .. } if is_last && faults.strikes(Fault::ReplaceLost) => {}
                _ => self.cached.push(op.clone()),
            }
        }
        self.sync_directory();
    }

    fn half_prepare(&mut self, file: &FileName, size: u64, head: &Bytes, faults: &mut FaultInjector) {
        let rng = faults.dice(Fault::PrepareTorn);
        let length = rng.below(size + 1);
        let has_head = rng.one_in(2);
        let mut content = vec![0; to_usize(length)];
        if has_head && content.len() >= head.len() {
            content[..head.len()].copy_from_slice(head);
        }
        self.files.insert(file.clone(), content);
    }

    /// Makes all preparations, replacements and removals durable, in their order among the writes. These
    /// operations are durable as soon as they are done.
    fn sync_directory(&mut self) {
        let ops = std::mem::take(&mut self.cached);
        for op in ops {
            if matches!(op, DiskOp::Write { .. }) {
                self.cached.push(op);
            } else {
                let target = names(&op).clone();
                // Earlier writes to this file no longer matter.
                self.cached.retain(|write| *names(write) != target);
                apply(&mut self.files, &op);
            }
        }
    }

    fn lose_power(&mut self, faults: &mut FaultInjector) {
        self.sync_directory();
        self.background_io.lose_power(&mut self.files, faults);
        let ops = std::mem::take(&mut self.cached);
        if ops.is_empty() || faults.strikes(Fault::AllLost) {
            return;
        }
        if faults.strikes(Fault::AllKept) {
            self.cached = ops;
            // These writes may repeat data that was there before, so they do not prove an earlier flush.
            return self.flush(true);
        }
        for op in ops {
            if faults.strikes(Fault::SubsetLost) {
                continue;
            }
            if faults.strikes(Fault::TornSector) {
                tear(&mut self.files, &op, faults);
            } else {
                apply(&mut self.files, &op);
            }
        }
    }
}

fn names(op: &DiskOp) -> &FileName {
    match op {
        DiskOp::Prepare { file, .. }
        | DiskOp::Write { file, .. }
        | DiskOp::Replace { file, .. }
        | DiskOp::Remove { file } => file,
    }
}

fn apply(files: &mut Files, op: &DiskOp) {
    match op {
        DiskOp::Prepare { file, size, head } => {
            let mut content = vec![0; to_usize(*size)];
            content[..head.len()].copy_from_slice(head);
            files.insert(file.clone(), content);
        }
        DiskOp::Write { file, offset, data } => {
            let offset = to_usize(*offset);
            let content = files.get_mut(file).expect("a write to a file that was not prepared");
            assert!(content.len() >= offset + data.len(), "Disk: a write beyond the end of {file}");
            content[offset..offset + data.len()].copy_from_slice(data);
        }
        DiskOp::Replace { file, content } => drop(files.insert(file.clone(), content.to_vec())),
        DiskOp::Remove { file } => drop(files.remove(file)),
    }
}

/// Writes some sectors, and leaves the others as they were.
fn tear(files: &mut Files, op: &DiskOp, faults: &mut FaultInjector) {
    let DiskOp::Write { file, offset, data } = op else { return apply(files, op) };
    let start = to_usize(*offset);
    let content = files.get_mut(file).expect("a write to a file that was not prepared");
    let end = (start + data.len()).min(content.len());
    for sector in start / SECTOR..end.div_ceil(SECTOR) {
        let from = start.max(sector * SECTOR);
        let to = end.min((sector + 1) * SECTOR);
        if faults.dice(Fault::TornSector).one_in(2) {
            content[from..to].copy_from_slice(&data[from - start..to - start]);
        }
    }
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).expect("a file that fits into memory")
}

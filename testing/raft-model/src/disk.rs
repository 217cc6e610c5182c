//! A disk that completes writes only when the model says so, with the state that recovery finds on it.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, OnceLock};

use raft_core::disk::{BackgroundOp, BackgroundOutcome, DiskBatch, DiskOp, FileName, WriteSeq};
use raft_core::log::{LogOptions, Recovered, Recovery, recover};
use raft_core::replica::model::project_entry;
use raft_core::types::NodeId;

use crate::fingerprint::HashInput;

/// Segments are small, because each state of the model has its own files.
pub(crate) const LOG: LogOptions = LogOptions { segment_size: 4096 };

/// The files of a disk, and the state that recovery finds in them.
pub(crate) struct DiskImage {
    files: BTreeMap<FileName, Vec<u8>>,
    pub(crate) found: Recovered,
    digest: OnceLock<u64>,
}

impl DiskImage {
    fn new(files: BTreeMap<FileName, Vec<u8>>, id: &NodeId) -> DiskImage {
        match recover(&files, id, LOG) {
            Ok(Recovery::Found(found)) => DiskImage { files, found: *found, digest: OnceLock::new() },
            Ok(Recovery::Empty) => panic!("{id} finds its disk empty"),
            Err(error) => panic!("{id} refuses its disk: {error}"),
        }
    }

    fn digest(&self) -> u64 {
        *self.digest.get_or_init(|| HashInput::of(&self.files).finish())
    }

    /// Hashes what a later restart depends on: the recovered state, but not its position in the files.
    fn project(&self, names: &dyn Fn(&NodeId) -> u8, mut out: &mut dyn Hasher) {
        let found = &self.found;
        (found.hard_state.term, found.hard_state.voted_for.as_ref().map(names)).hash(&mut out);
        (found.entries.len(), found.commit_hint, found.admitted).hash(&mut out);
        found.identity.cluster_id.is_some().hash(&mut out);
        found.entries.iter().for_each(|entry| project_entry(entry, out));
    }
}

#[derive(Clone)]
struct PendingBatch {
    /// The files after all waiting batches.
    image: Arc<DiskImage>,
    last: WriteSeq,
    sync: bool,
}

/// The durable files, and the batches that wait to be flushed.
#[derive(Clone)]
pub(crate) struct Disk {
    id: NodeId,
    durable: Arc<DiskImage>,
    waiting: Option<PendingBatch>,
}

impl Disk {
    /// Creates a disk after these operations.
    pub(crate) fn holding(id: &NodeId, ops: &[DiskOp]) -> Disk {
        let mut files = BTreeMap::new();
        ops.iter().for_each(|op| op.carry_out(&mut files));
        Disk { id: id.clone(), durable: Arc::new(DiskImage::new(files, id)), waiting: None }
    }

    pub(crate) fn durable(&self) -> &Recovered {
        &self.durable.found
    }

    pub(crate) fn submit(&mut self, batch: &DiskBatch) {
        let before = self.waiting.as_ref().map_or(&self.durable, |waiting| &waiting.image);
        let image = self.with(before, &batch.ops);
        let sync = batch.sync || self.is_busy();
        self.waiting = Some(PendingBatch { image, last: batch.seq, sync });
    }

    fn with(&self, image: &DiskImage, ops: &[DiskOp]) -> Arc<DiskImage> {
        let mut files = image.files.clone();
        ops.iter().for_each(|op| op.carry_out(&mut files));
        Arc::new(DiskImage::new(files, &self.id))
    }

    /// Executes a background operation. Its result is durable at once.
    pub(crate) fn execute_background_io(&mut self, op: &BackgroundOp) -> BackgroundOutcome {
        let mut outcome = None;
        let waiting = self.waiting.as_mut().map(|waiting| &mut waiting.image);
        for image in waiting.into_iter().chain([&mut self.durable]) {
            let mut files = image.files.clone();
            outcome = Some(op.carry_out(&mut files));
            *image = Arc::new(DiskImage::new(files, &self.id));
        }
        outcome.expect("there is a durable image")
    }

    /// Whether a batch waits whose response the replica needs.
    pub(crate) fn is_busy(&self) -> bool {
        self.waiting.as_ref().is_some_and(|waiting| waiting.sync)
    }

    /// Whether a power failure would lose any writes.
    pub(crate) fn has_unflushed_writes(&self) -> bool {
        self.waiting.is_some()
    }

    /// Flushes all waiting batches and returns the number of the last one.
    pub(crate) fn flush(&mut self) -> Option<WriteSeq> {
        let waiting = self.waiting.take()?;
        self.durable = waiting.image;
        Some(waiting.last)
    }

    /// Ends the process. If `keep`, the operating system still writes the waiting batches; otherwise they are
    /// lost.
    pub(crate) fn crash(&mut self, keep: bool) {
        if let Some(waiting) = self.waiting.take().filter(|_| keep) {
            self.durable = waiting.image;
        }
    }

    /// Recovers the log as a new process does, including repairs at its end.
    pub(crate) fn restart(&mut self) -> Recovered {
        let found = self.durable.found.clone();
        self.durable = self.with(&self.durable, &found.repairs);
        found
    }

    /// Hashes every byte, durable or not.
    pub(crate) fn hash_state(&self, mut out: &mut dyn Hasher) {
        let waiting =
            self.waiting.as_ref().map(|waiting| (waiting.image.digest(), waiting.last.0, waiting.sync));
        (self.durable.digest(), waiting).hash(&mut out);
    }

    pub(crate) fn project(&self, names: &dyn Fn(&NodeId) -> u8, mut out: &mut dyn Hasher) {
        self.durable.project(names, out);
        self.is_busy().hash(&mut out);
        if let Some(waiting) = &self.waiting {
            waiting.image.project(names, out);
        }
    }
}

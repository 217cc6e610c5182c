//! The disk of a node without a data directory.

use std::collections::BTreeMap;
use std::sync::Arc;

use raft_core::disk::{BackgroundOp, BackgroundSeq, DiskBatch, FileName};
use raft_fork::sync::Mutex;

use super::{Completion, Disk};

/// Reports each batch as durable at once, but keeps only snapshots, which other nodes may need. When such a
/// node stops, its peers consider it a member that has lost its disk.
pub struct MemoryDisk {
    completions: Box<dyn Fn(Completion) + Send>,
    snapshots: MemoryFiles,
}

/// The contents of files by name.
pub(crate) type MemoryFiles = Arc<Mutex<BTreeMap<FileName, Vec<u8>>>>;

impl MemoryDisk {
    /// Creates a disk that reports to `completions`. That function must not submit anything itself.
    #[must_use]
    pub fn new(completions: impl Fn(Completion) + Send + 'static) -> MemoryDisk {
        MemoryDisk { completions: Box::new(completions), snapshots: MemoryFiles::default() }
    }

    /// Returns the files of snapshots.
    pub(crate) fn snapshots(&self) -> MemoryFiles {
        self.snapshots.clone()
    }
}

impl Disk for MemoryDisk {
    fn submit(&self, batch: DiskBatch) {
        (self.completions)(Completion::Persisted(batch.seq));
    }

    fn submit_background(&self, seq: BackgroundSeq, op: BackgroundOp) {
        let outcome = op.carry_out(&mut self.snapshots.lock());
        (self.completions)(Completion::Background { seq, outcome });
    }

    fn keeps_log(&self) -> bool {
        false
    }
}

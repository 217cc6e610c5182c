//! Reserves disk space with a placeholder file, which is deleted when the disk is full. That frees enough
//! space for one more segment, so the node can start, store its votes and follow until the operator has freed
//! space.

use std::io;

use raft_platform::fs::{allocate, remove_file, rename, sync_all};
use raft_platform::permissions::create;

use super::data_dir::DataDir;
use super::file_names::RESERVE_FILE;

/// The released log target, which users' filters name.
const LOG_TARGET: &str = "raft_node::disk::reserve";

/// The file's size in bytes: a segment of the default size, and some space for the file system itself.
const RESERVE_BYTES: u64 = 17 << 20;

impl DataDir {
    pub(super) fn has_reserve(&self) -> bool {
        self.file(RESERVE_FILE).exists()
    }

    /// Creates the file and syncs it.
    pub(super) fn create_reserve(&self) -> io::Result<()> {
        let unfinished = self.unfinished(RESERVE_FILE);
        let made = create(&unfinished).and_then(|file| {
            allocate(&file, RESERVE_BYTES)?;
            sync_all(&file)
        });
        let named = made.and_then(|()| rename(&unfinished, self.file(RESERVE_FILE)));
        if named.is_err() {
            // Do not let the incomplete file use disk space.
            let _ = remove_file(&unfinished);
        }
        named.and_then(|()| self.sync_directory())
    }

    /// Deletes the file. Returns whether it existed.
    pub(super) fn release_reserve(&self) -> bool {
        match remove_file(self.file(RESERVE_FILE)) {
            Ok(()) => {
                tracing::warn!(
                    target: LOG_TARGET,
                    dir = %self.path().display(),
                    "the disk is full: deleted the reserve"
                );
                // Ignore errors: if the name comes back after a crash, the file is deleted again.
                let _ = self.sync_directory();
                true
            }
            Err(_) => false,
        }
    }
}

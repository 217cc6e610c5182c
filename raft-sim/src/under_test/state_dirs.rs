//! The directories of state machines that keep their state on disk. These are real files.

use std::fs::{self, DirBuilder};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::reference_log::InstanceId;

/// One in this many processes of a server finds its directory deleted.
const DELETED_EVERY: u64 = 5;

/// A temporary directory with the directories of a test.
pub(crate) struct StateDirs {
    root: PathBuf,
    count: AtomicU64,
}

impl StateDirs {
    pub(crate) fn new() -> StateDirs {
        let name = format!("raft-sim-{:016x}", RandomState::new().hash_one(std::process::id()));
        StateDirs { root: std::env::temp_dir().join(name), count: AtomicU64::new(0) }
    }

    /// Removes all directories.
    pub(crate) fn clear(&self) {
        remove(&self.root);
    }

    /// Returns the directory for a state machine, as the last process of its server has left it.
    pub(super) fn open(self: &Arc<StateDirs>, instance: InstanceId) -> io::Result<StateDir> {
        let path = self.root.join(self.count.fetch_add(1, Ordering::Relaxed).to_string());
        let left = instance.server.map(|server| self.root.join(format!("left-by-{server}")));
        let mut builder = DirBuilder::new();
        // The playground builds this crate as WebAssembly too.
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.recursive(true).create(&path)?;
        match left.as_ref().filter(|left| left.exists()) {
            Some(left) if instance.generation.is_multiple_of(DELETED_EVERY) => remove(left),
            Some(left) => fs::rename(left, &path)?,
            None => {}
        }
        Ok(StateDir { path, left, _folders: Arc::clone(self) })
    }
}

impl Drop for StateDirs {
    fn drop(&mut self) {
        self.clear();
    }
}

/// The directory of one state machine. Dropping it removes the files.
pub(super) struct StateDir {
    pub(super) path: PathBuf,
    /// Where the next process of its server looks.
    left: Option<PathBuf>,
    _folders: Arc<StateDirs>,
}

impl StateDir {
    /// Keeps the files for the next process as they are now, before the state machine can close them. So
    /// does `kill -9`.
    pub(super) fn leave(&self) {
        if let Some(left) = &self.left
            && copy(&self.path, left).is_err()
        {
            remove(left);
        }
    }
}

impl Drop for StateDir {
    fn drop(&mut self) {
        remove(&self.path);
    }
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

fn remove(folder: &Path) {
    // Ignore the error: the directory may not exist, and leftovers do not affect a test.
    let _ = fs::remove_dir_all(folder);
}

//! The folders of state machines that keep their state on disk. These are real files.

use std::fs::{self, DirBuilder};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::ledger::Instance;

/// Every so many processes of a server find their folder deleted.
const DELETED_EVERY: u64 = 5;

/// A temporary directory with the folders of a trial.
pub(crate) struct Folders {
    root: PathBuf,
    count: AtomicU64,
}

impl Folders {
    pub(crate) fn new() -> Folders {
        let name = format!("raft-sim-{:016x}", RandomState::new().hash_one(std::process::id()));
        Folders { root: std::env::temp_dir().join(name), count: AtomicU64::new(0) }
    }

    /// Removes all folders.
    pub(crate) fn clear(&self) {
        remove(&self.root);
    }

    /// Returns the folder for a state machine, as the last process of its server has left it.
    pub(super) fn open(self: &Arc<Folders>, instance: Instance) -> io::Result<Folder> {
        let path = self.root.join(self.count.fetch_add(1, Ordering::Relaxed).to_string());
        let left = instance.server.map(|server| self.root.join(format!("left-by-{server}")));
        let mut builder = DirBuilder::new();
        // The playground builds this crate as WebAssembly too.
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.recursive(true).create(&path)?;
        match left.as_ref().filter(|left| left.exists()) {
            Some(left) if instance.life.is_multiple_of(DELETED_EVERY) => remove(left),
            Some(left) => fs::rename(left, &path)?,
            None => {}
        }
        Ok(Folder { path, left, _folders: Arc::clone(self) })
    }
}

impl Drop for Folders {
    fn drop(&mut self) {
        self.clear();
    }
}

/// The folder of one state machine. Dropping it removes the files.
pub(super) struct Folder {
    pub(super) path: PathBuf,
    /// Where the next process of its server looks.
    left: Option<PathBuf>,
    _folders: Arc<Folders>,
}

impl Folder {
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

impl Drop for Folder {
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
    // Ignore the error: the folder may not exist, and a rest of it harms no trial.
    let _ = fs::remove_dir_all(folder);
}

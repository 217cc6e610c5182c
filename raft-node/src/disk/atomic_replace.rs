//! Atomically replaces the contents of a data directory. After a crash at any point, the directory contains
//! either the old or the new data, and the next start completes the replacement.
//!
//! The new contents are created in `refounding/` within the data directory. Each of the following steps
//! renames files and syncs the names before the next step:
//!
//! 1. `refounding/` becomes `refounded/`. From then on the change will be completed.
//! 2. The old files move to `replaced-<new cluster id>/`, where they are kept.
//! 3. `refounded/` becomes `installing/`. From then on all other files in the data directory are new.
//! 4. The files in `installing/` move to the data directory, the identity last.
//!
//! Whoever opens the directory next completes the steps first.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use raft_core::log::{IDENTITY_FILE, Identity};
use raft_core::types::ClusterId;
use raft_platform::fs::{remove_dir_all, remove_file, rename, sync_parent};
use raft_platform::permissions::create_dir;

use super::file_names::{RECORDING, is_log_file};
use super::ignore_not_found;

const STAGING_DIR: &str = "refounding";
const COMMITTED_DIR: &str = "refounded";
const INSTALLING_DIR: &str = "installing";
const REPLACED_PREFIX: &str = "replaced-";

/// Whether this is the name of a directory that a replacement creates.
pub(crate) fn is_staging_dir(name: &str) -> bool {
    [STAGING_DIR, COMMITTED_DIR, INSTALLING_DIR].contains(&name) || name.starts_with(REPLACED_PREFIX)
}

/// Returns the cluster whose data was replaced by that of the cluster `by`, while the old data is kept.
pub(crate) fn replaced_cluster(dir: &Path, by: ClusterId) -> Option<ClusterId> {
    let text = fs::read(dir.join(format!("{REPLACED_PREFIX}{by}")).join(IDENTITY_FILE)).ok()?;
    Identity::decode(&text).ok()?.cluster_id
}

/// The file operations of a replacement. Each is durable when it returns.
pub(crate) trait FileOperations {
    /// Renames a file or directory.
    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()>;
    /// Creates a directory if it does not exist.
    fn create_dir(&mut self, path: &Path) -> io::Result<()>;
    /// Removes an empty directory.
    fn remove_dir(&mut self, path: &Path) -> io::Result<()>;
}

/// The operations of the real file system.
pub(crate) struct FileSystem;

impl FileOperations for FileSystem {
    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        rename(from, to)?;
        sync_parent(to)?;
        sync_parent(from)
    }

    fn create_dir(&mut self, path: &Path) -> io::Result<()> {
        create_dir(path)?;
        sync_parent(path)
    }

    fn remove_dir(&mut self, path: &Path) -> io::Result<()> {
        fs::remove_dir(path)?;
        sync_parent(path)
    }
}

/// Returns the path for the new contents. Removes what an earlier attempt has left there.
pub(crate) fn clear_staging_dir(dir: &Path) -> io::Result<PathBuf> {
    let path = dir.join(STAGING_DIR);
    ignore_not_found(remove_dir_all(&path))?;
    Ok(path)
}

/// Returns the identity in staged contents that are complete but not yet committed.
pub(crate) fn staged_identity(dir: &Path) -> Option<Identity> {
    let text = fs::read(dir.join(STAGING_DIR).join(IDENTITY_FILE)).ok()?;
    Identity::decode(&text).ok()
}

/// Commits the replacement: from now on it will be completed, even after a crash.
pub(crate) fn commit(dir: &Path, operations: &mut dyn FileOperations) -> io::Result<()> {
    operations.rename(&dir.join(STAGING_DIR), &dir.join(COMMITTED_DIR))
}

/// Whether a replacement was committed but is not complete.
pub(crate) fn is_committed(dir: &Path) -> bool {
    dir.join(COMMITTED_DIR).exists() || dir.join(INSTALLING_DIR).exists()
}

/// Completes a committed replacement. The caller must have locked the directory. Returns whether there was
/// one.
pub(crate) fn complete(dir: &Path) -> io::Result<bool> {
    complete_with(dir, &mut FileSystem)
}

pub(crate) fn complete_with(dir: &Path, operations: &mut dyn FileOperations) -> io::Result<bool> {
    let committed = dir.join(COMMITTED_DIR);
    let installing = dir.join(INSTALLING_DIR);
    let any = is_committed(dir);
    if committed.exists() {
        move_old_files(dir, &committed, operations)?;
        operations.rename(&committed, &installing)?;
    }
    if installing.exists() {
        install(dir, &installing, operations)?;
    }
    Ok(any)
}

/// Moves the old server's files away. Its recordings go too, because they depend on its log.
fn move_old_files(dir: &Path, committed: &Path, operations: &mut dyn FileOperations) -> io::Result<()> {
    let identity = Identity::decode(&fs::read(committed.join(IDENTITY_FILE))?)
        .map_err(|error| io::Error::new(ErrorKind::InvalidData, error.to_string()))?;
    let cluster_id = identity.cluster_id.map_or("none".to_owned(), |id| id.to_string());
    let kept = dir.join(format!("{REPLACED_PREFIX}{cluster_id}"));
    operations.create_dir(&kept)?;
    for name in names(dir)? {
        if is_log_file(&name) || name == RECORDING {
            operations.rename(&dir.join(&name), &kept.join(&name))?;
        }
    }
    Ok(())
}

fn install(dir: &Path, installing: &Path, operations: &mut dyn FileOperations) -> io::Result<()> {
    let mut new = names(installing)?;
    // The lock file stays, because it belongs to the data directory. The identity moves last, because it
    // marks the directory as complete.
    new.retain(|name| is_log_file(name));
    new.sort_by_key(|name| name == IDENTITY_FILE);
    for name in new {
        operations.rename(&installing.join(&name), &dir.join(&name))?;
    }
    for rest in names(installing)? {
        remove_file(installing.join(rest))?;
    }
    operations.remove_dir(installing)
}

/// Returns the names of all files. Invalid UTF-8 is replaced.
pub(super) fn names(dir: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

//! Writes a file under a temporary name. It gets its final name when it is complete, and is deleted
//! otherwise. It has keys and values in it, so only its owner can read it, or its group if the file that it
//! replaces allowed that.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use raft_platform::fs::{rename, sync_all, sync_parent};
use raft_platform::permissions::{keep_permissions, open_private};
use tempfile::{Builder, TempPath};

use crate::failure::Failure;

/// A file that appears under its final name atomically, once it is complete.
pub(crate) struct AtomicFile {
    /// The open file, to which the caller writes.
    pub(crate) file: File,
    /// The temporary path, which is deleted on drop. `None` for a device or pipe, which is written directly.
    temporary: Option<TempPath>,
    path: PathBuf,
}

impl AtomicFile {
    /// Creates the file.
    ///
    /// # Errors
    /// When it cannot be created.
    pub(crate) fn create(path: &Path) -> Result<AtomicFile, Failure> {
        let failed = |error: io::Error| Failure::usage(format!("cannot write {}: {error}", path.display()));
        let existing = fs::metadata(path);
        if existing.as_ref().is_ok_and(|found| !found.is_file()) {
            let file = OpenOptions::new().write(true).open(path).map_err(failed)?;
            return Ok(AtomicFile { file, temporary: None, path: path.to_owned() });
        }
        let path = resolve_symlink(path);
        let mut prefix = path.file_name().unwrap_or_default().to_owned();
        prefix.push(".");
        let directory = path.parent().unwrap_or(&path);
        // Unlike tempfile's own way to open a file, this makes it private on Windows too.
        let open = |name: &Path| open_private(OpenOptions::new().create_new(true), name);
        let created = Builder::new().prefix(&prefix).suffix(".part").make_in(directory, open);
        let (file, temporary) = created.map_err(failed)?.into_parts();
        keep_permissions(&file, existing.ok().as_ref());
        Ok(AtomicFile { file, temporary: Some(temporary), path })
    }

    /// Syncs the complete file, and gives it its final name.
    ///
    /// # Errors
    /// When the operating system refuses. An existing file with the final name is then unchanged.
    pub(crate) fn finish(self) -> Result<(), Failure> {
        let Some(temporary) = &self.temporary else { return Ok(()) };
        // Unlike tempfile's `persist`, `rename` waits for virus scanners on Windows.
        let named = sync_all(&self.file)
            .and_then(|()| rename(temporary, &self.path))
            .and_then(|()| sync_parent(&self.path));
        named.map_err(|error| Failure::usage(format!("cannot write {}: {error}", self.path.display())))
    }
}

/// Returns the target of a symbolic link, so that the rename does not replace the link. It need not exist.
fn resolve_symlink(path: &Path) -> PathBuf {
    fs::canonicalize(path).unwrap_or_else(|_| match (fs::read_link(path), path.parent()) {
        (Ok(target), Some(parent)) => parent.join(target),
        _ => path.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::io::Write as _;
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

    use super::*;

    #[test]
    fn only_a_complete_file_replaces_the_target_of_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        let link = dir.path().join("latest");
        fs::write(&path, "good").unwrap();
        std::os::unix::fs::symlink("backup", &link).unwrap();
        let mut first = AtomicFile::create(&path).unwrap();
        let mut second = AtomicFile::create(&link).unwrap();
        let mut abandoned = AtomicFile::create(&path).unwrap();
        first.file.write_all(b"better").unwrap();
        second.file.write_all(b"best").unwrap();
        abandoned.file.write_all(b"half").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"good");
        first.finish().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"better");
        second.finish().unwrap();
        drop(abandoned);
        assert_eq!(fs::read(&path).unwrap(), b"best");
        assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }

    #[test]
    fn a_file_that_cannot_be_renamed_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        let temporary = AtomicFile::create(&path).unwrap();
        fs::create_dir(&path).unwrap();
        assert!(temporary.finish().is_err());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn other_users_cannot_read_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        for (before, after) in [(None, 0o600), (Some(0o644), 0o640), (Some(0o400), 0o400)] {
            if let Some(mode) = before {
                fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            }
            let temporary = AtomicFile::create(&path).unwrap_or_else(|_| panic!("nobody writes it"));
            temporary.finish().unwrap_or_else(|_| panic!("it is complete"));
            assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, after);
        }
    }
}

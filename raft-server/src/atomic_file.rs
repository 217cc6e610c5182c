//! Writes a file under a temporary name. It gets its final name when it is complete, and is deleted
//! otherwise. It has keys and values in it, so only its owner can read it, or its group if the file that it
//! replaces allowed that.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use raft_platform::fs::{is_same_file, remove_file, rename, sync_all, sync_parent, try_lock};
use raft_platform::permissions::{keep_permissions, open_private};

use crate::failure::Failure;

/// A file that appears under its final name atomically, once it is complete.
pub(crate) struct AtomicFile {
    /// The open file, to which the caller writes.
    pub(crate) file: File,
    /// The temporary path. `None` for a device or pipe, which is written directly.
    temporary: Option<PathBuf>,
    path: PathBuf,
}

impl AtomicFile {
    /// Creates the file.
    ///
    /// # Errors
    /// When it cannot be created, or another command is writing it.
    pub(crate) fn create(path: &Path) -> Result<AtomicFile, Failure> {
        let failed = |error: io::Error| Failure::usage(format!("cannot write {}: {error}", path.display()));
        let existing = fs::metadata(path);
        if existing.as_ref().is_ok_and(|found| !found.is_file()) {
            let file = OpenOptions::new().write(true).open(path).map_err(failed)?;
            return Ok(AtomicFile { file, temporary: None, path: path.to_owned() });
        }
        let path = resolve_symlink(path);
        let mut name = path.as_os_str().to_owned();
        name.push(".part");
        let temporary = PathBuf::from(name);
        let file = open_exclusive(&temporary).map_err(failed)?;
        keep_permissions(&file, existing.ok().as_ref());
        Ok(AtomicFile { file, temporary: Some(temporary), path })
    }

    /// Syncs the complete file, and gives it its final name.
    ///
    /// # Errors
    /// When the operating system refuses. An existing file with the final name is then unchanged.
    pub(crate) fn finish(mut self) -> Result<(), Failure> {
        let Some(temporary) = &self.temporary else { return Ok(()) };
        let named = sync_all(&self.file)
            .and_then(|()| rename(temporary, &self.path))
            .and_then(|()| sync_parent(&self.path));
        named.map_err(|error| Failure::usage(format!("cannot write {}: {error}", self.path.display())))?;
        self.temporary = None;
        Ok(())
    }
}

/// Returns the target of a symbolic link, so that the rename does not replace the link. It need not exist.
fn resolve_symlink(path: &Path) -> PathBuf {
    fs::canonicalize(path).unwrap_or_else(|_| match (fs::read_link(path), path.parent()) {
        (Ok(target), Some(parent)) => parent.join(target),
        _ => path.to_owned(),
    })
}

/// Opens an empty file that no other command writes. An interrupted command may have left the file behind.
fn open_exclusive(path: &Path) -> io::Result<File> {
    loop {
        let file = open_private(OpenOptions::new().create(true).truncate(false), path)?;
        match try_lock(&file) {
            Err(TryLockError::WouldBlock) => {
                return Err(io::Error::new(ErrorKind::ResourceBusy, "another command is writing it"));
            }
            // Some network file systems have no locks.
            Ok(()) | Err(TryLockError::Error(_)) => {}
        }
        // Another command may just have given this file its final name, or have deleted it.
        if is_same_file(&file, path).unwrap_or(false) {
            file.set_len(0)?;
            return Ok(file);
        }
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        if let Some(temporary) = &self.temporary {
            let _ = remove_file(temporary);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::io::Write as _;
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

    use super::*;

    #[test]
    fn two_commands_do_not_write_one_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        let link = dir.path().join("latest");
        fs::write(&path, "good").unwrap();
        std::os::unix::fs::symlink("backup", &link).unwrap();
        let mut first = AtomicFile::create(&path).unwrap_or_else(|_| panic!("nobody writes it"));
        assert!(AtomicFile::create(&link).is_err());
        first.file.write_all(b"better").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"good");
        first.finish().unwrap_or_else(|_| panic!("it is complete"));
        let mut second = AtomicFile::create(&link).unwrap_or_else(|_| panic!("the first is done"));
        second.file.write_all(b"best").unwrap();
        second.finish().unwrap_or_else(|_| panic!("it is complete"));
        assert_eq!(fs::read(&path).unwrap(), b"best");
        assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }

    #[test]
    fn nothing_is_written_through_a_link_under_its_temporary_name() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        let other = dir.path().join("notes");
        fs::write(&other, "notes").unwrap();
        std::os::unix::fs::symlink("notes", dir.path().join("backup.part")).unwrap();
        assert!(AtomicFile::create(&path).is_err());
        assert_eq!(fs::read(&other).unwrap(), b"notes");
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

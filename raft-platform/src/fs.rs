//! Files and directories: positional I/O, syncs, renames, locks and identity.

use std::io;
use std::path::Path;

use raft_fork::File;

pub use crate::system::fs::*;

/// An open directory.
#[derive(Debug)]
pub struct Directory(File);

impl Directory {
    /// Opens a directory. It can still be renamed or removed.
    pub fn open(path: &Path) -> io::Result<Directory> {
        open_directory(path).map(Directory)
    }

    /// Makes the names in the directory durable.
    pub fn sync(&self) -> io::Result<()> {
        sync_names(&self.0)
    }

    /// Returns the directory's handle.
    #[must_use]
    pub fn as_file(&self) -> &File {
        &self.0
    }
}

/// Makes the names in a directory durable.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    Directory::open(path)?.sync()
}

/// Makes the name of a file or directory durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    sync_directory(path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new(".")))
}

/// Whether file managers or operating systems create files with this name by themselves. A disk can move
/// between systems, so the answer is the same on all.
#[must_use]
pub fn is_system_file(name: &str) -> bool {
    const NAMES: [&str; 12] = [
        "lost+found",
        ".directory",
        ".DS_Store",
        ".fseventsd",
        ".localized",
        ".Spotlight-V100",
        ".TemporaryItems",
        ".Trashes",
        "$RECYCLE.BIN",
        "desktop.ini",
        "System Volume Information",
        "Thumbs.db",
    ];
    // On other file systems than its own, macOS stores the extended attributes of NAME in `._NAME`.
    name.starts_with("._") || NAMES.iter().any(|known| known.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::fs::{self, OpenOptions, TryLockError};

    use super::*;

    #[test]
    fn a_locked_file_can_be_read_but_not_locked_again() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("lock");
        fs::write(&path, "12345").unwrap();
        let [first, second] =
            [(); 2].map(|()| OpenOptions::new().read(true).write(true).open(&path).unwrap());
        try_lock(&first).unwrap();
        first.write_all_at(b"ab", 1).unwrap();
        assert_matches!(try_lock(&second), Err(TryLockError::WouldBlock));
        let mut text = [0; 4];
        second.read_exact_at(&mut text, 1).unwrap();
        assert_eq!(&text, b"ab45");
        assert_eq!(second.read_exact_at(&mut text, 2).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        unlock(&first).unwrap();
        try_lock(&second).unwrap();
    }

    #[test]
    fn an_open_file_keeps_its_identity_when_it_is_renamed() {
        let directory = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|name| directory.path().join(name));
        let file = fs::File::create(&old).unwrap();
        allocate(&file, 5000).unwrap();
        sync_all(&file).unwrap();
        rename(&old, &new).unwrap();
        sync_parent(&new).unwrap();
        assert_eq!(is_same_file(&file, &old).unwrap_err().kind(), io::ErrorKind::NotFound);
        fs::write(&old, [0; 5000]).unwrap();
        assert!(is_same_file(&file, &new).unwrap() && !is_same_file(&file, &old).unwrap());
        assert_ne!(change_stamp(&old).unwrap(), change_stamp(&new).unwrap());
        assert_eq!(fs::read(&new).unwrap(), [0; 5000]);
    }

    #[test]
    fn stored_paths_have_forward_slashes() {
        let path = Path::new("pages").join("é");
        assert_eq!(encode_path(&path).unwrap(), "pages/é".as_bytes());
        assert_eq!(decode_path("pages/é".as_bytes()).unwrap(), path);
    }
}

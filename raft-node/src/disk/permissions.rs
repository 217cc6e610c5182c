//! The permissions and ownership of a node's files, which contain keys, values and the hashes of access
//! tokens.
//!
//! New files and directories are accessible only to the owner. A data directory may also be accessible to its
//! group, for a backup user in the service's group or as a Kubernetes volume with an `fsGroup`; new files in
//! it then are too. If root runs a node in another user's directory, new files belong to that user, who
//! otherwise could not use them later.

use std::fs::{self, DirBuilder, OpenOptions, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::{
    DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown,
};
use std::path::Path;

use raft_fork::File;
use rustix::fs::{CWD, Dir, Mode, OFlags, openat};
use rustix::io::Errno;
use rustix::path::Arg;
use rustix::process::geteuid;

/// The permission bits of users who are neither the owner nor in the group.
const OTHER_USERS_MASK: u32 = 0o007;

/// Creates a file, or empties an existing one, as [`File::create`].
pub(crate) fn create(path: &Path) -> io::Result<File> {
    create_with(OpenOptions::new().write(true).create(true).truncate(true), path)
}

/// Opens a file with options that may create it.
pub(crate) fn create_with(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    options.mode(0o600 | group_mode(path) & 0o060);
    let Some(owner) = non_root_owner_of_parent(path) else { return File::with(options, path) };
    // Prevent the directory's owner from redirecting root to another file with a symbolic link.
    options.custom_flags(OFlags::NOFOLLOW.bits().cast_signed());
    let file = File::with(options, path).map_err(|error| match Errno::from_io_error(&error) {
        Some(Errno::LOOP) => io::Error::other("it is a link, which root does not follow"),
        _ => error,
    })?;
    chown_from_root(&file, owner)?;
    Ok(file)
}

/// Creates a directory within a data directory, if it does not exist.
pub(crate) fn create_dir(path: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700 | group_mode(path)).create(path) {
        Ok(()) => chown_to_parent_owner(path),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
}

/// Creates a data directory and its missing parents, which are `missing`, the first one last.
pub(super) fn create_data_dir(path: &Path, missing: &[&Path]) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    missing.iter().rev().try_for_each(|made| chown_to_parent_owner(made))
}

/// If root has created a directory, changes its owner to that of its parent.
fn chown_to_parent_owner(made: &Path) -> io::Result<()> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match non_root_owner_of_parent(made) {
        Some(owner) => chown_from_root(&fs::File::from(openat(CWD, made, flags, Mode::empty())?), owner),
        None => Ok(()),
    }
}

/// Changes the owner of a root-owned file or directory, unless it has other hard links.
fn chown_from_root(file: &fs::File, (user, group): (u32, u32)) -> io::Result<()> {
    let found = file.metadata()?;
    let is_only_here = found.is_dir() || found.is_file() && found.nlink() == 1;
    if found.uid() != 0 || !is_only_here {
        return Ok(());
    }
    match fchown(file, Some(user), Some(group)) {
        // In a container, root may not be allowed to change owners.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        given => given,
    }
}

/// If this is root, returns the user and the group of the directory of this path, unless it is root's.
fn non_root_owner_of_parent(path: &Path) -> Option<(u32, u32)> {
    let parent = path.parent().filter(|_| geteuid().is_root())?;
    let found = fs::metadata(if parent.as_os_str().is_empty() { Path::new(".") } else { parent }).ok()?;
    (found.uid() != 0).then(|| (found.uid(), found.gid()))
}

/// The group's permission bits on the parent of this path. A world-readable directory only reflects the usual
/// umask, and says nothing about the group.
fn group_mode(path: &Path) -> u32 {
    let parent = path.parent().and_then(|parent| fs::metadata(parent).ok());
    let mode = parent.map_or(0, |parent| parent.permissions().mode());
    if mode & OTHER_USERS_MASK == 0 { mode & 0o070 } else { 0 }
}

/// Recursively removes the permissions of other users. The owner and the group keep theirs. Returns whether
/// anything changed.
///
/// # Errors
/// When the operating system refuses, for example because the files belong to another user.
pub(super) fn revoke_other_users(path: &Path) -> io::Result<bool> {
    revoke_other_users_at(CWD, path)
}

/// As [`revoke_other_users`], but for the directory alone.
pub(super) fn revoke_other_users_on_dir(directory: &Path) -> io::Result<bool> {
    let mode = fs::metadata(directory)?.permissions().mode();
    if mode & OTHER_USERS_MASK != 0 {
        fs::set_permissions(directory, Permissions::from_mode(mode & !OTHER_USERS_MASK))?;
    }
    Ok(mode & OTHER_USERS_MASK != 0)
}

/// Does not follow symbolic links, and skips files with other hard links.
fn revoke_other_users_at(within: BorrowedFd<'_>, name: impl Arg + Copy) -> io::Result<bool> {
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = match openat(within, name, flags, Mode::empty()) {
        Ok(file) => fs::File::from(file),
        Err(Errno::LOOP | Errno::NOENT) => return Ok(false),
        Err(error) => return Err(error.into()),
    };
    let found = file.metadata()?;
    let is_only_here = found.is_dir() || found.is_file() && found.nlink() == 1;
    if !is_only_here {
        return Ok(false);
    }
    let mut closed = found.mode() & OTHER_USERS_MASK != 0;
    if closed {
        file.set_permissions(Permissions::from_mode(found.mode() & !OTHER_USERS_MASK))?;
    }
    if found.is_dir() {
        for entry in Dir::read_from(&file)? {
            let entry = entry?;
            if ![c".", c".."].contains(&entry.file_name()) {
                closed |= revoke_other_users_at(file.as_fd(), entry.file_name())?;
            }
        }
    }
    Ok(closed)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{lchown, symlink};

    use bytes::Bytes;
    use raft_core::disk::DiskOp;

    use super::super::DataDir;
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    fn set(path: &Path, mode: u32) {
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    fn write(dir: &DataDir, file: &str) {
        let content = Bytes::from_static(b"secret");
        dir.apply(&[DiskOp::Replace { file: file.to_owned(), content }]).unwrap();
    }

    #[test]
    fn new_data_is_for_its_owner() {
        let root = tempfile::tempdir().unwrap();
        set(root.path(), 0o755);
        let path = root.path().join("raft-data/node_0");
        let dir = DataDir::open(&path).unwrap();
        write(&dir, "identity");
        assert_eq!([mode(&root.path().join("raft-data")), mode(&path)], [0o700; 2]);
        assert_eq!([mode(&path.join("identity")), mode(&path.join("lock"))], [0o600; 2]);
        assert_eq!(mode(root.path()), 0o755, "not the node's");
    }

    #[test]
    fn what_root_writes_belongs_to_the_owner_of_the_directory() {
        if !geteuid().is_root() {
            return;
        }
        let root = tempfile::tempdir().unwrap();
        fs::set_permissions(root.path(), Permissions::from_mode(0o755)).unwrap();
        lchown(root.path(), Some(1234), Some(1235)).unwrap();
        let path = root.path().join("raft-data/node_0");
        let dir = DataDir::open(&path).unwrap();
        write(&dir, "identity");
        create_dir(&path.join("recording")).unwrap();
        create(&path.join("recording/piece")).unwrap();
        for name in ["..", "", "identity", "lock", "recording", "recording/piece"] {
            let found = fs::metadata(path.join(name)).unwrap();
            assert_eq!((found.uid(), found.gid()), (1234, 1235), "{name}");
        }
    }

    #[test]
    fn root_gives_no_file_away_that_was_there_before() {
        if !geteuid().is_root() {
            return;
        }
        let root = tempfile::tempdir().unwrap();
        let theirs = root.path().join("theirs");
        let outside = root.path().join("outside");
        let lock = theirs.join("lock");
        let is_untouched = |why| {
            let uid = fs::metadata(&outside).unwrap().uid();
            assert_eq!((fs::read_to_string(&outside).unwrap().as_str(), uid), ("of root", 0), "{why}");
        };
        fs::create_dir(&theirs).unwrap();
        fs::write(&outside, "of root").unwrap();
        lchown(&theirs, Some(1234), Some(1235)).unwrap();
        symlink(&outside, &lock).unwrap();
        let error = DataDir::open(&theirs).map(drop).unwrap_err().to_string();
        is_untouched("a link");
        assert!(error.contains("it is a link"), "{error}");
        fs::remove_file(&lock).unwrap();
        fs::hard_link(&outside, &lock).unwrap();
        create_with(OpenOptions::new().append(true).create(true), &lock).unwrap();
        is_untouched("a second name");
    }

    #[test]
    fn data_of_earlier_releases_is_closed_to_others_and_stays_open_to_its_group() {
        let root = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        let path = root.path();
        let outside = other.path().join("file");
        fs::create_dir_all(path.join("recording/current")).unwrap();
        let names = ["identity", "recording/current/piece", "recording", "recording/current", ""];
        fs::write(&outside, "").unwrap();
        for name in &names[..2] {
            fs::write(path.join(name), "").unwrap();
        }
        symlink(&outside, path.join("recording/link")).unwrap();
        fs::hard_link(&outside, path.join("recording/second-name")).unwrap();
        for (file, mode) in names.iter().map(|name| path.join(name)).zip([0o644, 0o664, 0o755, 0o755, 0o2775])
        {
            set(&file, mode);
        }
        set(&outside, 0o644);
        let dir = DataDir::open(path).unwrap();
        assert_eq!(names.map(|name| mode(&path.join(name))), [0o640, 0o660, 0o750, 0o750, 0o2770]);
        assert_eq!(mode(&outside), 0o644);
        write(&dir, "snapshot-00000000000000000001");
        assert_eq!(mode(&path.join("snapshot-00000000000000000001")) & 0o647, 0o640, "as the group expects");
    }

    #[test]
    fn what_others_keep_beside_the_data_stays_open() {
        let root = tempfile::tempdir().unwrap();
        let identity = root.path().join("identity");
        let theirs = root.path().join("ca.crt");
        for file in [&identity, &theirs] {
            fs::write(file, "").unwrap();
            set(file, 0o644);
        }
        set(root.path(), 0o755);
        let _dir = DataDir::open(root.path()).unwrap();
        assert_eq!([mode(root.path()), mode(&theirs), mode(&identity)], [0o755, 0o644, 0o640]);
    }
}

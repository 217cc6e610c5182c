//! The permissions and ownership of a node's files, which contain keys, values and the hashes of access
//! tokens.
//!
//! New files and directories are accessible only to the owner. A data directory may also be accessible to its
//! group, for a backup user in the service's group or as a Kubernetes volume with an `fsGroup`; new files in
//! it then are too. If root runs a node in another user's directory, new files belong to that user, who
//! otherwise could not use them later.

use std::fs::{self, DirBuilder, Metadata, OpenOptions, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::{
    DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown,
};
use std::path::{Path, PathBuf};

use raft_fork::File;
use rustix::fs::{CWD, Dir, Mode, OFlags, openat};
use rustix::io::Errno;
use rustix::path::Arg;
use rustix::process::geteuid;

pub use super::chown::chown_like;

/// The permission bits of users who are neither the owner nor in the group.
const OTHER_USERS_MASK: u32 = 0o007;

/// Creates a file, or empties an existing one, as [`File::create`].
pub fn create(path: &Path) -> io::Result<File> {
    create_with(OpenOptions::new().write(true).create(true).truncate(true), path)
}

/// Opens a file with options that may create it.
pub fn create_with(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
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
pub fn create_dir(path: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700 | group_mode(path)).create(path) {
        Ok(()) => chown_to_parent_owner(path),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
}

/// Creates a data directory and its missing parents, which are `missing`, the first one last.
pub fn create_data_dir(path: &Path, missing: &[&Path]) -> io::Result<()> {
    create_private_dir_all(path)?;
    missing.iter().rev().try_for_each(|made| chown_to_parent_owner(made))
}

/// Creates a directory and its missing parents, which only this user can access.
pub fn create_private_dir_all(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Opens a file outside a data directory for writing. If that creates it, only this user can access it. It
/// does not follow a symbolic link, which somebody else may have made under this name.
pub fn open_private(options: &mut OpenOptions, path: &Path) -> io::Result<fs::File> {
    options.write(true).mode(0o600).custom_flags(OFlags::NOFOLLOW.bits().cast_signed()).open(path)
}

/// Opens a file for writing. If that creates it, all users can read it.
pub fn open_public(options: &mut OpenOptions, path: &Path) -> io::Result<fs::File> {
    options.write(true).mode(0o644).open(path)
}

/// Gives a private file the permissions that the owner and the group have on the file that it replaces.
pub fn keep_permissions(file: &fs::File, replaced: Option<&Metadata>) {
    let mode = replaced.map_or(0o600, |replaced| replaced.mode() & !OTHER_USERS_MASK);
    // Ignore errors: some file systems, as on USB sticks, have no permissions.
    let _ = file.set_permissions(Permissions::from_mode(mode));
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

/// Removes the permissions of other users from a node's files, recursively. The owner and the group keep
/// theirs. If the directory also has foreign files, it keeps its own permissions, so that those stay
/// accessible. Returns whether anything changed.
pub fn restrict_data_dir(path: &Path, node_files: &[PathBuf], has_foreign_files: bool) -> io::Result<bool> {
    let directory = (!has_foreign_files).then(|| revoke_other_users_on_dir(path));
    let files = node_files.iter().map(|file| revoke_other_users_at(CWD, file.as_path()));
    // Try all, even if one fails.
    let results: Vec<io::Result<bool>> = directory.into_iter().chain(files).collect();
    results.into_iter().try_fold(false, |any, changed| Ok(any | changed?))
}

fn revoke_other_users_on_dir(directory: &Path) -> io::Result<bool> {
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

//! Changes the owner of new files to the user that runs the node.

use std::fs;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Dir, Gid, Mode, OFlags, Uid, chownat, fchown, openat};
use rustix::io::Errno;
use rustix::path::Arg;
use rustix::process::geteuid;

/// When run as root, recursively changes the owner of `path` to the owner of `like`.
pub fn chown_like(path: &Path, like: &Path) -> io::Result<()> {
    if !geteuid().is_root() {
        return Ok(());
    }
    let owner = fs::metadata(like)?;
    chown_recursively(CWD, path, (Uid::from_raw(owner.uid()), Gid::from_raw(owner.gid())))
}

/// Does not follow symbolic links: anyone who can write to the directory could redirect root to other files.
/// For the same reason, a directory is changed after its contents.
fn chown_recursively(within: BorrowedFd<'_>, name: impl Arg + Copy, owner: (Uid, Gid)) -> io::Result<()> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let directory = match openat(within, name, flags, Mode::empty()) {
        Ok(directory) => directory,
        Err(Errno::NOTDIR | Errno::LOOP) => {
            return Ok(chownat(within, name, Some(owner.0), Some(owner.1), AtFlags::SYMLINK_NOFOLLOW)?);
        }
        Err(error) => return Err(error.into()),
    };
    for file in Dir::read_from(&directory)? {
        let file = file?;
        if ![c".", c".."].contains(&file.file_name()) {
            chown_recursively(directory.as_fd(), file.file_name(), owner)?;
        }
    }
    Ok(fchown(&directory, Some(owner.0), Some(owner.1))?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, symlink};

    use super::*;

    #[test]
    fn files_created_by_root_belong_to_the_owner_of_the_directory() {
        let root = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        let data = root.path().join("data");
        let outside = other.path().join("file");
        fs::create_dir_all(data.join("a/b")).unwrap();
        fs::write(data.join("a/file"), "").unwrap();
        fs::write(&outside, "").unwrap();
        symlink(&outside, data.join("link")).unwrap();
        symlink(other.path(), data.join("a/links")).unwrap();
        let ours = geteuid().as_raw();
        let is_root = geteuid().is_root();
        if is_root {
            chown(root.path(), Some(1234), Some(1234)).unwrap();
        }
        chown_like(&data, root.path()).unwrap();
        let owner = |path: &Path| fs::symlink_metadata(path).unwrap().uid();
        for name in ["", "a", "a/b", "a/file", "a/links", "link"] {
            assert_eq!(owner(&data.join(name)), if is_root { 1234 } else { ours }, "{name}");
        }
        assert_eq!((owner(&outside), owner(other.path())), (ours, ours));
    }
}

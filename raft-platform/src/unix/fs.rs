//! Files and directories.

use std::ffi::OsStr;
use std::fs::{self, File, TryLockError};
pub use std::fs::{remove_dir_all, remove_file, rename};
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
pub use std::os::unix::fs::FileExt;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::io::Errno;

/// Makes a file's content and metadata durable.
pub fn sync_all(file: &File) -> io::Result<()> {
    file.sync_all().or_else(|error| sync_without_device_flush(file, error))
}

/// Makes a file's content durable.
pub fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data().or_else(|error| sync_without_device_flush(file, error))
}

/// On macOS, Rust syncs with `F_FULLFSYNC`, which network shares may not support. Only then is a plain
/// `fsync` used. After any other error, a second sync could report success for data that was lost.
fn sync_without_device_flush(file: &File, error: io::Error) -> io::Result<()> {
    static HAS_WARNED: AtomicBool = AtomicBool::new(false);
    let unsupported = [Errno::NOTSUP, Errno::OPNOTSUPP, Errno::NOTTY, Errno::INVAL];
    let is_unsupported = Errno::from_io_error(&error).is_some_and(|code| unsupported.contains(&code));
    if !cfg!(target_vendor = "apple") || !is_unsupported {
        return Err(error);
    }
    if !HAS_WARNED.swap(true, Ordering::Relaxed) {
        tracing::warn!(%error, "the file system does not support F_FULLFSYNC, so a power failure can lose \
            acknowledged writes: keep the data on a local disk");
    }
    Ok(rustix::fs::fsync(file)?)
}

pub(crate) fn open_directory(path: &Path) -> io::Result<raft_fork::File> {
    raft_fork::File::open(path)
}

pub(crate) fn sync_names(directory: &File) -> io::Result<()> {
    sync_all(directory)
}

/// Allocates the blocks of an empty file. It then reads as zeros.
pub fn allocate(file: &File, size: u64) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    match rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, size) {
        Err(Errno::OPNOTSUPP) => {}
        allocated => return Ok(allocated?),
    }
    fill_with_zeros(file, size)
}

fn fill_with_zeros(mut file: &File, size: u64) -> io::Result<()> {
    io::copy(&mut io::repeat(0).take(size), &mut file).map(drop)
}

/// Takes an exclusive advisory lock. Others can still read the file.
pub fn try_lock(file: &File) -> Result<(), TryLockError> {
    file.try_lock()
}

/// Releases the lock of [`try_lock`].
pub fn unlock(file: &File) -> io::Result<()> {
    file.unlock()
}

/// Whether the path refers to this open file or directory.
pub fn is_same_file(file: &File, path: &Path) -> io::Result<bool> {
    #[cfg(target_os = "linux")]
    if let Some(found) = inode(rustix::fs::CWD, path)
        && let Some(open) = inode(file, Path::new(""))
    {
        return Ok(open == found);
    }
    let found = fs::metadata(path)?;
    let open = file.metadata()?;
    Ok((open.dev(), open.ino()) == (found.dev(), found.ino()))
}

/// Returns a file's device and inode number without reading its timestamps. Once those were read, Linux 6.13
/// and later update them at the next write, and the following sync may have to write the inode too.
#[cfg(target_os = "linux")]
fn inode(base: impl std::os::fd::AsFd, path: &Path) -> Option<(u32, u32, u64)> {
    use rustix::fs::{AtFlags, StatxFlags, statx};

    let found = statx(base, path, AtFlags::EMPTY_PATH, StatxFlags::INO).ok()?;
    Some((found.stx_dev_major, found.stx_dev_minor, found.stx_ino))
}

/// Differs after a file was changed or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeStamp([u64; 3], [i64; 4]);

/// Returns which file is at the path, its length, and when it last changed.
pub fn change_stamp(path: &Path) -> io::Result<ChangeStamp> {
    let found = fs::metadata(path)?;
    let times = [found.mtime(), found.mtime_nsec(), found.ctime(), found.ctime_nsec()];
    Ok(ChangeStamp([found.dev(), found.ino(), found.len()], times))
}

/// Whether this process or the host has too many open files.
#[must_use]
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

/// Encodes a relative path for other hosts, with `/` as the separator.
pub fn encode_path(path: &Path) -> io::Result<Vec<u8>> {
    Ok(path.as_os_str().as_bytes().to_vec())
}

/// Decodes the result of [`encode_path`] on any system.
pub fn decode_path(bytes: &[u8]) -> io::Result<PathBuf> {
    Ok(OsStr::from_bytes(bytes).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_blocks_of_a_file_are_allocated() {
        for allocate in [allocate, fill_with_zeros] {
            let file = tempfile::tempfile().unwrap();
            allocate(&file, 1 << 20).unwrap();
            let allocated = file.metadata().unwrap().blocks() * 512;
            assert!(allocated >= 1 << 20, "{allocated} bytes");
        }
    }
}

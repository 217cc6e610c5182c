//! Files and directories.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::windows::fs::{FileExt as _, OpenOptionsExt as _};
use std::os::windows::io::AsRawHandle as _;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::thread::sleep;
use std::time::{Duration, SystemTime};

use windows_sys::Win32::Foundation::{
    ERROR_ACCESS_DENIED, ERROR_DIR_NOT_EMPTY, ERROR_INVALID_FUNCTION, ERROR_LOCK_VIOLATION,
    ERROR_NOT_SUPPORTED, ERROR_SHARING_VIOLATION, ERROR_TOO_MANY_OPEN_FILES,
};
use windows_sys::Win32::Storage::FileSystem::{
    BY_HANDLE_FILE_INFORMATION, FILE_ADD_FILE, FILE_ADD_SUBDIRECTORY, FILE_FLAG_BACKUP_SEMANTICS,
    FILE_READ_ATTRIBUTES, GetFileInformationByHandle, LockFile, UnlockFile,
};

use super::{check, has_code};

/// Both halves of the offset of the locked byte. Locks are mandatory, so it lies beyond any content.
const LOCK_OFFSET: u32 = 1 << 30;

/// The delays between the attempts to rename or remove a file. They add up to two seconds.
const RETRY_DELAYS_MS: [u64; 9] = [1, 4, 15, 30, 50, 100, 300, 500, 1000];

/// I/O at offsets. Unlike on Unix, it moves the file's cursor.
pub trait FileExt {
    /// Reads some bytes, and returns their number.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Fills the buffer.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes all bytes.
    fn write_all_at(&self, data: &[u8], offset: u64) -> io::Result<()>;
}

impl FileExt for File {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.seek_read(buffer, offset)
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let mut done = 0;
        while done < buffer.len() {
            match self.seek_read(&mut buffer[done..], offset + done as u64)? {
                0 => return Err(ErrorKind::UnexpectedEof.into()),
                read => done += read,
            }
        }
        Ok(())
    }

    fn write_all_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        let mut done = 0;
        while done < data.len() {
            match self.seek_write(&data[done..], offset + done as u64)? {
                0 => return Err(ErrorKind::WriteZero.into()),
                written => done += written,
            }
        }
        Ok(())
    }
}

/// Makes a file's content and metadata durable.
pub fn sync_all(file: &File) -> io::Result<()> {
    file.sync_all()
}

/// Makes a file's content durable.
pub fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data()
}

/// Syncing needs the right to add files or the right to add directories. In `C:\`, users have only the
/// second.
pub(crate) fn open_directory(path: &Path) -> io::Result<raft_fork::File> {
    let open = |right| raft_fork::File::with(&options_with_access(right | FILE_READ_ATTRIBUTES), path);
    open(FILE_ADD_FILE).or_else(|_| open(FILE_ADD_SUBDIRECTORY))
}

/// Options that open an existing file or directory with only these rights.
pub(super) fn options_with_access(rights: u32) -> OpenOptions {
    let mut options = OpenOptions::new();
    options.access_mode(rights).custom_flags(FILE_FLAG_BACKUP_SEMANTICS);
    options
}

pub(crate) fn sync_names(directory: &File) -> io::Result<()> {
    static WARNED: Once = Once::new();
    match directory.sync_all() {
        Err(error) if has_code(&error, &[ERROR_INVALID_FUNCTION, ERROR_NOT_SUPPORTED]) => {
            WARNED.call_once(|| {
                tracing::warn!(%error, "the file system cannot sync directories, so a power failure can lose \
                    acknowledged writes: keep the data on a local NTFS disk");
            });
            Ok(())
        }
        synced => synced,
    }
}

/// As [`fs::rename`], with retries.
pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    retry_while_in_use(|| fs::rename(&from, &to))
}

/// As [`fs::remove_file`], with retries.
pub fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    retry_while_in_use(|| fs::remove_file(&path))
}

/// As [`fs::remove_dir_all`], with retries.
pub fn remove_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    retry_while_in_use(|| fs::remove_dir_all(&path))
}

/// Virus scanners and indexers open new files briefly, which prevents others from renaming or removing them.
fn retry_while_in_use(operation: impl Fn() -> io::Result<()>) -> io::Result<()> {
    const IN_USE: [u32; 3] = [ERROR_ACCESS_DENIED, ERROR_SHARING_VIOLATION, ERROR_DIR_NOT_EMPTY];
    for delay in RETRY_DELAYS_MS {
        match operation() {
            Err(error) if has_code(&error, &IN_USE) => sleep(Duration::from_millis(delay)),
            result => return result,
        }
    }
    operation()
}

/// Allocates the clusters of an empty file. It then reads as zeros.
pub fn allocate(file: &File, size: u64) -> io::Result<()> {
    file.set_len(size)
}

/// Takes an exclusive lock. Others can still read the file.
pub fn try_lock(file: &File) -> Result<(), TryLockError> {
    // SAFETY: the handle is open, and all other arguments are numbers.
    match check(unsafe { LockFile(file.as_raw_handle(), LOCK_OFFSET, LOCK_OFFSET, 1, 0) }) {
        Err(error) if has_code(&error, &[ERROR_LOCK_VIOLATION]) => Err(TryLockError::WouldBlock),
        locked => locked.map_err(TryLockError::Error),
    }
}

/// Releases the lock of [`try_lock`].
pub fn unlock(file: &File) -> io::Result<()> {
    // SAFETY: the handle is open, and all other arguments are numbers.
    check(unsafe { UnlockFile(file.as_raw_handle(), LOCK_OFFSET, LOCK_OFFSET, 1, 0) })
}

/// Whether the path refers to this open file or directory.
pub fn is_same_file(file: &File, path: &Path) -> io::Result<bool> {
    Ok(file_id(&options_with_access(FILE_READ_ATTRIBUTES).open(path)?)? == file_id(file)?)
}

fn file_id(file: &File) -> io::Result<[u32; 3]> {
    let mut found = BY_HANDLE_FILE_INFORMATION::default();
    // SAFETY: the handle is open, and the function writes one structure.
    check(unsafe { GetFileInformationByHandle(file.as_raw_handle(), &raw mut found) })?;
    Ok([found.dwVolumeSerialNumber, found.nFileIndexHigh, found.nFileIndexLow])
}

/// Differs after a file was changed or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeStamp([u32; 3], u64, SystemTime);

/// Returns which file is at the path, its length, and when it last changed.
pub fn change_stamp(path: &Path) -> io::Result<ChangeStamp> {
    let file = options_with_access(FILE_READ_ATTRIBUTES).open(path)?;
    let found = file.metadata()?;
    Ok(ChangeStamp(file_id(&file)?, found.len(), found.modified()?))
}

/// Whether this process has too many open files.
#[must_use]
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    has_code(error, &[ERROR_TOO_MANY_OPEN_FILES])
}

/// Encodes a relative path for other hosts, with `/` as the separator.
pub fn encode_path(path: &Path) -> io::Result<Vec<u8>> {
    let text = path.to_str().ok_or_else(|| io::Error::other(format!("{path:?} is not valid Unicode")))?;
    Ok(text.replace('\\', "/").into_bytes())
}

/// Decodes the result of [`encode_path`] on any system. Refuses names that Windows would read as something
/// else: a separator, a stream, a device or a shorter name.
pub fn decode_path(bytes: &[u8]) -> io::Result<PathBuf> {
    match str::from_utf8(bytes) {
        Ok(text) if text.split('/').all(is_plain_name) => Ok(text.split('/').collect()),
        _ => {
            let path = String::from_utf8_lossy(bytes);
            Err(io::Error::other(format!("Windows does not allow the file name {path:?}")))
        }
    }
}

fn is_plain_name(name: &str) -> bool {
    let stem = name.split('.').next().unwrap_or(name).trim_end().to_ascii_uppercase();
    // Windows also accepts three superscript digits as the number of a port.
    let port = stem.strip_suffix(|digit| matches!(digit, '1'..='9' | '¹' | '²' | '³'));
    let is_device = matches!(port, Some("COM" | "LPT"))
        || ["CON", "CONIN$", "CONOUT$", "PRN", "AUX", "NUL"].contains(&stem.as_str());
    !is_device && !name.is_empty() && !name.contains(['\\', ':']) && !name.ends_with(['.', ' '])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_another_meaning_are_refused() {
        for path in [&br"a\b"[..], b"a:stream", b"pages/nul.txt", b"COM1", b"a.", b"../a", b"/a", b"\xff"] {
            assert!(decode_path(path).is_err(), "{}", path.escape_ascii());
        }
        for path in ["com¹", "LPT³.log", "conout$"] {
            assert!(decode_path(path.as_bytes()).is_err(), "{path}");
        }
        assert!(decode_path(b"com/COM10").is_ok());
    }

    #[test]
    fn a_rename_waits_for_a_program_that_has_the_file_open() {
        let directory = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|name| directory.path().join(name));
        let scanner = OpenOptions::new().write(true).create_new(true).share_mode(0).open(&old).unwrap();
        let scanner = std::cell::Cell::new(Some(scanner));
        let attempt = || fs::rename(&old, &new).inspect_err(|_| drop(scanner.take()));
        retry_while_in_use(attempt).unwrap();
        assert!(scanner.take().is_none() && new.exists());
    }
}

//! The data directory: creates it if necessary, checks that it belongs to a server, and locks it.

use std::fs::{self, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use raft_core::disk::{DiskOp, FileName, ReadDisk, ReadError};
use raft_core::log::IDENTITY_FILE;
use raft_fork::File;
use raft_platform::fs::{
    Directory, FileExt as _, is_out_of_descriptors, is_same_file, is_system_file, remove_file, rename,
    sync_all, sync_parent, try_lock, unlock,
};
use raft_platform::permissions;

use super::DiskFailure;
use super::atomic_replace::{self, names};
use super::file_names::{
    DATABASE, LOCK_FILE, RECORDING, RESERVE_FILE, TEMP_SUFFIX, WORKERS, is_log_file, is_saved_recording,
    is_temp_file,
};
use super::open_files::OpenFiles;
use super::preallocate::{PreallocationMode, prepare};

/// A server's data directory. It is locked against other processes until this value is dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    /// The open directory, for syncing the names in it.
    pub(super) directory: Directory,
    lock: File,
}

/// Why a directory cannot be used. Each message is one line and says what to do.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// The path, or a part of it, is a file.
    #[error("{path} cannot be the data directory: {blocker} is a file. Move it, or choose another directory")]
    NotADirectory {
        /// The directory.
        path: PathBuf,
        /// The file.
        blocker: PathBuf,
    },
    /// The server's user has no permission.
    #[error(
        "no permission to {what} {path}: give the user that runs the server read and write permission on it, \
         or choose another data directory"
    )]
    Permission {
        /// The file or directory.
        path: PathBuf,
        /// The failed operation.
        what: &'static str,
    },
    /// The file system is read-only.
    #[error("{path} is on a read-only file system: mount it writable, or choose another data directory")]
    ReadOnly {
        /// The directory.
        path: PathBuf,
    },
    /// Another process uses the directory.
    #[error(
        "{path} is in use by {holder}: a data directory serves one server at a time. Stop that one, or \
         give this one a directory of its own"
    )]
    Locked {
        /// The directory.
        path: PathBuf,
        /// `process 123`, if the process is known.
        holder: String,
    },
    /// The directory contains files that do not belong to a server.
    #[error("{path} is not a data directory: it holds {found}. Choose an empty or a new directory")]
    Foreign {
        /// The directory.
        path: PathBuf,
        /// The names of some of the files.
        found: String,
    },
    /// Any other error of the operating system.
    #[error("cannot {what} {path}: {source}. Check the disk, or choose another data directory")]
    System {
        /// The file or directory.
        path: PathBuf,
        /// The failed operation.
        what: &'static str,
        /// The operating system's message.
        source: io::Error,
    },
}

impl DataDir {
    /// Creates the directory if necessary, and locks it. Checks that it is empty or belongs to a server, and
    /// that it is writable. The disk may be full, because a server with a log can still start.
    ///
    /// # Errors
    /// When one of these steps fails.
    pub fn open(path: impl Into<PathBuf>) -> Result<DataDir, DataDirError> {
        let path = path.into();
        let fault = |what| {
            let path = path.clone();
            move |error| explain(path, what, error)
        };
        create_durably(&path).map_err(fault("create"))?;
        let directory = Directory::open(&path).map_err(fault("open"))?;
        check_no_foreign_files(&path)?;
        let lock = lock(&path)?;
        check_writable(&path).map_err(fault("write to"))?;
        remove_temp_files(&path).map_err(fault("clean up"))?;
        if atomic_replace::complete(&path).map_err(fault("complete the recovery of"))? {
            tracing::warn!(path = %path.display(), "completed a recovery that was interrupted");
        }
        // The previous process may have died after it created a file, but before it synced the name.
        directory.sync().map_err(fault("flush"))?;
        restrict_permissions(&path);
        Ok(DataDir { path, directory, lock })
    }

    /// Returns the path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Removes the directory if it contains only the lock file.
    ///
    /// # Errors
    /// When the directory contains other files, or the operating system reports an error.
    pub(crate) fn remove_empty(self) -> io::Result<()> {
        if names(&self.path)? != [LOCK_FILE] {
            return Err(ErrorKind::DirectoryNotEmpty.into());
        }
        remove_file(self.path.join(LOCK_FILE))?;
        // Some file systems of Windows keep the name of a removed file until it is closed.
        let path = self.path.clone();
        drop(self);
        fs::remove_dir(path)
    }

    /// Executes the operations in order and syncs them. Used to create or repair a log, before a
    /// [`DiskThread`](super::DiskThread) takes over.
    ///
    /// # Errors
    /// The first operation that failed. The following ones were not started. Do not use the directory after
    /// that.
    pub fn apply(&self, ops: &[DiskOp]) -> Result<(), DiskFailure> {
        let mut files = OpenFiles::default();
        for op in ops {
            match op {
                DiskOp::Prepare { file, size, head } => {
                    files.forget(file);
                    self.with_reserve(|| prepare(self, file, *size, head, PreallocationMode::ZerosAtOnce))?;
                }
                op => self.with_reserve(|| files.apply(self, op))?,
            }
        }
        self.with_reserve(|| files.flush(self))
    }

    /// If the disk is full, deletes the reserve and retries.
    fn with_reserve(&self, mut attempt: impl FnMut() -> Result<(), DiskFailure>) -> Result<(), DiskFailure> {
        match attempt() {
            Err(failure) if failure.disk_full && !failure.is_process_limit() => {
                let has_more_space = self.release_reserve();
                if has_more_space { attempt() } else { Err(failure) }
            }
            outcome => outcome,
        }
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Returns the temporary path of a file that is being created.
    pub(super) fn unfinished(&self, name: &str) -> PathBuf {
        self.path.join(format!("{name}{TEMP_SUFFIX}"))
    }

    /// Creates a file under its temporary name, fills it, syncs it and renames it. Does not sync the name.
    pub(super) fn create_atomically(
        &self,
        name: &str,
        fill: impl FnOnce(&mut File) -> io::Result<()>,
    ) -> io::Result<File> {
        let unfinished = self.unfinished(name);
        let made = permissions::create(&unfinished).and_then(|mut file| {
            fill(&mut file)?;
            sync_all(&file)?;
            rename(&unfinished, self.file(name))?;
            Ok(file)
        });
        // Do not let the incomplete file use disk space.
        made.inspect_err(|_| drop(remove_file(&unfinished)))
    }

    /// Syncs the names in the directory.
    pub(super) fn sync_directory(&self) -> io::Result<()> {
        self.directory.sync()
    }
}

impl Drop for DataDir {
    fn drop(&mut self) {
        // Unlock explicitly. A child process that was just started may still have a copy of the descriptor,
        // and then closing this one would not release the lock.
        if let Err(error) = unlock(&self.lock) {
            tracing::debug!(%error, dir = %self.path.display(), "the lock may stay for a moment");
        }
    }
}

impl ReadDisk for DataDir {
    fn list(&self) -> Result<Vec<FileName>, ReadError> {
        ReadOnlyDir::new(&self.path).list()
    }

    fn read(&self, file: &str) -> Result<Bytes, ReadError> {
        ReadOnlyDir::new(&self.path).read(file)
    }

    fn read_start(&self, file: &str, length: usize) -> Result<Bytes, ReadError> {
        ReadOnlyDir::new(&self.path).read_start(file, length)
    }
}

/// A data directory that another program reads without being its server.
#[derive(Clone, Debug)]
pub struct ReadOnlyDir(PathBuf);

impl ReadOnlyDir {
    /// Uses the directory at the path, without locking or checking it.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> ReadOnlyDir {
        ReadOnlyDir(path.into())
    }
}

impl ReadDisk for ReadOnlyDir {
    fn list(&self) -> Result<Vec<FileName>, ReadError> {
        let names = names(&self.0).map_err(|error| unreadable(&self.0, &error))?;
        Ok(names.into_iter().filter(|name| is_log_file(name)).collect())
    }

    fn read(&self, file: &str) -> Result<Bytes, ReadError> {
        let path = self.0.join(file);
        let read = || {
            let mut file = File::open(&path)?;
            let mut content = Vec::with_capacity(usize::try_from(file.metadata()?.len()).unwrap_or_default());
            file.read_to_end(&mut content)?;
            Ok(Bytes::from(content))
        };
        read().map_err(|error| unreadable(&path, &error))
    }

    fn read_start(&self, file: &str, length: usize) -> Result<Bytes, ReadError> {
        let path = self.0.join(file);
        let read = || {
            let mut start = Vec::new();
            File::open(&path)?.take(length as u64).read_to_end(&mut start)?;
            Ok(Bytes::from(start))
        };
        read().map_err(|error| unreadable(&path, &error))
    }
}

fn unreadable(path: &Path, error: &io::Error) -> ReadError {
    ReadError { file: path.display().to_string(), reason: error.to_string() }
}

/// Creates the directory and its missing parents, and syncs their names.
fn create_durably(path: &Path) -> io::Result<()> {
    let missing: Vec<&Path> =
        path.ancestors().take_while(|p| !p.as_os_str().is_empty() && !p.exists()).collect();
    permissions::create_data_dir(path, &missing)?;
    missing.into_iter().try_for_each(sync_parent)
}

fn check_no_foreign_files(path: &Path) -> Result<(), DataDirError> {
    let names = names(path).map_err(|error| explain(path.to_owned(), "list", error))?;
    if names.iter().any(|name| name == IDENTITY_FILE) {
        return Ok(());
    }
    let mut foreign: Vec<&str> = names.iter().map(String::as_str).filter(|name| !is_known(name)).collect();
    if foreign.is_empty() {
        return Ok(());
    }
    if path.join("member/wal").is_dir() {
        let found = "the data of etcd, which raft-server import copies from a running etcd".to_owned();
        return Err(DataDirError::Foreign { path: path.to_owned(), found });
    }
    foreign.sort_unstable();
    let more = if foreign.len() > 3 { format!(" and {} more", foreign.len() - 3) } else { String::new() };
    foreign.truncate(3);
    Err(DataDirError::Foreign { path: path.to_owned(), found: format!("{foreign:?}{more}") })
}

/// Whether a data directory may contain this name. Recordings and databases may remain after a log was
/// deleted. The directory of a database is closed to others, so the permissions of its files do not matter.
fn is_known(name: &str) -> bool {
    is_node_file(name) || is_system_file(name) || name.starts_with(DATABASE)
}

/// Whether servers create files or directories with this name.
fn is_node_file(name: &str) -> bool {
    is_log_file(name)
        || is_temp_file(name)
        || [LOCK_FILE, RESERVE_FILE, RECORDING].contains(&name)
        || is_saved_recording(name)
        || name.starts_with(WORKERS)
        || atomic_replace::is_staging_dir(name)
}

/// Removes the permissions of other users, which earlier releases or the directory's creator have granted.
fn restrict_permissions(path: &Path) {
    // It was just listed without an error.
    let names = names(path).unwrap_or_default();
    let has_foreign_files = !names.iter().all(|name| is_known(name));
    let files: Vec<PathBuf> =
        names.iter().filter(|name| is_node_file(name)).map(|name| path.join(name)).collect();
    let restricted = permissions::restrict_data_dir(path, &files, has_foreign_files);
    let path = path.display();
    match restricted {
        Ok(false) => {}
        Ok(true) => tracing::info!(%path, "other users of this host can no longer read the data"),
        Err(error) => tracing::warn!(%path, %error, "other users of this host may be able to read the data"),
    }
}

/// Locks the directory, and writes this process's id to the lock file, so that others can say who uses it.
fn lock(path: &Path) -> Result<File, DataDirError> {
    let name = path.join(LOCK_FILE);
    let mut options = OpenOptions::new();
    let file = permissions::create_with(options.read(true).write(true).create(true).truncate(false), &name);
    let file = file.map_err(|error| explain(name.clone(), "open", error))?;
    match try_lock(&file) {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            return Err(DataDirError::Locked { path: path.to_owned(), holder: holder(&file) });
        }
        Err(TryLockError::Error(error)) => return Err(explain(name, "lock", error)),
    }
    // The text always has the same length. So an existing file needs no more disk space, even if the disk is
    // full.
    let pid = format!("{:<10}\n", std::process::id());
    tolerate_full(file.write_all_at(pid.as_bytes(), 0)).map_err(|error| explain(name, "write to", error))?;
    Ok(file)
}

fn holder(lock: &File) -> String {
    let mut text = [0; 11];
    let read = lock.read_at(&mut text, 0).unwrap_or(0);
    let pid = String::from_utf8_lossy(&text[..read]);
    match pid.trim().parse::<u32>() {
        // Containers that share a volume number their processes independently.
        Ok(pid) if pid == std::process::id() => {
            format!("this very process, or by process {pid} of another container")
        }
        Ok(pid) => format!("process {pid}"),
        Err(_) => "another process".to_owned(),
    }
}

/// Checks that files can be created. If the lock file already existed, no earlier step has shown this.
fn check_writable(path: &Path) -> io::Result<()> {
    let probe = path.join(format!("{IDENTITY_FILE}{TEMP_SUFFIX}"));
    tolerate_full(permissions::create(&probe).map(drop))
}

fn remove_temp_files(path: &Path) -> io::Result<()> {
    names(path)?.iter().filter(|name| is_temp_file(name)).try_for_each(|name| remove_file(path.join(name)))
}

fn tolerate_full(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if is_full(&error) => Ok(()),
        other => other,
    }
}

/// Whether the error means that disk space or file descriptors are exhausted, so that a retry can succeed.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge)
        || is_out_of_descriptors(error)
}

/// Whether the path no longer refers to this open file. False if an error makes that impossible to determine.
pub(super) fn is_unlinked_or_moved(file: &File, path: &Path) -> bool {
    match is_same_file(file, path) {
        Ok(is_same) => !is_same,
        Err(error) => matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
    }
}

pub(super) fn explain(path: PathBuf, what: &'static str, error: io::Error) -> DataDirError {
    match error.kind() {
        ErrorKind::PermissionDenied => DataDirError::Permission { path, what },
        ErrorKind::ReadOnlyFilesystem => DataDirError::ReadOnly { path },
        ErrorKind::NotADirectory | ErrorKind::AlreadyExists => {
            let blocker = path.ancestors().find(|p| p.is_file()).unwrap_or(&path).to_owned();
            DataDirError::NotADirectory { path, blocker }
        }
        _ => DataDirError::System { path, what, source: error },
    }
}

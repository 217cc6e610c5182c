//! The open files of the disk thread, and its operations on them.

use std::fs::OpenOptions;
use std::io::{self, ErrorKind, Read as _, Write as _};

use bytes::Bytes;
use raft_core::disk::{DiskOp, FileName};
use raft_fork::File;
use raft_platform::fs::{FileExt as _, is_out_of_descriptors, remove_file, rename, sync_all, sync_data};
use raft_platform::permissions::create;

use super::data_dir::{DataDir, is_full, is_unlinked_or_moved};
use super::{DiskFailure, FILE_SIZE_LIMIT, GONE, NO_DESCRIPTORS, Operation, ignore_not_found};

/// How many synced files stay open. Most writes go to the last segment, and some to the one after it.
const MAX_OPEN_FILES: usize = 4;

/// Files that are open for writing. The one used last is at the end.
#[derive(Default)]
pub(super) struct OpenFiles {
    open: Vec<OpenFile>,
}

struct OpenFile {
    name: FileName,
    file: File,
    length: u64,
    /// The writes since the last successful sync, with their offsets.
    unflushed: Vec<(u64, Bytes)>,
    /// Whether the last sync has failed.
    has_failed_sync: bool,
}

impl OpenFiles {
    /// Executes any operation except `Prepare`. The data is durable after [`OpenFiles::flush`]. If the disk
    /// was full, the same operation can be retried.
    pub(super) fn apply(&mut self, dir: &DataDir, op: &DiskOp) -> Result<(), DiskFailure> {
        match op {
            DiskOp::Write { file, offset, data } => self.write(dir, file, *offset, data),
            DiskOp::Replace { file, content } => {
                self.forget(file);
                replace(dir, file, content).map_err(|error| failure(dir, file, Operation::Replace, &error))
            }
            DiskOp::Remove { file } => {
                self.forget(file);
                remove(dir, file).map_err(|error| failure(dir, file, Operation::Remove, &error))
            }
            DiskOp::Prepare { file, .. } => {
                let error = io::Error::new(ErrorKind::Unsupported, "a preparation goes to its own thread");
                Err(failure(dir, file, Operation::Prepare, &error))
            }
        }
    }

    /// Closes a file that is about to be replaced.
    pub(super) fn forget(&mut self, name: &str) {
        self.open.retain(|open| open.name != name);
    }

    /// Closes all files without writes to sync, except the current segment, which
    /// [`OpenFiles::find_missing`] needs.
    pub(super) fn close_unused(&mut self) {
        let current = self.open.pop();
        self.open.retain(|open| !open.unflushed.is_empty());
        self.open.extend(current);
    }

    /// Returns a failure if the directory or the current segment is no longer at its path. Older segments may
    /// be open although a snapshot has replaced them.
    pub(super) fn find_missing(&self, dir: &DataDir) -> Option<DiskFailure> {
        let current = self.open.last().map(|open| (&open.file, dir.file(&open.name)));
        let mut used = [(dir.directory.as_file(), dir.path().to_owned())].into_iter().chain(current);
        let (_, path) = used.find(|(file, path)| is_unlinked_or_moved(file, path))?;
        let file = path.display().to_string();
        Some(DiskFailure { file, operation: Operation::Write, error: GONE.to_owned(), disk_full: false })
    }

    /// Syncs all writes. After a failure because of a full disk, it can be called again, and then writes the
    /// data to a new file. It must not be called again after any other failure.
    pub(super) fn flush(&mut self, dir: &DataDir) -> Result<(), DiskFailure> {
        for open in self.open.iter_mut().filter(|open| !open.unflushed.is_empty()) {
            let flushed = if open.has_failed_sync { open.rewrite(dir) } else { sync_data(&open.file) };
            flushed.map_err(|error| {
                open.has_failed_sync = true;
                failure(dir, &open.name, Operation::Flush, &error)
            })?;
            open.unflushed.clear();
        }
        let spare = self.open.len().saturating_sub(MAX_OPEN_FILES);
        self.open.drain(..spare);
        Ok(())
    }

    fn write(&mut self, dir: &DataDir, name: &str, offset: u64, data: &Bytes) -> Result<(), DiskFailure> {
        let open = self.opened(dir, name).map_err(|error| failure(dir, name, Operation::Open, &error))?;
        let written = if offset.checked_add(data.len() as u64).is_some_and(|end| end <= open.length) {
            open.file.write_all_at(data, offset)
        } else {
            Err(io::Error::new(ErrorKind::InvalidInput, "the write reaches beyond the end of the file"))
        };
        written.map_err(|error| failure(dir, name, Operation::Write, &error))?;
        open.unflushed.push((offset, data.clone()));
        Ok(())
    }

    fn opened(&mut self, dir: &DataDir, name: &str) -> io::Result<&mut OpenFile> {
        if let Some(at) = self.open.iter().position(|open| open.name == name) {
            self.open[at..].rotate_left(1);
        } else {
            let file = File::with(OpenOptions::new().write(true), dir.file(name))?;
            let length = file.metadata()?.len();
            let name = name.to_owned();
            self.open.push(OpenFile { name, file, length, unflushed: Vec::new(), has_failed_sync: false });
        }
        let last = self.open.len() - 1;
        Ok(&mut self.open[last])
    }
}

impl OpenFile {
    /// Replaces a file whose sync has failed with a new file. After a failed sync, the kernel may drop the
    /// unwritten data and consider it written, so another sync would prove nothing. Data from earlier syncs
    /// is read from the old file. Newer data is still in memory.
    fn rewrite(&mut self, dir: &DataDir) -> io::Result<()> {
        let mut content = Vec::new();
        File::open(dir.file(&self.name))?.read_to_end(&mut content)?;
        for (offset, data) in &self.unflushed {
            let start = usize::try_from(*offset).map_err(io::Error::other)?;
            let place = content.get_mut(start..start + data.len());
            place.ok_or(ErrorKind::UnexpectedEof)?.copy_from_slice(data);
        }
        self.file = dir.create_atomically(&self.name, |file| file.write_all(&content))?;
        dir.sync_directory()?;
        self.has_failed_sync = false;
        Ok(())
    }
}

fn replace(dir: &DataDir, name: &str, content: &[u8]) -> io::Result<()> {
    let unfinished = dir.unfinished(name);
    let mut file = create(&unfinished)?;
    file.write_all(content)?;
    sync_all(&file)?;
    rename(&unfinished, dir.file(name))?;
    dir.sync_directory()
}

/// Removes a file durably, if it exists.
pub(super) fn remove(dir: &DataDir, name: &str) -> io::Result<()> {
    ignore_not_found(remove_file(dir.file(name)))?;
    dir.sync_directory()
}

pub(super) fn failure(dir: &DataDir, name: &str, operation: Operation, error: &io::Error) -> DiskFailure {
    DiskFailure {
        file: dir.file(name).display().to_string(),
        operation,
        error: match error.kind() {
            ErrorKind::FileTooLarge => FILE_SIZE_LIMIT.to_owned(),
            _ if is_out_of_descriptors(error) => NO_DESCRIPTORS.to_owned(),
            _ => error.to_string(),
        },
        disk_full: is_full(error),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const NAME: &str = "log-00000000000000000001";

    fn write(offset: u64, data: &'static [u8]) -> DiskOp {
        DiskOp::Write { file: NAME.to_owned(), offset, data: Bytes::from_static(data) }
    }

    /// Simulates a file that has lost the data of its last sync.
    #[test]
    fn data_of_a_failed_flush_is_written_to_a_new_file() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let dir = DataDir::open(root.path()).expect("usable");
        fs::write(dir.file(NAME), [b'.'; 12]).expect("written");
        let mut files = OpenFiles::default();
        files.apply(&dir, &write(0, b"old")).expect("written");
        files.flush(&dir).expect("flushed");
        files.apply(&dir, &write(3, b"new")).expect("written");
        files.apply(&dir, &write(5, b"er")).expect("written");
        let before = File::open(dir.file(NAME)).expect("there");
        files.open[0].file.write_all_at(b"????", 3).expect("written");
        files.open[0].has_failed_sync = true;
        files.flush(&dir).expect("written anew");
        assert_eq!(fs::read(dir.file(NAME)).expect("readable"), b"oldneer.....");
        files.apply(&dir, &write(7, b"!")).expect("written");
        files.flush(&dir).expect("flushed");
        assert_eq!(fs::read(dir.file(NAME)).expect("readable"), b"oldneer!....");
        let mut lost = [0; 4];
        before.read_exact_at(&mut lost, 3).expect("readable");
        assert_eq!(&lost, b"????", "the old file was used again");
    }
}

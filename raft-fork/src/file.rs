//! A file type whose descriptors are closed in forked children.

use std::fs::OpenOptions;
use std::io::{self, Read, Write};
use std::mem::ManuallyDrop;
use std::ops::{Deref, DerefMut};
#[cfg(unix)]
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use crate::atfork::ForkGuard;

/// A [`std::fs::File`] that is closed in forked children. Otherwise a child would keep its lock, and the disk
/// space of a deleted file. It never has the descriptor of stdin, stdout or stderr.
#[derive(Debug)]
pub struct File(ManuallyDrop<std::fs::File>);

impl File {
    /// As [`std::fs::File::open`].
    ///
    /// # Errors
    /// As [`std::fs::File::open`].
    pub fn open(path: impl AsRef<Path>) -> io::Result<File> {
        File::with(OpenOptions::new().read(true), path)
    }

    /// As [`std::fs::File::create`].
    ///
    /// # Errors
    /// As [`std::fs::File::create`].
    pub fn create(path: impl AsRef<Path>) -> io::Result<File> {
        File::with(OpenOptions::new().write(true).create(true).truncate(true), path)
    }

    /// As [`OpenOptions::open`].
    ///
    /// # Errors
    /// As [`OpenOptions::open`].
    pub fn with(options: &OpenOptions, path: impl AsRef<Path>) -> io::Result<File> {
        let guard = ForkGuard::begin();
        let file = guard.register_file(options.open(path)?)?;
        Ok(File(ManuallyDrop::new(file)))
    }
}

impl Drop for File {
    fn drop(&mut self) {
        let guard = ForkGuard::begin();
        // In a forked child, the file was already closed, and its descriptor may belong to another file.
        if guard.unregister_file(&self.0) {
            // SAFETY: this is the only place that drops the file, and `self` is not used after this.
            unsafe { ManuallyDrop::drop(&mut self.0) };
        }
    }
}

impl Deref for File {
    type Target = std::fs::File;

    fn deref(&self) -> &std::fs::File {
        &self.0
    }
}

impl DerefMut for File {
    fn deref_mut(&mut self) -> &mut std::fs::File {
        &mut self.0
    }
}

#[cfg(unix)]
impl AsFd for File {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Read for File {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for File {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.0.write(data)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

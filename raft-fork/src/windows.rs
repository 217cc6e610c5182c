//! Windows has no fork, so nothing is registered.

use std::fs::File;
use std::io;
use std::os::windows::io::AsSocket;

/// On Unix, this delays forks while a descriptor is opened and registered.
#[derive(Debug)]
pub struct ForkGuard(());

impl ForkGuard {
    /// Does nothing.
    #[must_use]
    pub fn begin() -> ForkGuard {
        ForkGuard(())
    }

    /// Does nothing.
    pub fn note(&self, _: &impl AsSocket) {}

    pub(crate) fn register_file(&self, file: File) -> io::Result<File> {
        Ok(file)
    }

    pub(crate) fn unregister_file(&self, _: &File) -> bool {
        true
    }
}

/// Callers drop the guard explicitly, as Unix requires.
impl Drop for ForkGuard {
    fn drop(&mut self) {}
}

pub(crate) fn fork_count() -> u32 {
    0
}

pub(crate) fn install_fork_handlers() {}

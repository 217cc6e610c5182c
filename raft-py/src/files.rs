//! Python's own files in a data directory.

use std::io::{self, Write as _};
use std::path::PathBuf;

use pyo3::prelude::*;
use raft_platform::fs::{remove_file, rename};
use raft_platform::permissions::create;

/// Replaces a small file atomically. It gets the owner and the permissions of a node's files.
#[pyfunction]
pub(crate) fn replace_file(py: Python<'_>, path: PathBuf, temporary: PathBuf, data: &[u8]) -> io::Result<()> {
    py.detach(|| {
        let written = create(&temporary).and_then(|mut file| file.write_all(data));
        written.and_then(|()| rename(&temporary, path)).inspect_err(|_| drop(remove_file(&temporary)))
    })
}

//! The files that Python handles itself: its own in a data directory, and the node's token file.

use std::io::{self, Write as _};
use std::path::PathBuf;

use pyo3::prelude::*;
use raft_node::blocking::{Failure, FailureCode};
use raft_node::client::Token;
use raft_platform::fs::{remove_file, rename};
use raft_platform::permissions::create;

use crate::errors::to_py_err;

/// Replaces a small file atomically. It gets the owner and the permissions of a node's files.
#[pyfunction]
pub(crate) fn replace_file(py: Python<'_>, path: PathBuf, temporary: PathBuf, data: &[u8]) -> io::Result<()> {
    py.detach(|| {
        let written = create(&temporary).and_then(|mut file| file.write_all(data));
        written.and_then(|()| rename(&temporary, path)).inspect_err(|_| drop(remove_file(&temporary)))
    })
}

/// Returns the first token in a node's token file.
#[pyfunction]
pub(crate) fn root_token(py: Python<'_>, path: PathBuf) -> PyResult<String> {
    match py.detach(|| Token::from_file(path)) {
        Ok(token) => Ok(token.text().to_owned()),
        Err(error) => Err(to_py_err(py, Failure::new(FailureCode::Config, format!("token_file: {error}")))),
    }
}

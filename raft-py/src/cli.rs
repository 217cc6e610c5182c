//! The `raft-server` command within Python. It uses the same library as the binary. So the wheel contains the
//! node only once, and pip can install the command without extra steps.

use std::ffi::OsString;

use pyo3::prelude::*;
use raft_server::{Program, main_with};

/// Runs the command and returns its exit code. `name` is what a user types to run it, and `command` starts it
/// again.
#[pyfunction]
pub(crate) fn main(
    py: Python<'_>,
    name: Vec<String>,
    command: Vec<OsString>,
    arguments: Vec<OsString>,
) -> u8 {
    py.detach(|| main_with(Program { name, command }, arguments))
}

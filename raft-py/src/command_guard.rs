//! The native half of `raft_py._sql.command_guard`.

use std::time::Duration;

use bytes::Bytes;
use pyo3::prelude::*;

/// Counts the crashes of commands, and keeps the deadline of the running one.
#[pyclass(frozen, module = "raft_py._native")]
pub(crate) struct CommandGuard(pub(crate) raft_node::machine::CommandGuard);

#[pymethods]
impl CommandGuard {
    #[new]
    fn new(timeout_response: &[u8]) -> CommandGuard {
        CommandGuard(raft_node::machine::CommandGuard::new(Bytes::copy_from_slice(timeout_response)))
    }

    /// Returns false if the command must not run.
    fn begin(&self, index: u64, key: u64, timeout: Option<f64>) -> bool {
        self.0.begin(index, key, timeout.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()))
    }

    /// Returns whether the command was rejected.
    fn end(&self) -> bool {
        self.0.end()
    }

    /// Reports why the object waits to write, or that it no longer does.
    fn set_disk_full(&self, reason: Option<String>) {
        self.0.set_disk_full(reason);
    }

    /// Whether the running command has timed out.
    fn is_rejected(&self) -> bool {
        self.0.is_rejected()
    }
}

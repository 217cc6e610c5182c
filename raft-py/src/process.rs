//! Detects whether the process has forked.

use pyo3::prelude::*;

/// The process in which something was created. `os.getpid()` does not tell: in containers, parent and child
/// can have the same number.
#[pyclass(frozen, module = "raft_py._native")]
pub(crate) struct Process(raft_fork::Process);

#[pymethods]
impl Process {
    #[new]
    fn new() -> Process {
        Process(raft_fork::Process::here())
    }

    /// Whether this still is the same process. False in a forked child.
    fn is_here(&self) -> bool {
        self.0.is_here()
    }
}

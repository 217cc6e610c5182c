//! Distinguishes a forked child from its parent.

use crate::atfork;

/// The process in which something was created. A forked child must not use it: the threads that serve it
/// exist only in the parent.
///
/// The process ID alone is not enough: in a container, parent and child can both have PID 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Process {
    id: u32,
    forks: u32,
}

impl Process {
    /// Returns this process.
    #[must_use]
    pub fn here() -> Process {
        atfork::install_fork_handlers();
        Process::now()
    }

    /// Whether this still is the same process. False in a forked child.
    #[must_use]
    pub fn is_here(self) -> bool {
        self == Process::now()
    }

    fn now() -> Process {
        Process { id: std::process::id(), forks: atfork::fork_count() }
    }
}

//! Child processes for tokio.

pub use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};

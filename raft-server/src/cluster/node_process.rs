//! A node of the cluster, which runs as a child process.

use std::io;
use std::process::{ExitStatus, Stdio};

use raft_platform::process::request_stop;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStderr};
use tokio::sync::watch;

use super::launch_plan::PlannedNode;
use crate::failure::print_stderr;
use crate::invocation;

/// The state that all node processes should reach. It changes only towards the end of this list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DesiredState {
    Run,
    /// Stop cleanly: SIGTERM.
    Stop,
    /// Stop at once: SIGKILL.
    Kill,
}

/// A node that has ended.
#[derive(Debug)]
pub(crate) struct NodeExit {
    /// The node.
    pub(crate) member: PlannedNode,
    /// Its exit status, or the error if the status is unknown.
    pub(crate) status: io::Result<ExitStatus>,
    /// The reason that the node printed, if any.
    pub(crate) reason: Option<String>,
}

impl NodeExit {
    /// Returns the exit code, or `None` if a signal ended the process.
    pub(crate) fn code(&self) -> Option<i32> {
        self.status.as_ref().ok().and_then(ExitStatus::code)
    }

    /// Describes how the node ended, as the second half of a sentence.
    pub(crate) fn describe(&self) -> String {
        let how = match &self.status {
            Err(error) => format!("has ended, and its exit status is unknown: {error}"),
            Ok(status) => invocation::describe_exit(*status),
        };
        self.reason.as_ref().map_or(how.clone(), |reason| format!("{how}: {reason}"))
    }
}

/// A running node.
#[derive(Debug)]
pub(crate) struct NodeProcess {
    member: PlannedNode,
    process: Child,
    /// The prefix of its log lines.
    prefix: String,
}

impl NodeProcess {
    /// Starts this program as a node.
    ///
    /// # Errors
    /// When the operating system refuses.
    pub(crate) fn start(
        member: PlannedNode,
        arguments: Vec<String>,
        prefix: String,
    ) -> io::Result<NodeProcess> {
        let process = invocation::child()?.args(arguments).stderr(Stdio::piped()).spawn()?;
        Ok(NodeProcess { member, process, prefix })
    }

    /// Returns the process id, so that the user can kill the node.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.process.id()
    }

    /// Prints the node's log and signals it when the desired state changes, until it has ended.
    pub(crate) async fn watch(mut self, desired_state: watch::Receiver<DesiredState>) -> NodeExit {
        let log = self.process.stderr.take();
        let (status, reason) =
            tokio::join!(wait_for_exit(&mut self.process, desired_state), forward_log(log, &self.prefix));
        NodeExit { member: self.member, status, reason }
    }
}

async fn wait_for_exit(
    process: &mut Child,
    mut desired_state: watch::Receiver<DesiredState>,
) -> io::Result<ExitStatus> {
    // Keep stdin open, because waiting for the process would close it.
    let mut stdin = process.stdin.take();
    loop {
        let state = tokio::select! {
            status = process.wait() => return status,
            changed = desired_state.changed() => {
                changed.map_or(DesiredState::Kill, |()| *desired_state.borrow_and_update())
            }
        };
        match state {
            DesiredState::Run => {}
            DesiredState::Stop => {
                // The request fails on Windows without a console. The node also stops when its stdin ends.
                if request_stop(process).is_err() {
                    drop(stdin.take());
                }
            }
            DesiredState::Kill => {
                let _ = process.start_kill();
                return process.wait().await;
            }
        }
    }
}

/// Prints log lines on stderr. Returns the line in which the node says why it ends.
async fn forward_log(log: Option<ChildStderr>, prefix: &str) -> Option<String> {
    let mut log = BufReader::new(log?);
    let mut line = Vec::new();
    let mut reason = None;
    while log.read_until(b'\n', &mut line).await.is_ok_and(|n| n > 0) {
        let text = String::from_utf8_lossy(&line);
        match text.strip_prefix("raft-server: ") {
            Some(message) => reason = Some(message.trim_end().to_owned()),
            None => print_stderr(&format!("{prefix}{}", text.trim_end())),
        }
        line.clear();
    }
    reason
}

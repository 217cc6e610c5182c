//! A node of the cluster, which runs as a child process.

use std::io;
use std::process::{ExitStatus, Stdio};

use rustix::process::{Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStderr};
use tokio::sync::watch;

use super::plan::Member;
use crate::failure::say;
use crate::program;

/// What all nodes should do. It changes only towards the end of this list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Run,
    /// Stop cleanly: SIGTERM.
    Stop,
    /// Stop at once: SIGKILL.
    Die,
}

/// A node that has ended.
#[derive(Debug)]
pub(crate) struct Ended {
    /// The node.
    pub(crate) member: Member,
    /// Its exit status, or the error if the status is unknown.
    pub(crate) status: io::Result<ExitStatus>,
    /// The reason that the node printed, if any.
    pub(crate) reason: Option<String>,
}

impl Ended {
    /// Returns the exit code, or `None` if a signal ended the process.
    pub(crate) fn code(&self) -> Option<i32> {
        self.status.as_ref().ok().and_then(ExitStatus::code)
    }

    /// Describes how the node ended, as the second half of a sentence.
    pub(crate) fn describe(&self) -> String {
        let how = match &self.status {
            Err(error) => format!("has ended, and its exit status is unknown: {error}"),
            Ok(status) => program::ending(*status),
        };
        self.reason.as_ref().map_or(how.clone(), |reason| format!("{how}: {reason}"))
    }
}

/// A running node.
#[derive(Debug)]
pub(crate) struct Running {
    member: Member,
    process: Child,
    /// The prefix of its log lines.
    prefix: String,
}

impl Running {
    /// Starts this program as a node.
    ///
    /// # Errors
    /// When the operating system refuses.
    pub(crate) fn start(member: Member, arguments: Vec<String>, prefix: String) -> io::Result<Running> {
        let process = program::child()?.args(arguments).stderr(Stdio::piped()).spawn()?;
        Ok(Running { member, process, prefix })
    }

    /// Returns the process id, so that the user can kill the node.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.process.id()
    }

    /// Prints the node's log and passes orders to it, until it has ended.
    pub(crate) async fn watch(mut self, orders: watch::Receiver<Order>) -> Ended {
        // Keep stdin open, because waiting for the process would close it.
        let stdin = self.process.stdin.take();
        let log = self.process.stderr.take();
        let (status, reason) = tokio::join!(until_end(&mut self.process, orders), pass_on(log, &self.prefix));
        drop(stdin);
        Ended { member: self.member, status, reason }
    }
}

async fn until_end(process: &mut Child, mut orders: watch::Receiver<Order>) -> io::Result<ExitStatus> {
    loop {
        let order = tokio::select! {
            status = process.wait() => return status,
            changed = orders.changed() => changed.map_or(Order::Die, |()| *orders.borrow_and_update()),
        };
        match order {
            Order::Run => {}
            Order::Stop => {
                // Ignore errors: if the node has just ended, `wait` will return.
                if let Some(pid) = program::pid(process) {
                    let _ = kill_process(pid, Signal::TERM);
                }
            }
            Order::Die => {
                let _ = process.start_kill();
                return process.wait().await;
            }
        }
    }
}

/// Prints log lines on stderr. Returns the line in which the node says why it ends.
async fn pass_on(log: Option<ChildStderr>, prefix: &str) -> Option<String> {
    let mut log = BufReader::new(log?);
    let mut line = Vec::new();
    let mut reason = None;
    while log.read_until(b'\n', &mut line).await.is_ok_and(|n| n > 0) {
        let text = String::from_utf8_lossy(&line);
        match text.strip_prefix("raft-server: ") {
            Some(last_word) => reason = Some(last_word.trim_end().to_owned()),
            None => say(&format!("{prefix}{}", text.trim_end())),
        }
        line.clear();
    }
    reason
}

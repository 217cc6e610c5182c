//! Child processes for tokio, without its `process` feature. That feature makes every runtime share a global
//! socket pair, which a forked child may have closed.

use std::ffi::OsStr;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{ExitStatus, Stdio};

use nix::sys::signal::{SigSet, Signal};
pub use tokio::net::unix::pipe::{Receiver as ChildStderr, Receiver as ChildStdout, Sender as ChildStdin};

use super::signals::SignalReceiver;

/// The part of tokio's `Command` that the CLI uses.
#[derive(Debug)]
pub struct Command {
    inner: std::process::Command,
    kills_on_drop: bool,
}

macro_rules! forward {
    ($($name:ident($($argument:ident: $type:ty),*);)*) => {$(
        /// As in the standard library.
        pub fn $name(&mut self, $($argument: $type),*) -> &mut Command {
            self.inner.$name($($argument),*);
            self
        }
    )*};
}

impl Command {
    /// As in the standard library.
    pub fn new(program: impl AsRef<OsStr>) -> Command {
        Command { inner: std::process::Command::new(program), kills_on_drop: false }
    }

    forward! {
        args(arguments: impl IntoIterator<Item = impl AsRef<OsStr>>);
        env(name: impl AsRef<OsStr>, value: impl AsRef<OsStr>);
        envs(variables: impl IntoIterator<Item = (impl AsRef<OsStr>, impl AsRef<OsStr>)>);
        env_remove(name: impl AsRef<OsStr>);
        current_dir(directory: impl AsRef<Path>);
        stdin(stream: impl Into<Stdio>);
        stdout(stream: impl Into<Stdio>);
        stderr(stream: impl Into<Stdio>);
        process_group(id: i32);
    }

    /// Whether dropping the child kills it.
    pub fn kill_on_drop(&mut self, kills: bool) -> &mut Command {
        self.kills_on_drop = kills;
        self
    }

    /// Returns the standard library's command.
    #[must_use]
    pub fn as_std(&self) -> &std::process::Command {
        &self.inner
    }

    /// Starts the child. Call it in a tokio runtime.
    pub fn spawn(&mut self) -> io::Result<Child> {
        let exits = SignalReceiver::of_number(libc::SIGCHLD)?;
        let inner = self.inner.spawn()?;
        let kills_on_drop = self.kills_on_drop;
        let stdin = None;
        let stdout = None;
        let stderr = None;
        let mut child = Child { stdin, stdout, stderr, inner, exits, has_exited: false, kills_on_drop };
        // This process may have inherited a mask that blocks the signal.
        SigSet::from(Signal::SIGCHLD).thread_unblock()?;
        let pipes = &mut child.inner;
        child.stdin = pipes.stdin.take().map(|pipe| ChildStdin::from_owned_fd(pipe.into())).transpose()?;
        child.stdout = pipes.stdout.take().map(|pipe| ChildStdout::from_owned_fd(pipe.into())).transpose()?;
        child.stderr = pipes.stderr.take().map(|pipe| ChildStderr::from_owned_fd(pipe.into())).transpose()?;
        Ok(child)
    }
}

/// A child process.
#[derive(Debug)]
pub struct Child {
    /// Its stdin, if that is a pipe.
    pub stdin: Option<ChildStdin>,
    /// Its stdout, if that is a pipe.
    pub stdout: Option<ChildStdout>,
    /// Its stderr, if that is a pipe.
    pub stderr: Option<ChildStderr>,
    inner: std::process::Child,
    exits: SignalReceiver,
    has_exited: bool,
    kills_on_drop: bool,
}

impl Child {
    /// Returns its ID, until it has been reaped.
    #[must_use]
    pub fn id(&self) -> Option<u32> {
        (!self.has_exited).then(|| self.inner.id())
    }

    /// Returns its status if it has exited.
    pub fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        let status = self.inner.try_wait()?;
        self.has_exited = status.is_some();
        Ok(status)
    }

    /// Closes its stdin, and waits until it has exited. It is cancel safe.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.stdin = None;
        loop {
            if let Some(status) = self.try_wait()? {
                return Ok(status);
            }
            self.exits.recv().await.ok_or_else(|| io::Error::other("the runtime has shut down"))?;
        }
    }

    /// Sends SIGKILL.
    pub fn start_kill(&mut self) -> io::Result<()> {
        self.inner.kill()
    }

    /// Sends SIGKILL, and waits.
    pub async fn kill(&mut self) -> io::Result<()> {
        self.start_kill()?;
        self.wait().await.map(drop)
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        if !self.kills_on_drop {
            return;
        }
        if self.start_kill().is_ok() {
            // This only reaps it.
            let _ = self.inner.wait();
        }
    }
}

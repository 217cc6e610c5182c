//! Handles the signals that stop a command, and those that servers ignore.

use std::io;
use std::time::Duration;

use raft_platform::SignalKind;
use raft_platform::signals::{CtrlCDetector, SignalReceiver, ignores_hangup};
use tokio::time::{Instant, sleep_until};

/// Signals within this time can belong to the same request. For example, `timeout` sends its signal to the
/// command and then to its process group, and some programs forward Ctrl-C although the terminal has already
/// sent it.
const DEBOUNCE_WINDOW: Duration = Duration::from_secs(1);

/// Receives SIGINT, SIGTERM and, except in servers, SIGHUP. They no longer end the process by themselves.
pub(crate) struct Signals {
    ctrl_c: CtrlCDetector,
    interrupt: SignalReceiver,
    terminate: SignalReceiver,
    /// The terminal was closed. `None` if that does not end this process.
    hangup: Option<SignalReceiver>,
    /// When the last request arrived.
    last: Option<Instant>,
    /// The signal of that request.
    last_kind: SignalKind,
    was_ctrl_c: bool,
}

impl Signals {
    /// Starts to handle the signals. Call it in a tokio runtime.
    ///
    /// # Errors
    /// When the operating system refuses.
    pub(crate) fn install() -> io::Result<Signals> {
        // `nohup` starts commands that ignore SIGHUP, and a handler would undo that.
        let hangup = if ignores_hangup() { None } else { Some(SignalReceiver::new(SignalKind::Hangup)?) };
        Ok(Signals {
            ctrl_c: CtrlCDetector::install()?,
            interrupt: SignalReceiver::new(SignalKind::Interrupt)?,
            terminate: SignalReceiver::new(SignalKind::Terminate)?,
            hangup,
            last: None,
            last_kind: SignalKind::Terminate,
            was_ctrl_c: false,
        })
    }

    /// As [`Signals::install`], for a server, which keeps running after SIGHUP and SIGUSR2. Tools send them
    /// so that a server reloads its settings or reopens its log, and a terminal sends SIGHUP when it closes.
    ///
    /// # Errors
    /// When the operating system refuses.
    pub(crate) fn install_for_server() -> io::Result<Signals> {
        for (kind, name) in [(SignalKind::Hangup, "SIGHUP"), (SignalKind::User2, "SIGUSR2")] {
            let mut receiver = SignalReceiver::new(kind)?;
            tokio::spawn(async move {
                while receiver.recv().await.is_some() {
                    tracing::info!(
                        "{name} changes nothing: new certificates are read without it, and SIGTERM stops the \
                         server"
                    );
                }
            });
        }
        // A node also waits for SIGUSR1. Without a receiver, the signal does nothing.
        drop(SignalReceiver::new(SignalKind::User1)?);
        Ok(Signals { hangup: None, ..Signals::install()? })
    }

    /// Waits for the next request to stop. If the caller cancels this before a signal arrives, no request is
    /// lost.
    ///
    /// A second SIGTERM or SIGHUP shortly after the first signal is ignored. A second Ctrl-C may come from an
    /// impatient user, so it counts, but only after [`DEBOUNCE_WINDOW`], which leaves time for a clean stop.
    pub(crate) async fn next(&mut self) {
        loop {
            let kind = tokio::select! {
                _ = self.interrupt.recv() => SignalKind::Interrupt,
                _ = self.terminate.recv() => SignalKind::Terminate,
                () = received(&mut self.hangup) => SignalKind::Hangup,
            };
            let is_ctrl_c = kind == SignalKind::Interrupt && self.ctrl_c.take();
            let is_forwarded = self.was_ctrl_c && !is_ctrl_c;
            let soon = self.last.map(|last| last + DEBOUNCE_WINDOW).filter(|soon| *soon > Instant::now());
            match soon {
                Some(_) if kind != SignalKind::Interrupt || is_forwarded => continue,
                Some(soon) => sleep_until(soon).await,
                None => {}
            }
            self.last = Some(Instant::now());
            self.last_kind = kind;
            self.was_ctrl_c = is_ctrl_c;
            return;
        }
    }

    /// Whether [`Signals::next`] has returned a request.
    pub(crate) fn has_received(&self) -> bool {
        self.last.is_some()
    }

    /// Whether the last request was a Ctrl-C that the terminal has sent to this process's children too.
    pub(crate) fn was_ctrl_c(&self) -> bool {
        self.was_ctrl_c
    }

    /// Returns the exit code that a shell reports for a process that the last request has ended.
    pub(crate) fn exit_code(&self) -> u8 {
        128 + match self.last_kind {
            SignalKind::Hangup => 1,
            SignalKind::Interrupt => 2,
            _ => 15,
        }
    }
}

/// Waits for the signal, or forever.
async fn received(signal: &mut Option<SignalReceiver>) {
    match signal {
        Some(signal) => drop(signal.recv().await),
        None => std::future::pending().await,
    }
}

//! Handles the signals that stop a command, and those that servers ignore.

use std::io;
use std::time::Duration;

use raft_platform::SignalKind;
use raft_platform::signals::{SignalReceiver, ignores_hangup};
use tokio::time::{Instant, sleep_until};

/// Signals within this time can belong to the same request. For example, `timeout` sends its signal to the
/// command and then to its process group, and some programs forward Ctrl-C although the terminal has already
/// sent it.
const DEBOUNCE_WINDOW: Duration = Duration::from_secs(1);

/// Receives SIGINT, SIGTERM and, except in servers, SIGHUP. They no longer end the process by themselves.
pub(crate) struct Signals {
    interrupt: SignalReceiver,
    terminate: SignalReceiver,
    /// The terminal was closed. `None` if that does not end this process.
    hangup: Option<SignalReceiver>,
    /// When the last request arrived.
    last: Option<Instant>,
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
            interrupt: SignalReceiver::new(SignalKind::Interrupt)?,
            terminate: SignalReceiver::new(SignalKind::Terminate)?,
            hangup,
            last: None,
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
            let is_typed = tokio::select! {
                _ = self.interrupt.recv() => true,
                _ = self.terminate.recv() => false,
                () = received(&mut self.hangup) => false,
            };
            let soon = self.last.map(|last| last + DEBOUNCE_WINDOW).filter(|soon| *soon > Instant::now());
            match soon {
                Some(_) if !is_typed => continue,
                Some(soon) => sleep_until(soon).await,
                None => {}
            }
            self.last = Some(Instant::now());
            return;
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

//! Handles the signals that stop a command, and those that servers ignore.

use std::io;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, sleep_until};

/// Signals within this time can belong to the same request. For example, `timeout` sends its signal to the
/// command and then to its process group, and some programs forward Ctrl-C although the terminal has already
/// sent it.
const DEBOUNCE_WINDOW: Duration = Duration::from_secs(1);

/// Receives SIGINT, SIGTERM and, except in servers, SIGHUP. They no longer end the process by themselves.
pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
    /// The terminal was closed. `None` if that does not end this process.
    hangup: Option<Signal>,
    /// When the last request arrived.
    last: Option<Instant>,
}

impl Signals {
    /// Starts to handle the signals. Call it in a tokio runtime.
    ///
    /// # Errors
    /// When the operating system refuses.
    pub(crate) fn install() -> io::Result<Signals> {
        let hangup = if ends_with_terminal() { Some(signal(SignalKind::hangup())?) } else { None };
        Ok(Signals {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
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
        for (kind, name) in [(SignalKind::hangup(), "SIGHUP"), (SignalKind::user_defined2(), "SIGUSR2")] {
            let mut receiver = signal(kind)?;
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
        drop(signal(SignalKind::user_defined1())?);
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
async fn received(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => drop(signal.recv().await),
        None => std::future::pending().await,
    }
}

/// Whether SIGHUP would end this process. `nohup` starts commands that ignore it, and a handler would undo
/// that.
#[cfg(target_os = "linux")]
fn ends_with_terminal() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|signals| u64::from_str_radix(signals.trim(), 16).ok());
    // The lowest bit stands for signal 1, which is SIGHUP.
    ignored.is_some_and(|signals| signals & 1 == 0)
}

/// Other systems do not expose this, so the signal keeps its usual effect.
#[cfg(not(target_os = "linux"))]
fn ends_with_terminal() -> bool {
    false
}

/// Asks the system for SIGCONT when the parent ends. A server that is paused (SIGSTOP) would otherwise never
/// notice that it has to stop.
#[cfg(target_os = "linux")]
pub(crate) fn continue_after_parent() {
    // Without it, only paused servers stay. SIGCONT does nothing to others.
    let _ = rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::CONT));
}

/// Other systems have no such signal.
#[cfg(not(target_os = "linux"))]
pub(crate) fn continue_after_parent() {}

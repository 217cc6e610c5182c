//! Receives console events. Windows handles them on a thread of their own, so no thread has to block them.

use std::io;

use tokio::signal::windows::{
    CtrlBreak, CtrlC, CtrlClose, CtrlShutdown, ctrl_break, ctrl_c, ctrl_close, ctrl_shutdown,
};

use crate::SignalKind;

/// Receives one kind of signal, which no longer has its default effect.
#[derive(Debug)]
pub struct SignalReceiver(ConsoleEvents);

#[derive(Debug)]
enum ConsoleEvents {
    Interrupt(CtrlC),
    Terminate(CtrlBreak, CtrlClose, CtrlShutdown),
    Never,
}

impl SignalReceiver {
    /// Installs the handler. Call it in a tokio runtime.
    pub fn new(kind: SignalKind) -> io::Result<SignalReceiver> {
        Ok(SignalReceiver(match kind {
            SignalKind::Interrupt => ConsoleEvents::Interrupt(ctrl_c()?),
            SignalKind::Terminate => ConsoleEvents::Terminate(ctrl_break()?, ctrl_close()?, ctrl_shutdown()?),
            SignalKind::Hangup | SignalKind::User1 | SignalKind::User2 => ConsoleEvents::Never,
        }))
    }

    /// Waits for the next signal. Returns `None` if the runtime has shut down.
    pub async fn recv(&mut self) -> Option<()> {
        match &mut self.0 {
            ConsoleEvents::Interrupt(interrupt) => interrupt.recv().await,
            ConsoleEvents::Terminate(ctrl_break, close, shutdown) => tokio::select! {
                event = ctrl_break.recv() => event,
                event = close.recv() => event,
                event = shutdown.recv() => event,
            },
            ConsoleEvents::Never => std::future::pending().await,
        }
    }
}

/// Detects nothing: a child has its own process group, so the console does not send it Ctrl-C.
#[derive(Debug)]
pub struct CtrlCDetector(());

impl CtrlCDetector {
    /// Returns the detector.
    pub fn install() -> io::Result<CtrlCDetector> {
        Ok(CtrlCDetector(()))
    }

    /// Returns false.
    pub fn take(&mut self) -> bool {
        false
    }
}

/// Returns true: there is no SIGHUP.
#[must_use]
pub fn ignores_hangup() -> bool {
    true
}

/// Does nothing: a process can only exit with a code.
pub fn exit_by_signal(_: i32) {}

/// Runs `work`.
pub fn without_signals<T>(work: impl FnOnce() -> T) -> T {
    work()
}

/// Does nothing.
pub fn block_signals() {}

/// Does nothing: there is no limit on file sizes that ends a process.
pub fn outlive_the_file_size_limit() {}

/// Does nothing: a console cannot suspend a process.
#[derive(Debug)]
pub struct SuspendGuard(());

impl SuspendGuard {
    /// Returns the guard.
    pub fn ignore_suspend() -> io::Result<SuspendGuard> {
        Ok(SuspendGuard(()))
    }
}

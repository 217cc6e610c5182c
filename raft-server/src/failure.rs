//! The exit codes and messages of failed commands.

use std::fmt::Display;
use std::io::{self, Write};

use raft_common::system::secrets::without_secrets;
use raft_node::core::describe::is_control_character;
use raft_node::{FailureCode, FailureReason};
use serde_json::json;

/// The key does not exist, or a condition does not hold. Also used when a node fails after it has started.
pub(crate) const EXIT_FAILURE: u8 = 1;
/// The command line or the configuration is invalid, or the cluster refused the request.
pub(crate) const EXIT_USAGE: u8 = 2;
/// The cluster could not be reached, had no leader, or timed out.
pub(crate) const EXIT_UNAVAILABLE: u8 = 3;
/// A second signal interrupted the stop. Shells report the same code for commands that Ctrl-C ended.
pub(crate) const EXIT_INTERRUPTED: u8 = 130;

/// A message keeps so many bytes at each end.
const KEPT_BYTES: usize = 2000;

/// Why a command ends, and its exit code.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    code: u8,
    message: Option<String>,
    /// Whether the process should end by the signal that the code stands for.
    is_signal: bool,
    /// The code and reason, if a call of the client has failed.
    cause: Option<(FailureCode, Option<FailureReason>)>,
    /// Whether the cause is reported as JSON.
    is_json: bool,
}

impl Failure {
    /// Creates a failure with a message of one line, and of limited length.
    pub(crate) fn new(code: u8, message: impl ToString) -> Failure {
        // Secrets are removed first, because a part of one would not be recognized.
        let message = without_secrets(&message.to_string());
        Failure { message: Some(one_line(&shortened(message))), ..Failure::silent(code) }
    }

    /// Creates a failure without a message.
    pub(crate) fn silent(code: u8) -> Failure {
        Failure { code, message: None, is_signal: false, cause: None, is_json: false }
    }

    /// Creates the failure for a call of the client.
    pub(crate) fn of_call(code: u8, failure: &raft_node::Failure) -> Failure {
        Failure::new(code, failure).caused_by(failure.code, failure.reason)
    }

    /// Sets the code and reason for programs.
    pub(crate) fn caused_by(self, code: FailureCode, reason: Option<FailureReason>) -> Failure {
        Failure { cause: Some((code, reason)), ..self }
    }

    /// Chooses whether the failure of a call is reported as JSON.
    pub(crate) fn with_json(self, is_json: bool) -> Failure {
        Failure { is_json, ..self }
    }

    /// Whether no endpoint could be reached.
    pub(crate) fn is_unreachable(&self) -> bool {
        matches!(self.cause, Some((FailureCode::Unreachable, _)))
    }

    /// Creates the failure for a handled signal, from the code that a shell reports for it. The process then
    /// ends by that signal: after a normal exit, a shell would continue its script or loop.
    pub(crate) fn signal(code: u8) -> Failure {
        Failure { is_signal: true, ..Failure::silent(code) }
    }

    /// Creates the failure for an invalid command line or configuration.
    pub(crate) fn usage(message: impl ToString) -> Failure {
        Failure::new(EXIT_USAGE, message)
    }

    /// Creates a failure with the code [`EXIT_FAILURE`].
    pub(crate) fn general(message: impl ToString) -> Failure {
        Failure::new(EXIT_FAILURE, message)
    }

    /// Creates the failure for a cluster that could not be reached, had no leader, or timed out.
    pub(crate) fn unavailable(message: impl ToString) -> Failure {
        Failure::new(EXIT_UNAVAILABLE, message)
    }

    /// Appends to the message, if there is one.
    pub(crate) fn with_note(self, note: impl Display) -> Failure {
        match &self.message {
            Some(message) => self.with_message(format!("{message}; {note}")),
            None => self,
        }
    }

    /// Replaces the message.
    pub(crate) fn with_message(&self, message: String) -> Failure {
        Failure { message: Failure::new(self.code, message).message, ..*self }
    }

    /// Creates the failure for an incomplete transfer. Unlike for other output, a closed pipe counts.
    pub(crate) fn cannot_write(what: &str, error: &io::Error) -> Failure {
        Failure::general(format!("cannot write {what}: {error}"))
    }

    /// Returns the exit code.
    pub(crate) fn code(&self) -> u8 {
        self.code
    }

    /// Ends the process if the failure is a [signal](Failure::signal).
    pub(crate) fn exit_if_signal(&self) {
        if self.is_signal {
            raft_platform::signals::exit_by_signal(i32::from(self.code - 128));
        }
    }

    /// Returns the message, if there is one.
    pub(crate) fn message(&self) -> Option<&str> {
        self.message.as_deref()
    }

    /// Prints the message, if there is one, and returns the exit code.
    pub(crate) fn report(self) -> u8 {
        match (self.message, self.cause) {
            (Some(message), Some((code, reason))) if self.is_json => {
                let reason = reason.map(FailureReason::as_str);
                print_stderr(&json!({"error": message, "code": code.as_str(), "reason": reason}).to_string());
            }
            (Some(message), _) => print_notice(message),
            (None, _) => {}
        }
        self.code
    }
}

/// An error while writing to stdout. A closed pipe (`| head`) is no failure: the reader has seen enough.
impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Failure::silent(0),
            _ => Failure::cannot_write("the result", &error),
        }
    }
}

/// Prints a result on stdout, for a command that continues even if stdout is closed.
pub(crate) fn print_stdout(text: &str) {
    let mut stdout = io::stdout();
    let _ = writeln!(stdout, "{text}");
    let _ = stdout.flush();
}

/// Prints a line on stderr. Ignores errors, because `eprintln!` would panic if stderr is closed.
pub(crate) fn print_stderr(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}

/// Prints a message on stderr, after the program's name.
pub(crate) fn print_notice(message: impl Display) {
    print_stderr(&format!("raft-server: {message}"));
}

/// Omits the middle of a long message, where it quotes its input. The cause and the advice are at its ends.
fn shortened(message: String) -> String {
    if message.len() <= 2 * KEPT_BYTES {
        return message;
    }
    let start = &message[..message.floor_char_boundary(KEPT_BYTES)];
    let end = &message[message.ceil_char_boundary(message.len() - KEPT_BYTES)..];
    format!("{start} […] {end}")
}

/// Joins several lines into one. Escapes control characters, because the terminal could hide a part of the
/// message otherwise.
pub(crate) fn one_line(text: &str) -> String {
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let shown =
        |c: char| if is_control_character(c) { c.escape_default().to_string() } else { c.to_string() };
    lines.join(" ").chars().map(shown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_one_line() {
        assert_eq!(Failure::new(2, "a:\n  b\n\n").message(), Some("a: b"));
    }

    #[test]
    fn a_carriage_return_is_seen() {
        assert_eq!(one_line("invalid value '1\r' for X"), r"invalid value '1\r' for X");
    }

    #[test]
    fn a_broken_pipe_is_not_a_failure() {
        let gone = io::Error::from(io::ErrorKind::BrokenPipe);
        assert_eq!(Failure::from(gone), Failure::silent(0));
    }
}

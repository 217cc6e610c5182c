//! Reads the input of commands, and prints their results.

use std::fmt::Display;
use std::fs::File;
use std::io::{IsTerminal, Read, Write};
use std::path::Path;

use raft_node::config::MAX_VALUE_BYTES;

use super::args::OutputFormat;
use super::{escape, format};
use crate::failure::{Failure, one_line, print_notice};

/// The limit of a transaction's text, and of a piped command. The largest request fits in UTF-16, or with
/// every character quoted.
pub(super) const MAX_INPUT_BYTES: usize = 8 * MAX_VALUE_BYTES;

/// The kind of stdout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StdoutKind {
    /// Any file, pipe or terminal. Results are written unchanged.
    Plain,
    /// A terminal with a prompt. The prompt must start on a new line.
    Prompted,
}

/// Reads a value from stdin.
pub(super) fn read_stdin() -> Result<Vec<u8>, Failure> {
    let mut data = Vec::new();
    let limit = MAX_VALUE_BYTES as u64;
    let read = std::io::stdin().lock().take(limit + 1).read_to_end(&mut data);
    read.map_err(|error| Failure::usage(format!("cannot read the value from stdin: {error}")))?;
    if data.len() as u64 > limit {
        return Err(Failure::usage(format!("the value has more than {limit} bytes: no node accepts that")));
    }
    Ok(data)
}

/// Rejects `-` if it would wait for a backup to be typed.
pub(crate) fn check_backup_source(path: &Path) -> Result<(), Failure> {
    if path == Path::new("-") && std::io::stdin().is_terminal() {
        return Err(Failure::usage("stdin is a terminal: give the backup's file, or pipe it in"));
    }
    Ok(())
}

/// Opens a file; `-` is stdin. Also returns its name for messages.
pub(super) fn open(file: &Path) -> Result<(String, Box<dyn Read + Send>), Failure> {
    if file == Path::new("-") {
        return Ok(("stdin".to_owned(), Box::new(std::io::stdin())));
    }
    let name = file.to_string_lossy().into_owned();
    let opened = File::open(file).map_err(|error| unreadable(&name, &error))?;
    Ok((name, Box::new(opened)))
}

pub(super) fn unreadable(name: &str, error: &std::io::Error) -> Failure {
    Failure::usage(format!("cannot read {name}: {error}"))
}

/// Reads a request from a text file in UTF-8 or UTF-16; `-` is stdin.
pub(super) fn read_document(file: &Path) -> Result<String, Failure> {
    let (name, source) = open(file)?;
    let mut data = Vec::new();
    source
        .take(MAX_INPUT_BYTES as u64 + 1)
        .read_to_end(&mut data)
        .map_err(|error| unreadable(&name, &error))?;
    if data.len() > MAX_INPUT_BYTES {
        return Err(Failure::usage(format!(
            "{name} has more than {MAX_INPUT_BYTES} bytes: no node accepts that"
        )));
    }
    let text = raft_common::system::text::decode(&data)
        .map_err(|error| Failure::usage(format!("{name} {error}")))?;
    Ok(text.into_owned())
}

/// Reports on stderr that a successful command had an effect that the user may not expect.
pub(super) fn warn(message: impl Display) {
    print_notice(format!("warning: {}", one_line(&message.to_string())));
}

/// Returns the warning about a key in a queue's `items/` that is no job.
pub(super) fn undelivered_key(key: &str) -> String {
    let key = escape::word(key);
    format!("the key {key} is not delivered, because its name is no job ID: put its value, and delete it")
}

/// Writes a result to stdout.
pub(super) fn print(result: &[u8]) -> Result<(), Failure> {
    Ok(write_stdout(result)?)
}

/// As [`print()`], for a caller that does not ignore a closed pipe.
pub(super) fn write_stdout(result: &[u8]) -> std::io::Result<()> {
    let mut stdout = std::io::stdout().lock();
    // Programs get every byte.
    let result = if stdout.is_terminal() { &*escape::for_terminal(result) } else { result };
    stdout.write_all(result)?;
    stdout.flush()
}

/// Fails, after printing a result that only JSON output has.
pub(super) fn fail_with_json(
    output: OutputFormat,
    json: impl Display,
    failure: Failure,
) -> Result<(), Failure> {
    if output == OutputFormat::Json {
        // A closed stdout must not turn the exit code into 0.
        let _ = print(&format::json_line(json));
    }
    Err(failure)
}

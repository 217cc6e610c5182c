//! Reads the input of commands, and prints their results.

use std::fmt::Display;
use std::io::{IsTerminal, Read, Write};
use std::path::Path;

use raft_node::config::MAX_VALUE_BYTES;

use super::args::OutputFormat;
use super::{escape, format};
use crate::failure::Failure;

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

/// Reads a text file in UTF-8 or UTF-16; `-` is stdin.
pub(super) fn read_document(file: &Path) -> Result<String, Failure> {
    let mut data = Vec::new();
    let (name, read) = match file == Path::new("-") {
        true => ("stdin".into(), std::io::stdin().read_to_end(&mut data).map(|_| data)),
        false => (file.to_string_lossy(), std::fs::read(file)),
    };
    let data = read.map_err(|error| Failure::usage(format!("cannot read {name}: {error}")))?;
    let text = raft_node::text::decode(&data).map_err(|error| Failure::usage(format!("{name} {error}")))?;
    Ok(text.into_owned())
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
        let _ = print(&format::line(json));
    }
    Err(failure)
}

//! Reads the input of commands, and prints their results.

use std::fmt::Display;
use std::fs::File;
use std::io::{IsTerminal, Read, Write};
use std::path::Path;

use raft_node::config::MAX_VALUE_BYTES;

use super::args::OutputFormat;
use super::{escape, format};
use crate::failure::{Failure, one_line, print_notice};

/// How much of a file is read at once. It is even, so that no UTF-16 code unit is split.
const CHUNK_BYTES: u64 = 1 << 20;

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
    read_document_checked(file, |_| Ok(()))
}

/// As [`read_document`], but stops at the first chunk that `check` rejects.
pub(super) fn read_document_checked(
    file: &Path,
    mut check: impl FnMut(&[u8]) -> Result<(), String>,
) -> Result<String, Failure> {
    let is_stdin = file == Path::new("-");
    let name = if is_stdin { "stdin".into() } else { file.to_string_lossy() };
    let unreadable = |error| Failure::usage(format!("cannot read {name}: {error}"));
    let mut source: Box<dyn Read> =
        if is_stdin { Box::new(std::io::stdin()) } else { Box::new(File::open(file).map_err(unreadable)?) };
    let mut data = Vec::new();
    loop {
        let length = source.by_ref().take(CHUNK_BYTES).read_to_end(&mut data).map_err(unreadable)?;
        check(&data[data.len() - length..]).map_err(Failure::usage)?;
        if (length as u64) < CHUNK_BYTES {
            break;
        }
    }
    let text = raft_node::text::decode(&data).map_err(|error| Failure::usage(format!("{name} {error}")))?;
    Ok(text.into_owned())
}

/// Reports on stderr that a successful command had an effect that the user may not expect.
pub(super) fn warn(message: impl Display) {
    print_notice(format!("warning: {}", one_line(&message.to_string())));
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

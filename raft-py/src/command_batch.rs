//! Several commands of one object in one log entry, which keeps them in order through retries.
//!
//! The entry has a prefix, and then one command per line. Its result has the same form. The codec's JSON
//! contains no line feed, so batches cannot be nested.

use pyo3::prelude::*;
use pyo3::types::PyBytes;

const PREFIX: &[u8] = b"raft_py batch\n";
/// Replay depends on this limit, so it must never change.
const MAX_RESULT_BYTES: usize = 4 << 20;

/// Joins commands or results.
#[pyfunction]
pub(crate) fn encode_batch(parts: Vec<Bound<'_, PyBytes>>) -> Vec<u8> {
    let lines: Vec<&[u8]> = parts.iter().map(|part| part.as_bytes()).collect();
    [PREFIX, &lines.join(&b'\n')].concat()
}

/// Reverses [`encode_batch`]. Returns `None` for anything else.
#[pyfunction]
pub(crate) fn decode_batch(batch: &[u8]) -> Option<Vec<&[u8]>> {
    Some(batch.strip_prefix(PREFIX)?.split(|byte| *byte == b'\n').collect())
}

/// Calls `apply` with the position and text of each command. If the results become too large for one
/// response, the remaining commands are not applied, and the caller sends them again.
pub(crate) fn apply_batch<'py>(
    commands: Vec<&[u8]>,
    apply: impl Fn(usize, &[u8]) -> PyResult<Bound<'py, PyBytes>>,
) -> PyResult<Vec<u8>> {
    let mut results = Vec::new();
    let mut size = 0;
    for (position, command) in commands.into_iter().enumerate() {
        let result = apply(position, command)?;
        size += result.as_bytes().len();
        results.push(result);
        if size > MAX_RESULT_BYTES {
            break;
        }
    }
    Ok(encode_batch(results))
}

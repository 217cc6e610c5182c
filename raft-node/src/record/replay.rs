//! Replays a recording from a file, or from the data directory of a stopped node.

use std::fs;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use raft_core::disk::SnapshotFile;
use raft_core::kv::Store;
use raft_core::recording;
use raft_core::replica::CheckpointBase;
use raft_core::state_machine::StateMachine;
use raft_core::types::Time;

pub use raft_core::recording::{ReplayStep, Summary};

use raft_common::system::threads::panic_text;

use super::log::stored;
use crate::disk::recorder::{RecordingSelector, read_pieces};

/// Why a replay failed.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// A file cannot be read.
    #[error("cannot read {path}: {error}")]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The operating system's message.
        error: io::Error,
    },
    /// The directory is not a data directory.
    #[error("{path} is neither a recording nor a data directory")]
    Foreign {
        /// The directory.
        path: PathBuf,
    },
    /// The data directory contains no recording.
    #[error("{path} holds no such recording: the node recorded nothing, or was not started again")]
    Nothing {
        /// The directory.
        path: PathBuf,
    },
    /// The data directory's log cannot be used. A replay needs it, because the recording leaves out its
    /// entries.
    #[error("{path}: {reason}")]
    Log {
        /// The directory.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
    /// The recording is invalid.
    #[error("{path}: {error}")]
    Unusable {
        /// The file or directory.
        path: PathBuf,
        /// The reason, with the position in the recording.
        error: recording::ReplayError,
    },
    /// The replica behaved differently from the recorded one.
    #[error("{0}")]
    Differs(recording::ReplayError),
    /// The replica panicked, for example because an assertion failed.
    #[error("the replica crashed at {} s: {reason}", at.as_micros() as f64 / 1e6)]
    BrokeDown {
        /// Whether the recorded replica panicked in the same iteration. Then the replay is correct.
        as_recorded: bool,
        /// The time of the last event.
        at: Time,
        /// The panic's message.
        reason: String,
    },
}

/// Replays a saved recording, or the recording in a data directory, which is not modified. Calls `on_step`
/// for each event and action, in order.
///
/// # Errors
/// See [`ReplayError`]. An incomplete end is not an error: the process may have died while it wrote.
pub fn replay(
    path: &Path,
    which: RecordingSelector,
    on_step: &mut dyn FnMut(Time, ReplayStep<'_>),
) -> Result<Summary, ReplayError> {
    replay_on(path, which, &mut || Box::new(Store::new()), on_step)
}

/// As [`replay`], with another type of state machine. `machine` creates an empty one.
pub(crate) fn replay_on(
    path: &Path,
    which: RecordingSelector,
    machine: &mut dyn FnMut() -> Box<dyn StateMachine>,
    on_step: &mut dyn FnMut(Time, ReplayStep<'_>),
) -> Result<Summary, ReplayError> {
    let (bytes, base) = read(path, which)?;
    let mut at = Time::ZERO;
    let mut as_recorded = false;
    let mut watch = |time, step: ReplayStep<'_>| {
        at = time;
        as_recorded |= matches!(step, ReplayStep::BreaksOff);
        on_step(time, step);
    };
    let program = env!("CARGO_PKG_VERSION");
    let replayed =
        catch_unwind(AssertUnwindSafe(|| recording::replay(&bytes, base, program, machine, &mut watch)));
    match replayed {
        Ok(Ok(summary)) => Ok(summary),
        Ok(Err(error @ recording::ReplayError::Differs { .. })) => Err(ReplayError::Differs(error)),
        Ok(Err(error)) => Err(ReplayError::Unusable { path: path.to_owned(), error }),
        Err(panic) => Err(ReplayError::BrokeDown { as_recorded, at, reason: panic_text(&*panic).to_owned() }),
    }
}

/// Returns the bytes of a recording. For a data directory, also returns the log.
fn read(path: &Path, which: RecordingSelector) -> Result<(Vec<u8>, Option<CheckpointBase>), ReplayError> {
    let unreadable = |error| ReplayError::Unreadable { path: path.to_owned(), error };
    if !fs::metadata(path).map_err(unreadable)?.is_dir() {
        return Ok((fs::read(path).map_err(unreadable)?, None));
    }
    let beginning = read_log(path)?;
    let bytes = read_pieces(path, which).map_err(unreadable)?;
    if bytes.is_empty() {
        return Err(ReplayError::Nothing { path: path.to_owned() });
    }
    Ok((bytes, Some(beginning)))
}

fn read_log(path: &Path) -> Result<CheckpointBase, ReplayError> {
    let Some(found) = stored(path)? else { return Ok(CheckpointBase::default()) };
    // Use the oldest snapshot, because the replay can only use the recording after it.
    let snapshot = match found.earlier.first().copied().or(found.snapshot) {
        Some(oldest) => {
            let file = path.join(SnapshotFile::Whole(oldest.index).file_name());
            Some(fs::read(&file).map_err(|error| ReplayError::Unreadable { path: file, error })?.into())
        }
        None => None,
    };
    Ok(CheckpointBase { base: found.base, entries: found.entries, snapshot })
}

//! Saves a recording in a file in the data directory.

use std::fs::{self, OpenOptions};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use raft_fork::File;
use raft_platform::fs::{remove_file, sync_all};
use raft_platform::permissions::create_with;

use super::{Recording, RecordingError};
use crate::disk::file_names::{FAILURE_RECORDING, REQUESTED_RECORDING, SAVED_RECORDING};
use crate::system::threads::unblocked;

/// How many recordings are kept for each occasion. Otherwise a node that fails after every restart, or gets a
/// signal every night, would fill its disk.
const MAX_SAVED_RECORDINGS: usize = 3;

/// Why a recording is saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SaveReason {
    Request,
    Failure,
}

/// Writes the whole recording to a new file and syncs it.
pub(super) async fn save(
    mut recording: Recording,
    directory: PathBuf,
    cause: SaveReason,
) -> Result<PathBuf, RecordingError> {
    let (mut file, path) = create(&directory, cause)?;
    let unwritable = |error: std::io::Error, path: &Path| RecordingError::Unwritable {
        path: path.to_owned(),
        reason: error.to_string(),
    };
    loop {
        let next = recording.next().await;
        let Some(bytes) = next.inspect_err(|_| drop(remove_file(&path)))? else { break };
        file = match unblocked(move || file.write_all(&bytes).map(|()| file)).await {
            Ok(file) => file,
            Err(error) => {
                // Remove the file, because a replay would accept it as a recording with an incomplete end.
                let _ = remove_file(&path);
                return Err(unwritable(error, &path));
            }
        };
    }
    unblocked(move || sync_all(&file)).await.map_err(|error| unwritable(error, &path))?;
    Ok(path)
}

/// Creates the file, and removes the oldest ones to free space for it.
fn create(directory: &Path, cause: SaveReason) -> Result<(File, PathBuf), RecordingError> {
    let prefix = match cause {
        SaveReason::Request => REQUESTED_RECORDING,
        SaveReason::Failure => FAILURE_RECORDING,
    };
    let saved = saved(directory, prefix);
    for (_, path) in saved.iter().rev().skip(MAX_SAVED_RECORDINGS - 1) {
        if remove_file(path).is_ok() {
            tracing::info!(
                file = %path.display(),
                "removed an old recording: the last {MAX_SAVED_RECORDINGS} are kept"
            );
        }
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    // The names keep their order even if the clock was set back.
    let mut stamp = saved.last().map_or(now, |(latest, _)| now.max(u128::from(*latest) + 1));
    loop {
        let path = directory.join(format!("{prefix}{stamp}{SAVED_RECORDING}"));
        match create_with(OpenOptions::new().write(true).create_new(true), &path) {
            Ok(file) => return Ok((file, path)),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => stamp += 1,
            Err(error) => return Err(RecordingError::Unwritable { path, reason: error.to_string() }),
        }
    }
}

/// Returns the recordings with this prefix and their times, oldest first. Leaves out files that an operator
/// has renamed.
fn saved(directory: &Path, prefix: &str) -> Vec<(u64, PathBuf)> {
    let stamped = |entry: fs::DirEntry| {
        let name = entry.file_name();
        let stamp = name.to_str()?.strip_prefix(prefix)?.strip_suffix(SAVED_RECORDING)?.parse().ok()?;
        Some((stamp, entry.path()))
    };
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut saved: Vec<_> = entries.filter_map(stamped).collect();
    saved.sort_unstable();
    saved
}

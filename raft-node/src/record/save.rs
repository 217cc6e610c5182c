//! Saves a recording in a file in the data directory.

use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use raft_common::system::threads::unblocked;
use raft_fork::File;
use raft_platform::fs::{remove_file, sync_all};
use raft_platform::permissions::create_with;

use super::{Recording, RecordingError};
use crate::disk::file_names::SAVED_RECORDING;

/// How many recordings are kept for each occasion. Otherwise a node that fails after every restart, or gets a
/// signal every night, would fill its disk.
const MAX_SAVED_RECORDINGS: usize = 3;

/// Writes the whole recording to a new file whose name has this prefix, and syncs it.
pub(super) async fn save(
    mut recording: Recording,
    directory: &Path,
    prefix: &str,
) -> Result<PathBuf, RecordingError> {
    let (mut file, path) = create(directory, prefix)?;
    let unwritable =
        |error: io::Error| RecordingError::Unwritable { path: path.clone(), reason: error.to_string() };
    // Remove the file after an error, because a replay would accept it as a recording with an incomplete end.
    let discard = |_: &RecordingError| drop(remove_file(&path));
    while let Some(bytes) = recording.next().await.inspect_err(discard)? {
        let written = unblocked(move || file.write_all(&bytes).map(|()| file)).await;
        file = written.map_err(unwritable).inspect_err(discard)?;
    }
    unblocked(move || sync_all(&file)).await.map_err(unwritable)?;
    Ok(path)
}

/// Creates the file, and removes the oldest ones to free space for it.
fn create(directory: &Path, prefix: &str) -> Result<(File, PathBuf), RecordingError> {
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

//! `raft-server client record`: saves a node's recording in a file.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use raft_node::client::{Client, Download};
use serde::Serialize;

use super::args::OutputFormat;
use super::format;
use crate::atomic_file::AtomicFile;
use crate::failure::{EXIT_UNAVAILABLE, Failure};
use crate::progress::copy_download;

/// How long to wait for a status that can only improve an error message.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Serialize)]
struct SavedRecording<'a> {
    file: &'a Path,
    endpoint: &'a str,
    bytes: u64,
}

/// Saves a recording in a file. Returns the text to print, which is empty if the recording went to stdout.
///
/// # Errors
/// When no node provides a recording, or the file cannot be written.
pub(super) async fn fetch(
    client: &Client,
    file: Option<PathBuf>,
    output: OutputFormat,
) -> Result<Vec<u8>, Failure> {
    let mut download = client.recording().await?;
    if file.as_deref() == Some(Path::new("-")) {
        copy(client, &mut download, &mut io::stdout()).await?;
        return Ok(Vec::new());
    }
    let path = match file {
        Some(path) => path,
        None => default_file(&download)?,
    };
    let endpoint = download.endpoint().to_owned();
    let mut part = AtomicFile::create(&path)?;
    let bytes = copy(client, &mut download, &mut part.file).await?;
    part.finish()?;
    let json = serde_json::to_string(&SavedRecording { file: &path, endpoint: &endpoint, bytes });
    match output {
        OutputFormat::Text => {
            Ok(format::line(format!("{bytes} bytes from {endpoint} in {}", path.display())))
        }
        OutputFormat::Json => json.map(format::line).map_err(Failure::general),
    }
}

/// Copies a download, and returns its length. An aborted HTTP response has no reason, so the node's status
/// has to show whether it compacted its log meanwhile.
async fn copy(client: &Client, download: &mut Download, to: &mut dyn Write) -> Result<u64, Failure> {
    let endpoint = download.endpoint().to_owned();
    let before = first_log_index(client, &endpoint).await;
    let failure = match copy_download("the recording", to, async || download.next().await).await {
        Err(failure) if failure.code() == EXIT_UNAVAILABLE => failure,
        result => return result,
    };
    match (before, first_log_index(client, &endpoint).await) {
        (Some(before), Some(after)) if after > before => {
            Err(failure.with_note("the node compacted its log during the download: try again"))
        }
        _ => Err(failure),
    }
}

async fn first_log_index(client: &Client, endpoint: &str) -> Option<u64> {
    let status = client.with_timeout(STATUS_TIMEOUT).status_of(endpoint).await.ok()?;
    Some(status.first_log_index)
}

/// Returns a file name with the node's id. Fails if the file exists, because the user may still need it.
fn default_file(download: &Download) -> Result<PathBuf, Failure> {
    let name = download.node_id().map_or("node", |id| id.as_str());
    let path = PathBuf::from(format!("{name}.raftrec"));
    match path.try_exists() {
        Ok(false) => Ok(path),
        _ => Err(Failure::usage(format!("{} already exists: name another file", path.display()))),
    }
}

//! `raft-server client record`: saves a node's recording in a file.

use std::io;
use std::path::{Path, PathBuf};

use raft_node::client::{Client, Download};
use serde::Serialize;

use super::args::OutputFormat;
use super::format;
use crate::atomic_file::AtomicFile;
use crate::failure::Failure;
use crate::progress::copy_download;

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
        copy_download("the recording", &mut io::stdout(), async || download.next().await).await?;
        return Ok(Vec::new());
    }
    let path = match file {
        Some(path) => path,
        None => default_file(&download)?,
    };
    let endpoint = download.endpoint().to_owned();
    let mut part = AtomicFile::create(&path)?;
    let bytes = copy_download("the recording", &mut part.file, async || download.next().await).await?;
    part.finish()?;
    let json = serde_json::to_string(&SavedRecording { file: &path, endpoint: &endpoint, bytes });
    match output {
        OutputFormat::Text => {
            Ok(format::line(format!("{bytes} bytes from {endpoint} in {}", path.display())))
        }
        OutputFormat::Json => json.map(format::line).map_err(Failure::general),
    }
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

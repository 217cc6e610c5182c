//! Endpoints that return a file in chunks.

use std::fmt::Display;
use std::future::Future;

use bytes::Bytes;
use tokio::sync::mpsc;

use super::api::Call;
use crate::error::RequestError;
use crate::http::problem::Problem;
use crate::http::query::Query;
use crate::http::reply::{self, BrokenOff, Response};
use crate::node::{Backup, Node};
use crate::record::{Recording, RecordingError};

/// A source of chunks.
trait Chunks: Send + 'static {
    /// The name for log messages.
    const NAME: &'static str;
    /// Why the source failed.
    type Error: Display + Send;

    /// Returns the next chunk, or `None` at the end.
    fn next(&mut self) -> impl Future<Output = Result<Option<Bytes>, Self::Error>> + Send;
}

impl Chunks for Recording {
    const NAME: &'static str = "recording";
    type Error = RecordingError;

    fn next(&mut self) -> impl Future<Output = Result<Option<Bytes>, RecordingError>> + Send {
        Recording::next(self)
    }
}

impl Chunks for Backup {
    const NAME: &'static str = "backup";
    type Error = RequestError;

    fn next(&mut self) -> impl Future<Output = Result<Option<Bytes>, RequestError>> + Send {
        Backup::next(self)
    }
}

/// `GET /api/recording`.
pub(super) async fn recording(call: &Call<'_>) -> Result<Response, Problem> {
    call.query()?;
    let recording = call.node.recording().await?;
    let name = format!("{}.raftrec", call.node.config().node_id);
    Ok(send(call, &name, Some(recording).filter(|_| call.wants_body())))
}

/// `GET /api/backup`.
pub(super) async fn backup(call: &Call<'_>) -> Result<Response, Problem> {
    let Query { consistency, timeout, .. } = call.query()?;
    // A HEAD request gets no body, so do not take a snapshot for it.
    if !call.wants_body() {
        return Ok(send::<Backup>(call, "snapshot", None));
    }
    let backup = call.node.backup(consistency, timeout).await?;
    Ok(send(call, &backup.file_name(), Some(backup)))
}

/// Returns a response that sends the chunks while it reads them. Without chunks it has only headers.
fn send<C: Chunks>(call: &Call<'_>, name: &str, chunks: Option<C>) -> Response {
    let (to, response) = mpsc::channel(1);
    if let Some(chunks) = chunks {
        tokio::spawn(pass_on(call.node.clone(), chunks, to));
    }
    reply::file(name, response)
}

/// Sends the chunks, as long as the caller of `node` may have them.
async fn pass_on<C: Chunks>(node: Node, mut chunks: C, to: mpsc::Sender<Result<Bytes, BrokenOff>>) {
    loop {
        if let Err(error) = node.check_admitted() {
            tracing::warn!("a download of the {} was ended: {error}", C::NAME);
            return drop(to.send(Err(BrokenOff)).await);
        }
        match chunks.next().await {
            Ok(None) => return,
            Ok(Some(bytes)) => {
                // Stop if the client has gone.
                if to.send(Ok(bytes)).await.is_err() {
                    return;
                }
            }
            Err(error) => {
                tracing::warn!("a download of the {} was interrupted: {error}", C::NAME);
                return drop(to.send(Err(BrokenOff)).await);
            }
        }
    }
}

//! Downloads a backup, and checks it while it arrives, so that a part is never mistaken for the whole.

use bytes::Bytes;
use raft_common::api::protocol::MAX_LONG_TIMEOUT_MS;
use raft_core::snapshot::{Header, Reader};

use super::api_request::ApiRequest;
use super::download::Download;
use super::{Client, ClientError, Consistency, wire};

/// A backup that is being downloaded.
pub struct BackupDownload {
    download: Download,
    reader: Reader,
}

impl Client {
    /// Starts to download a snapshot of the whole store from one of the endpoints. The snapshot is new and
    /// covers everything acknowledged before this call. If the client's consistency is stale, it is the
    /// node's latest existing one. The client's timeout applies to the start and to each part.
    ///
    /// # Errors
    /// See [`ClientError`]; `Problem` with `conflict` and the reason if no snapshot can be written.
    pub async fn backup(&self) -> Result<BackupDownload, ClientError> {
        let target = format!("/api/backup?consistency={}", wire::consistency(self.consistency));
        let check = if self.consistency == Consistency::Stale { "/livez" } else { "/readyz" };
        let request = ApiRequest { max_timeout_ms: Some(MAX_LONG_TIMEOUT_MS), ..ApiRequest::report(target) };
        let download = self.download(&request, check).await?;
        let reader = Reader::new(format!("what {} sends", download.endpoint()));
        Ok(BackupDownload { download, reader })
    }
}

impl BackupDownload {
    /// The node that sends the backup, as `HOST:PORT`.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        self.download.endpoint()
    }

    /// Returns the next part, or `None` after the last one. All checksums that have arrived so far are
    /// correct.
    ///
    /// # Errors
    /// `Timeout` if the download is interrupted or stalls, `Protocol` if the data is corrupt. The parts
    /// received so far are then no backup.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        let Some(part) = self.download.next().await? else { return Ok(None) };
        self.reader.feed(part.clone());
        // Reading the pieces verifies their checksums.
        while self.reader.next_piece().map_err(|error| self.download.invalid(error.cause()))?.is_some() {}
        Ok(Some(part))
    }

    /// Returns the backup's header, after the last part.
    ///
    /// # Errors
    /// `Protocol` if the end is missing.
    pub fn finish(self) -> Result<Header, ClientError> {
        self.reader.finish().map_err(|error| self.download.invalid(error.cause()))
    }
}

//! Sends extended transactions, which also grant a lease, or put and claim jobs. They need cluster version
//! 10.

use std::time::Duration;

use bytes::Bytes;
use raft_common::api::job_queue::WRITE_PATH;
use raft_common::api::requests::transaction_body;
use raft_common::backend::{OnTimeout, VersionSource};
use raft_common::cluster_version::KnownVersion;
use raft_common::failure::{Failure, FailureCode, FailureReason};
use raft_core::kv::{Transaction, TransactionResult};
use raft_core::types::Level;
use tokio::time::{Instant, timeout_at};

use super::{LeaseId, Revision, Store};
use crate::client::backend::responses;

/// How long after its deadline a call waits for the reason why the status could not be read.
const STATUS_GRACE: Duration = Duration::from_millis(100);

impl Store {
    /// Whether the cluster accepts extended transactions. Only a client's first call waits for a request.
    pub(crate) async fn supports_extended(&self) -> Result<bool, Failure> {
        let known = match self.backend.cluster_version() {
            VersionSource::Local(version) => return Ok(version >= Level::QUEUES),
            VersionSource::Remote(known) => known,
        };
        if known.begin_recheck() {
            let store = self.clone();
            // After a failure, the next interval has another attempt.
            self.background()?.spawn(async move { drop(store.read_version().await) });
        }
        match known.is_supported() {
            Some(is_supported) => Ok(is_supported),
            None => Box::pin(self.await_version(known)).await,
        }
    }

    /// Concurrent calls share one request, which may have a shorter timeout than this call.
    async fn await_version(&self, known: &KnownVersion) -> Result<bool, Failure> {
        let deadline = Instant::now() + self.options.time(self.backend.default_timeout())?;
        let runtime = self.background()?;
        let mut failure = Failure::new(FailureCode::Timeout, "timed out: no node has sent its status");
        while let Some(left) = deadline.checked_duration_since(Instant::now()).filter(|it| !it.is_zero()) {
            let store = self.with_timeout(left);
            let request = known.request.get(Result::is_ok, |result| {
                runtime.spawn(async move { result.publish(store.read_version().await) });
            });
            match timeout_at(deadline + STATUS_GRACE, request).await {
                Ok(Some(Ok(is_supported))) => return Ok(is_supported),
                Ok(Some(Err(outage))) if outage.code.is_outage() => failure = outage,
                Ok(Some(Err(refusal))) => return Err(refusal),
                Ok(None) | Err(_) => break,
            }
        }
        Err(failure)
    }

    async fn read_version(&self) -> Result<bool, Failure> {
        let is_supported = match self.status_json().await {
            Ok(status) => Level(responses::field(&status.into(), "level")?) >= Level::QUEUES,
            // A proxy may pass only some paths. The older requests work at every version.
            Err(failure) if matches!(failure.code, FailureCode::Forbidden | FailureCode::Protocol) => false,
            Err(failure) => return Err(failure),
        };
        self.record_version(is_supported);
        Ok(is_supported)
    }

    fn record_version(&self, is_supported: bool) {
        if let VersionSource::Remote(known) = self.backend.cluster_version() {
            known.record(is_supported);
        }
    }

    /// Sends the body that `encode` returns. `None` means that the cluster version is too low, and that
    /// nothing has happened.
    pub(crate) async fn write_extended(
        &self,
        encode: impl FnOnce() -> Result<String, Failure>,
        on_timeout: Option<OnTimeout<'_>>,
    ) -> Result<Option<Bytes>, Failure> {
        if !self.supports_extended().await? {
            return Ok(None);
        }
        match self.backend.write_json(WRITE_PATH, &encode()?, self.options, on_timeout).await {
            // The client's addresses now lead to another cluster, or to a restored one.
            Err(failure) if is_unsupported(&failure) => {
                self.record_version(false);
                Ok(None)
            }
            response => response.map(Some),
        }
    }

    /// Grants a lease and runs a transaction, with one write. Returns `None` as [`Store::write_extended`].
    pub(crate) async fn transact_with_grant(
        &self,
        lease: LeaseId,
        ttl_ms: u64,
        txn: Transaction,
        on_timeout: Option<OnTimeout<'_>>,
    ) -> Result<Option<(TransactionResult, Revision)>, Failure> {
        let encode = || {
            let txn = transaction_body(&txn)?;
            Ok(format!(r#"{{"grant":{{"lease":{},"ttl_ms":{ttl_ms}}},"txn":{txn}}}"#, lease.0))
        };
        let response = self.write_extended(encode, on_timeout).await?;
        response.map(|body| responses::extended_transaction(&body, &txn)).transpose()
    }
}

/// Whether a request had no effect, because the cluster version or the node's release is too old for it.
pub(crate) fn is_unsupported(failure: &Failure) -> bool {
    failure.reason == Some(FailureReason::ClusterVersionTooLow) && !failure.maybe_happened()
}

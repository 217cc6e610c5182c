//! The requests that locks and leases send, through a client or an embedded node.

use std::fmt::Debug;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::keep_alive::Keep;
use crate::api::{Consistency, Request, WatchRequest, value};
use crate::client::{Client, encoded};
use crate::failure::{Failure, FailureCode};

pub type Response<'a, T> = Pin<Box<dyn Future<Output = Result<T, Failure>> + Send + 'a>>;

/// A connection to the cluster.
pub trait Backend: Debug + Send + Sync + 'static {
    /// Sends a request. Reads are linearizable, and writes are applied once.
    fn execute<'a>(&'a self, request: Request<'a>, timeout: Duration) -> Response<'a, String>;

    /// Waits for the first change of a watch. The timeout applies to opening it.
    fn first_change(&self, request: WatchRequest, timeout: Duration) -> Response<'_, ()>;

    /// The default timeout of a request.
    fn request_timeout(&self) -> Duration;

    /// Whether no request can succeed any more.
    fn is_stopped(&self) -> bool;
}

/// A response of `GET /api/keys`.
#[derive(Deserialize)]
pub(super) struct Page {
    pub(super) items: Vec<Row>,
    pub(super) revision: u64,
    pub(super) after: Option<String>,
    pub(super) after_base64: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct Row {
    /// Empty if the key is not UTF-8.
    #[serde(default)]
    pub(super) key: String,
    /// `None` for JSON's `null`, too.
    value: Option<Box<RawValue>>,
    pub(super) created: u64,
    pub(super) version: u64,
    pub(super) lease: Option<u64>,
}

impl Row {
    pub(super) fn value(&self) -> crate::api::Value {
        let json = bytes::Bytes::from(self.value.as_deref().map_or("null", RawValue::get).to_owned());
        value::decode(&json, std::str::from_utf8(&json).expect("it was a string"))
    }
}

impl dyn Backend {
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        request: Request<'_>,
        timeout: Duration,
    ) -> Result<T, Failure> {
        serde_json::from_str(&self.execute(request, timeout).await?).map_err(|error| {
            Failure::new(FailureCode::Protocol, format!("cannot parse the response: {error}"))
        })
    }

    /// Whether a retry may succeed after this failure.
    pub(super) fn is_retryable(&self, failure: &Failure) -> bool {
        use FailureCode::{Failed, Protocol, ShuttingDown, System};
        let is_outage =
            failure.code.is_outage() || matches!(failure.code, Failed | Protocol | ShuttingDown | System);
        is_outage && !self.is_stopped()
    }

    async fn renew_lease(&self, lease: u64, timeout: Duration) -> Result<(), Failure> {
        let path = format!("/api/leases/{lease}/keep");
        self.execute(Request::Post { path: &path, json: "" }, timeout).await.map(drop)
    }

    /// Whether a lease exists. That includes the leases that the caller's token may not read.
    pub(super) async fn has_lease(&self, lease: u64, timeout: Duration) -> Result<bool, Failure> {
        let path = format!("/api/leases/{lease}");
        match self.execute(Request::Get { path: &path }, timeout).await {
            Err(failure) if failure.code == FailureCode::LeaseNotFound => Ok(false),
            Err(failure) if failure.code != FailureCode::Forbidden => Err(failure),
            _ => Ok(true),
        }
    }

    /// Returns the number of keys that were deleted with the lease.
    pub(super) async fn revoke_lease(&self, lease: u64, timeout: Duration) -> Result<u64, Failure> {
        #[derive(Deserialize)]
        struct Revoked {
            count: u64,
        }
        let path = format!("/api/leases/{lease}");
        Ok(self.call::<Revoked>(Request::Delete { path: &path }, timeout).await?.count)
    }

    /// As [`Keep::is_key_lost`].
    pub async fn has_lost(&self, key: &str, lease: u64, timeout: Duration) -> bool {
        let path = format!("/api/keys?values=false&key={}", encoded(key));
        match self.call::<Page>(Request::Get { path: &path }, timeout).await {
            Ok(page) => page.items.iter().all(|row| row.lease != Some(lease)),
            Err(_) => self.is_stopped(),
        }
    }
}

impl Backend for Client {
    fn execute<'a>(&'a self, request: Request<'a>, timeout: Duration) -> Response<'a, String> {
        let client = self.with_timeout(timeout).with_consistency(Consistency::Linearizable);
        Box::pin(async move { Ok(client.request(request).await?) })
    }

    fn first_change(&self, request: WatchRequest, timeout: Duration) -> Response<'_, ()> {
        Box::pin(async move { Ok(self.with_timeout(timeout).watch(request).await?.next().await.map(drop)?) })
    }

    fn request_timeout(&self) -> Duration {
        self.timeout()
    }

    fn is_stopped(&self) -> bool {
        false
    }
}

impl Keep for Client {
    async fn keep(&self, lease: u64, limit: Duration) -> Result<(), Failure> {
        <dyn Backend>::renew_lease(self, lease, limit).await
    }

    async fn revoke(&self, lease: u64, limit: Duration) -> Result<(), Failure> {
        <dyn Backend>::revoke_lease(self, lease, limit).await.map(drop)
    }

    async fn is_key_lost(&self, key: &str, lease: u64, limit: Duration) -> bool {
        <dyn Backend>::has_lost(self, key, lease, limit).await
    }
}

/// Keeps leases alive through any backend.
pub(super) struct LeaseRenewer(pub(super) Arc<dyn Backend>);

impl Keep for LeaseRenewer {
    async fn keep(&self, lease: u64, limit: Duration) -> Result<(), Failure> {
        self.0.renew_lease(lease, limit).await
    }

    async fn revoke(&self, lease: u64, limit: Duration) -> Result<(), Failure> {
        self.0.revoke_lease(lease, limit).await.map(drop)
    }

    async fn is_key_lost(&self, key: &str, lease: u64, limit: Duration) -> bool {
        self.0.has_lost(key, lease, limit).await
    }
}

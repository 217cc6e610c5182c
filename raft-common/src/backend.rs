//! The one abstraction over a remote client and an embedded node.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use raft_core::kv::{LeaseId, LeaseInfo, Listing, Page, Transaction, TransactionResult};
use raft_core::types::{Level, LogIndex as Revision};

use crate::api::{Changes, Deleted, Item, Request, Value, WatchRequest, Written};
use crate::call::Options;
use crate::cluster_version::KnownVersion;
use crate::failure::Failure;
use crate::job_waits::JobWaits;
use crate::leases::LeaseRegistry;
use crate::system::background::Spawner;

/// The future of a request.
pub type Response<'a, T> = BoxFuture<'a, Result<T, Failure>>;

/// Gets the failure of a write whose outcome is unknown at its timeout.
pub type OnTimeout<'a> = &'a (dyn Fn(Failure) + Send + Sync);

/// For how long after its timeout a write with an [`OnTimeout`] continues.
pub const OUTCOME_PERIOD: Duration = Duration::from_mins(10);

/// Where a backend has the cluster version from.
#[derive(Debug)]
pub enum VersionSource<'a> {
    /// An embedded node knows it.
    Local(Level),
    /// A client reads it from a node's status.
    Remote(&'a KnownVersion),
}

/// Executes the requests of a `Store`, which has validated them. Each write is applied once.
pub trait Backend: Debug + Send + Sync + 'static {
    /// Reads a key.
    fn get<'a>(&'a self, key: &'a str, options: Options) -> Response<'a, Option<Item>>;

    /// Sets a key.
    fn set<'a>(&'a self, key: &'a str, value: Value, options: Options) -> Response<'a, Written>;

    /// Sets a key to bytes without Base64, if this backend's transactions use that. It needs cluster version
    /// 10.
    fn set_raw<'a>(&'a self, _write: RawWrite<'a>, _options: Options) -> Option<Response<'a, Written>> {
        None
    }

    /// Deletes a key.
    fn delete<'a>(&'a self, key: &'a str, options: Options) -> Response<'a, Deleted>;

    /// Executes a transaction.
    fn transact(&self, txn: Transaction, options: Options) -> Response<'_, (TransactionResult, Revision)>;

    /// Reads one page of a range.
    fn page(&self, request: PageRequest, options: Options) -> Response<'_, (Page, Revision)>;

    /// Creates a lease. Without an ID, the cluster chooses one.
    fn grant_lease(&self, lease: Option<LeaseId>, ttl_ms: u64, options: Options) -> Response<'_, LeaseId>;

    /// Renews a lease, and returns its TTL.
    fn renew_lease(&self, lease: LeaseId, options: Options) -> Response<'_, Duration>;

    /// Returns the leases that were renewed.
    fn renew_leases(&self, leases: Vec<LeaseId>, options: Options) -> Response<'_, Vec<LeaseId>>;

    /// Ends a lease, and returns the number of its keys.
    fn revoke_lease(&self, lease: LeaseId, options: Options) -> Response<'_, u64>;

    /// Describes a lease, unless it has ended.
    fn lease_info(&self, lease: LeaseId, options: Options) -> Response<'_, Option<LeaseInfo>>;

    /// Returns up to `MAX_LEASES_PER_PAGE` leases, without their keys.
    fn lease_page(&self, after: LeaseId, options: Options) -> Response<'_, Vec<LeaseInfo>>;

    /// Begins a watch.
    fn watch(&self, request: WatchRequest, options: Options) -> Response<'_, Box<dyn ChangeSource>>;

    /// Proposes a command to an object. `None` is the default object.
    fn propose<'a>(&'a self, on: Option<&'a str>, command: Bytes, options: Options) -> Response<'a, Bytes>;

    /// Queries an object. `None` is the default object.
    fn query<'a>(&'a self, on: Option<&'a str>, query: Bytes, options: Options) -> Response<'a, Bytes>;

    /// Waits up to `wait` until an object has changed after a revision, and returns its revision.
    fn changes<'a>(
        &'a self,
        on: Option<&'a str>,
        after: Option<Revision>,
        wait: Duration,
        options: Options,
    ) -> Response<'a, Revision>;

    /// Executes a request of the HTTP API.
    fn request<'a>(&'a self, request: Request<'a>, options: Options) -> Response<'a, String>;

    /// Posts a numbered write of the HTTP API. If the node lacks the endpoint, the failure has the reason
    /// `ClusterVersionTooLow`.
    ///
    /// If the outcome is unknown at the timeout, `on_timeout` is called once. The write is then retried under
    /// the same sequence number for [`OUTCOME_PERIOD`], so that its sender can learn the outcome and undo it.
    fn write_json<'a>(
        &'a self,
        path: &'a str,
        json: &'a str,
        options: Options,
        on_timeout: Option<OnTimeout<'a>>,
    ) -> Response<'a, Bytes>;

    /// Reads from the HTTP API, with a request that the node may hold for `hold` in addition to the timeout.
    /// This adds `wait_ms` to the path's query. If the node lacks the endpoint, the failure has the reason
    /// `ClusterVersionTooLow`.
    fn read_json<'a>(&'a self, path: &'a str, hold: Duration, options: Options) -> Response<'a, Bytes>;

    /// Returns the cluster version, or what is known about it.
    fn cluster_version(&self) -> VersionSource<'_>;

    /// Returns the document of `GET /api/status`.
    fn status(&self, options: Options) -> Response<'_, String>;

    /// Returns the document of `GET /api/why`.
    fn explain(&self, options: Options) -> Response<'_, String>;

    /// Returns the document of `GET /api/members`, if that needs no request.
    fn local_members(&self) -> Option<Result<String, Failure>> {
        None
    }

    /// Returns the time limit of a request whose options have none.
    fn default_timeout(&self) -> Duration;

    /// Whether no request can succeed any more.
    fn is_stopped(&self) -> bool;

    /// Returns the leases that this client or node renews.
    fn lease_registry(&self) -> &LeaseRegistry;

    /// Returns the callers of this client or node that wait for jobs.
    fn job_waits(&self) -> &JobWaits;

    /// Returns the runtime for locks and leases.
    fn background(&self) -> &Spawner;
}

/// Sets a key to bytes.
#[derive(Clone, Debug)]
pub struct RawWrite<'a> {
    /// The key.
    pub key: &'a str,
    /// Its new value.
    pub data: Bytes,
    /// After how many milliseconds the key is deleted.
    pub ttl_ms: Option<u64>,
    /// The revision at which the key must have changed last.
    pub if_revision: Option<Revision>,
}

/// Requests one page of a range.
#[derive(Clone, Debug)]
pub struct PageRequest {
    /// The keys, their order and the limit.
    pub listing: Listing,
    /// Separate from the listing, because HTTP takes a binary key here, but not as a bound.
    pub after: Option<Bytes>,
    /// The revision to read at; `None` for the latest.
    pub revision: Option<Revision>,
}

impl PageRequest {
    /// Returns the listing without the keys up to `after`.
    pub fn remainder(self) -> Listing {
        let Some(after) = self.after else { return self.listing };
        Listing { keys: self.listing.keys.split_after(&after, self.listing.descending).1, ..self.listing }
    }
}

/// Returns the revision that a watcher has reached.
pub type Progress = Arc<dyn Fn() -> Revision + Send + Sync>;

/// The watcher behind a `Watch`.
pub trait ChangeSource: Send + 'static {
    /// The function works during `changes`, too.
    fn progress(&self) -> Progress;

    /// Waits for the next change.
    fn changes(&mut self) -> Response<'_, Changes>;
}

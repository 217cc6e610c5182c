//! The backend of the typed store on an embedded node.

use std::time::Duration;

use bytes::Bytes;
use raft_client::leases::LeaseRegistry;
use raft_client::system::background::Spawner;
use raft_core::kv::{Page, Transaction, TransactionResult};

use super::watch::ResumingWatcher;
use super::{LocalClient, Options, Session, document};
use crate::failure::Failure;
use crate::node::{Node, ReadOptions, WriteOptions};
use crate::store::backend::{Backend, PageRequest, Response};
use crate::store::{
    Deleted, Item, LeaseId, LeaseInfo, Request, Revision, Store, Value, Watch, WatchRequest, Written,
};

impl Node {
    /// Returns the typed interface to the key-value store. Unlike the node's own methods, it retries writes
    /// across leader changes, and applies each once.
    #[must_use]
    pub fn store(&self) -> Store {
        Session::new(self.clone()).store()
    }
}

impl Session {
    /// As [`Node::store`], with this session's timeout and consistency.
    #[must_use]
    pub fn store(&self) -> Store {
        Store::new(self.clone(), self.options)
    }
}

impl LocalClient {
    pub(crate) fn store(&self) -> Store {
        self.node().store()
    }
}

impl Backend for Session {
    fn get<'a>(&'a self, key: &'a str, options: Options) -> Response<'a, Option<Item>> {
        Box::pin(self.calls.get(key, options))
    }

    fn set<'a>(&'a self, key: &'a str, value: Value, options: Options) -> Response<'a, Written> {
        Box::pin(self.calls.set(key, value, options))
    }

    fn delete<'a>(&'a self, key: &'a str, options: Options) -> Response<'a, Deleted> {
        Box::pin(self.calls.delete(key, options))
    }

    fn transact(&self, txn: Transaction, options: Options) -> Response<'_, (TransactionResult, Revision)> {
        let attempt = move |write| self.node().transact_parsed(txn.clone(), write);
        Box::pin(self.calls.write(options, attempt))
    }

    fn page(&self, request: PageRequest, options: Options) -> Response<'_, (Page, Revision)> {
        let revision = request.revision;
        Box::pin(self.calls.read(options, move |read| self.node().range(request.remainder(), revision, read)))
    }

    fn grant_lease(&self, lease: Option<LeaseId>, ttl_ms: u64, options: Options) -> Response<'_, LeaseId> {
        let ttl = Duration::from_millis(ttl_ms);
        Box::pin(self.calls.write(options, move |write| self.node().grant_lease(lease, ttl, write)))
    }

    // Renewals are idempotent, so they need no session, like reads.
    fn renew_lease(&self, lease: LeaseId, options: Options) -> Response<'_, Duration> {
        let write = |read: ReadOptions| WriteOptions { session: None, timeout: read.timeout };
        Box::pin(self.calls.read(options, move |read| self.node().keep_lease(lease, write(read))))
    }

    fn renew_leases(&self, leases: Vec<LeaseId>, options: Options) -> Response<'_, Vec<LeaseId>> {
        Box::pin(self.calls.read(options, move |read| self.node().keep_leases(leases, read.timeout)))
    }

    fn revoke_lease(&self, lease: LeaseId, options: Options) -> Response<'_, u64> {
        Box::pin(self.calls.write(options, move |write| self.node().revoke_lease(lease, write)))
    }

    fn lease_info(&self, lease: LeaseId, options: Options) -> Response<'_, Option<LeaseInfo>> {
        Box::pin(self.calls.read(options, move |read| self.node().lease_info(lease, read)))
    }

    fn lease_page(&self, after: LeaseId, options: Options) -> Response<'_, Vec<LeaseInfo>> {
        let limit = raft_client::api::protocol::MAX_LEASES_PER_PAGE;
        Box::pin(self.calls.read(options, move |read| self.node().leases(after, limit, false, read)))
    }

    fn watch(&self, request: WatchRequest, options: Options) -> Response<'_, Watch> {
        Box::pin(async move { ResumingWatcher::open(&self.calls, request, options).await.map(Watch::new) })
    }

    fn propose<'a>(&'a self, on: Option<&'a str>, command: Bytes, options: Options) -> Response<'a, Bytes> {
        Box::pin(self.calls.propose(on, command, options))
    }

    fn query<'a>(&'a self, on: Option<&'a str>, query: Bytes, options: Options) -> Response<'a, Bytes> {
        Box::pin(self.calls.query(on, query, options))
    }

    fn request<'a>(&'a self, request: Request<'a>, options: Options) -> Response<'a, String> {
        Box::pin(self.calls.request(request, options))
    }

    fn keys<'a>(&'a self, prefix: &'a str, options: Options) -> Response<'a, Vec<String>> {
        Box::pin(self.calls.keys(prefix, options))
    }

    fn status(&self, options: Options) -> Response<'_, String> {
        Box::pin(async move { document(&self.calls.report(options, self.node().status()).await?) })
    }

    fn explain(&self, options: Options) -> Response<'_, String> {
        Box::pin(async move { document(&self.calls.report(options, self.node().explain()).await?) })
    }

    fn local_members(&self) -> Option<Result<String, Failure>> {
        Some(document(&self.node().members()))
    }

    fn default_timeout(&self) -> Duration {
        self.node().config().request_timeout
    }

    fn is_stopped(&self) -> bool {
        !self.node().is_running()
    }

    fn lease_registry(&self) -> &LeaseRegistry {
        self.node().local_leases()
    }

    fn background(&self) -> &Spawner {
        self.node().background()
    }
}

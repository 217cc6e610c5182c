//! The released methods that [`Store`](crate::store::Store) supersedes.

use std::time::Duration;

use bytes::Bytes;
use raft_core::kv::{LeaseId, LeaseInfo, Listing, Page, Transaction, TransactionResult};
use raft_core::types::LogIndex;

use super::transactions::check_values;
use super::{
    Applied, ClientId, Deleted, Item, Key, ListPage, ListRequest, Node, ReadOptions, RequestError, Value,
    WatchRequest, Watcher, WriteOptions, Written,
};

impl Node {
    /// Superseded by [`Store::set`](crate::store::Store::set).
    #[doc(hidden)]
    pub async fn set(&self, key: Key, value: Value, options: WriteOptions) -> Result<Written, RequestError> {
        self.set_key(key, value, options).await
    }

    /// Superseded by [`Store::delete`](crate::store::Store::delete).
    #[doc(hidden)]
    pub async fn delete(&self, key: Key, options: WriteOptions) -> Result<Deleted, RequestError> {
        self.delete_key(key, options).await
    }

    /// Superseded by [`Node::store`], which manages its own sessions.
    #[doc(hidden)]
    pub async fn open_session(
        &self,
        client: ClientId,
        timeout: Option<Duration>,
    ) -> Result<(), RequestError> {
        self.register_session(client, timeout).await
    }

    /// Superseded by [`Store::get`](crate::store::Store::get).
    #[doc(hidden)]
    pub async fn get(&self, key: Key, options: ReadOptions) -> Result<Option<Item>, RequestError> {
        self.get_key(key, options).await
    }

    /// Superseded by [`Store::range`](crate::store::Store::range).
    #[doc(hidden)]
    pub async fn range(
        &self,
        listing: Listing,
        revision: Option<LogIndex>,
        options: ReadOptions,
    ) -> Result<(Page, LogIndex), RequestError> {
        self.read_range(listing, revision, options).await
    }

    /// Superseded by [`Store::range`](crate::store::Store::range).
    #[doc(hidden)]
    pub async fn list(&self, request: ListRequest, options: ReadOptions) -> Result<ListPage, RequestError> {
        self.list_page(request, options).await
    }

    /// Superseded by [`Store::propose`](crate::store::Store::propose).
    /// Proposes a command to the state machine that the cluster was bootstrapped with. Any node accepts it
    /// and forwards it to the leader. Returns the state machine's answer, once the command is committed and
    /// applied.
    #[doc(hidden)]
    pub async fn propose(&self, command: Bytes, options: WriteOptions) -> Result<Applied, RequestError> {
        self.propose_command(None, command, options).await
    }

    /// Superseded by [`Store::propose`](crate::store::Store::propose).
    #[doc(hidden)]
    pub async fn propose_on(
        &self,
        on: Option<&str>,
        command: Bytes,
        options: WriteOptions,
    ) -> Result<Applied, RequestError> {
        self.propose_command(on, command, options).await
    }

    /// Superseded by [`Store::query`](crate::store::Store::query).
    /// Queries the state machine that the cluster was bootstrapped with.
    #[doc(hidden)]
    pub async fn query(&self, query: Bytes, options: ReadOptions) -> Result<Bytes, RequestError> {
        self.run_query(None, query, options).await
    }

    /// Superseded by [`Store::query`](crate::store::Store::query).
    #[doc(hidden)]
    pub async fn query_on(
        &self,
        on: Option<&str>,
        query: Bytes,
        options: ReadOptions,
    ) -> Result<Bytes, RequestError> {
        self.run_query(on, query, options).await
    }

    /// Superseded by [`Store::txn`](crate::store::Store::txn).
    /// Checks conditions, and changes or reads keys accordingly, all at one revision. Returns what it did and
    /// the log index at which it did so. A transaction that only reads is a linearizable read: it needs no
    /// log entry, and returns the store's revision.
    #[doc(hidden)]
    pub async fn transact(
        &self,
        transaction: Transaction,
        options: WriteOptions,
    ) -> Result<(TransactionResult, LogIndex), RequestError> {
        check_values(&transaction)?;
        self.transact_parsed(transaction, options).await
    }

    /// Superseded by [`Store::grant_lease`](crate::store::Store::grant_lease).
    #[doc(hidden)]
    pub async fn grant_lease(
        &self,
        lease: Option<LeaseId>,
        ttl: Duration,
        options: WriteOptions,
    ) -> Result<LeaseId, RequestError> {
        self.create_lease(lease, ttl, options).await
    }

    /// Superseded by [`Store::renew_lease`](crate::store::Store::renew_lease).
    #[doc(hidden)]
    pub async fn keep_lease(&self, lease: LeaseId, options: WriteOptions) -> Result<Duration, RequestError> {
        self.renew_lease(lease, options).await
    }

    /// Superseded by [`Store::revoke_lease`](crate::store::Store::revoke_lease).
    #[doc(hidden)]
    pub async fn revoke_lease(&self, lease: LeaseId, options: WriteOptions) -> Result<u64, RequestError> {
        self.delete_lease(lease, options).await
    }

    /// Superseded by [`Store::list_leases`](crate::store::Store::list_leases).
    #[doc(hidden)]
    pub async fn leases(
        &self,
        after: LeaseId,
        limit: u32,
        keys: bool,
        options: ReadOptions,
    ) -> Result<Vec<LeaseInfo>, RequestError> {
        self.list_leases(after, limit, keys, options).await
    }

    /// Superseded by [`Store::watch_with`](crate::store::Store::watch_with).
    /// Watches keys. The watcher gets each change once and in order. Any node will do: a follower reports
    /// changes once it has applied them.
    #[doc(hidden)]
    pub async fn watch(&self, request: WatchRequest) -> Result<Watcher, RequestError> {
        self.watch_within(request, None).await
    }
}

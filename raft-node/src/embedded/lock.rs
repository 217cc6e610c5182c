//! Locks, elections and lease renewal through an embedded node.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use raft_core::kv::LeaseId;
use tokio::time::timeout;

use super::{LocalClient, Options, Session};
use crate::api::error::RequestError;
use crate::api::{Request, Value, WatchRequest};
use crate::failure::{Failure, FailureCode};
use crate::lock::backend::{Backend, Response};
use crate::lock::keep_alive::Keep;
use crate::lock::{Leader, Lock, LockOptions, NO_VALUE, queue};
use crate::node::{Node, WriteOptions};

impl Session {
    /// As [`Client::lock`](crate::client::Client::lock). It needs a tokio runtime with timers. If the node
    /// stops, the lock is lost, and others get it after its TTL.
    ///
    /// # Errors
    /// As for the client; `ShuttingDown` if the node stops during the wait.
    pub async fn lock(&self, name: &str, options: LockOptions) -> Result<Lock, Failure> {
        self.campaign(name, NO_VALUE, options).await
    }

    /// As [`Client::campaign`](crate::client::Client::campaign).
    ///
    /// # Errors
    /// As [`Session::lock`].
    pub async fn campaign(&self, name: &str, value: Value, options: LockOptions) -> Result<Lock, Failure> {
        queue::acquire(Arc::new(self.clone()), name, value, options, pending()).await
    }

    /// As [`Client::election_leader`](crate::client::Client::election_leader).
    ///
    /// # Errors
    /// See [`FailureCode`].
    pub async fn election_leader(&self, name: &str) -> Result<Option<Leader>, Failure> {
        queue::leader(self, name, self.request_timeout()).await
    }
}

impl LocalClient {
    pub(crate) fn lock_backend(&self) -> Arc<dyn Backend> {
        Arc::new(Session { calls: self.clone(), options: Options::default() })
    }
}

fn linearizable(timeout: Duration) -> Options {
    Options { timeout: Some(timeout), consistency: None }
}

impl Backend for Session {
    fn execute<'a>(&'a self, request: Request<'a>, timeout: Duration) -> Response<'a, String> {
        Box::pin(self.calls.request(request, linearizable(timeout)))
    }

    fn first_change(&self, request: WatchRequest, timeout: Duration) -> Response<'_, ()> {
        Box::pin(async move {
            Ok(self.calls.watch(request, linearizable(timeout)).await?.next().await.map(drop)?)
        })
    }

    fn request_timeout(&self) -> Duration {
        self.options.timeout.unwrap_or(self.node().config().request_timeout)
    }

    fn is_stopped(&self) -> bool {
        !self.node().is_running()
    }
}

impl Keep for Node {
    async fn keep(&self, lease: u64, limit: Duration) -> Result<(), Failure> {
        let options = WriteOptions { session: None, timeout: Some(limit) };
        let late = |_| Failure::new(FailureCode::Timeout, "the node did not answer in time");
        match timeout(limit, self.keep_lease(LeaseId(lease), options)).await.map_err(late)? {
            Ok(_) => Ok(()),
            Err(error @ RequestError::ShuttingDown) => {
                Err(Failure::new(FailureCode::LeaseNotFound, error.to_string()))
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn revoke(&self, lease: u64, limit: Duration) -> Result<(), Failure> {
        let options = WriteOptions { session: None, timeout: Some(limit) };
        self.revoke_lease(LeaseId(lease), options).await?;
        Ok(())
    }

    async fn is_key_lost(&self, key: &str, lease: u64, limit: Duration) -> bool {
        <dyn Backend>::has_lost(&Session::new(self.clone()), key, lease, limit).await
    }
}

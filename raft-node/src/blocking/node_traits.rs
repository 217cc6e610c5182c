//! Implements the traits that the blocking node shares with the blocking client.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use raft_core::types::LogIndex;

use super::{
    AdministrationByRequests, Call, ChangeSource, Changes, Cluster, Failure, MEMBERS, Node, Request,
    Requests, WatchRequest,
};
use crate::embedded::document;
use crate::node;
use crate::server::store_json;

/// Reads a watch as the HTTP API has it: `/api/watch`, with its query parameters.
/// [`Watcher::next_json`](super::Watcher::next_json) then returns the changes in JSON.
///
/// # Errors
/// `BadRequest` if the query is invalid.
pub fn watch_request(path: &str) -> Result<WatchRequest, Failure> {
    Ok(store_json::watch_request(path)?)
}

impl Requests for Node {
    fn request(&self, request: Request<'_>, call: Call<'_>) -> Result<String, Failure> {
        if request == MEMBERS {
            // The node knows them without waiting, so this works in any thread and with any time limit.
            return document(&self.inner().members());
        }
        self.waiter.wait(call, self.calls.request(request, call.options()))
    }
}

impl AdministrationByRequests for Node {}

impl Cluster for Node {
    fn propose(&self, command: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.propose(command, call)
    }

    fn query(&self, query: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.query(query, call)
    }

    fn propose_on(&self, on: Option<&str>, command: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.propose_on(on, command, call)
    }

    fn query_on(&self, on: Option<&str>, query: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.query_on(on, query, call)
    }

    fn time_limit(&self) -> Duration {
        self.inner().config().request_timeout
    }
}

impl ChangeSource for node::Watcher {
    fn progress(&self) -> Box<dyn Fn() -> LogIndex + Send + Sync> {
        Box::new(self.progress())
    }

    fn changes(&mut self) -> BoxFuture<'_, Result<Changes, Failure>> {
        Box::pin(async { Ok(self.next().await?) })
    }
}

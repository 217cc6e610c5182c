//! Runs the steps of jobs that the libraries implement, with the rights of an HTTP request.

use std::time::Duration;

use bytes::Bytes;
use raft_client::Failure;
use raft_client::queue::steps::{QueueAccess, check_name};
use raft_common::api::value;
use raft_core::kv::job_keys::job_id;
use raft_core::kv::{
    Branch, Claim, ExtendedResult, ExtendedTransaction, Keys, NewJob, QueueRequest, Transaction,
    TransactionResult, Value,
};
use raft_core::types::LogIndex;
use serde::Serialize;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::super::json_request::JsonRequest;
use crate::api::error::RequestError;
use crate::node::{AuthorizedNode, WatchRequest, WriteOptions};
use crate::server::store_json::wrong;

/// The result of a request for one job.
#[derive(Serialize, ToSchema)]
pub(crate) struct JobChange {
    /// False if the claim was lost, or there is no such job to cancel. Nothing was changed then.
    pub(super) succeeded: bool,
}

/// A queue at this node.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeQueue<'a> {
    node: &'a AuthorizedNode,
    name: &'a str,
    timeout: Option<Duration>,
}

impl<'a> NodeQueue<'a> {
    pub(super) fn of(request: &JsonRequest<'a>, name: &'a str) -> Result<NodeQueue<'a>, RequestError> {
        check_name(name).map_err(|failure| wrong(failure.message))?;
        Ok(NodeQueue { node: request.node, name, timeout: request.query.timeout })
    }

    /// Puts or claims jobs with one write.
    pub(super) async fn write(
        &self,
        put: Vec<NewJob>,
        claim: Option<Claim>,
        options: WriteOptions,
    ) -> Result<(ExtendedResult, LogIndex), RequestError> {
        let name = self.name.to_owned().into();
        let queue = Some(QueueRequest { name, put, put_in: Branch::Then, claim });
        let transaction = Transaction::new(Vec::new(), Vec::new(), Vec::new());
        self.node.write_queue(ExtendedTransaction { transaction, grant: None, queue }, options).await
    }

    /// A step can have several writes, so they cannot use the request's `Idempotency-Key`.
    fn unnumbered(&self) -> WriteOptions {
        WriteOptions { session: None, timeout: self.timeout }
    }
}

impl QueueAccess for NodeQueue<'_> {
    fn queue_name(&self) -> &str {
        self.name
    }

    fn limited(&self, timeout: Duration) -> Self {
        let own = self.timeout.unwrap_or(self.node.handle().config().request_timeout);
        NodeQueue { timeout: Some(own.min(timeout)), ..*self }
    }

    async fn run(&self, txn: &Transaction) -> Result<(TransactionResult, LogIndex), Failure> {
        Ok(Box::pin(self.node.transact_parsed(txn.clone(), self.unnumbered())).await?)
    }

    async fn new_id(&self, priority: u8) -> Result<String, Failure> {
        let job = NewJob { value: None, priority, delay: None };
        let (result, _) = Box::pin(self.write(vec![job], None, self.unnumbered())).await?;
        let missing = || RequestError::Failed { reason: "the store has reserved no ID".into() };
        Ok(job_id(*result.ids.first().ok_or_else(missing)?))
    }

    async fn changed(&self, key: Bytes, since: LogIndex) -> Result<(), Failure> {
        let request = WatchRequest { keys: Keys::One(key), since: Some(since), previous: false };
        Box::pin(self.node.watch_within(request, self.timeout)).await?.next().await?;
        Ok(())
    }
}

/// Returns the value in a field of the request's body.
pub(super) fn value_of(
    request: &JsonRequest<'_>,
    field: &str,
    text: &RawValue,
) -> Result<Value, RequestError> {
    value::part_of(&request.body, text).map_err(|error| wrong(format!("field `{field}` {error}")))
}

//! The write that runs a transaction, and also grants a lease, or puts and claims jobs.

use std::time::Duration;

use raft_core::kv::job_keys::{ID_DIGITS, MAX_PRIORITY};
use raft_core::kv::{Answer, ExtendedResult, ExtendedTransaction, QueueRequest, Reply, Request, Response};
use raft_core::types::LogIndex;

use super::check_name;
use crate::node::keys::check_json;
use crate::node::transactions::{check_ttl, check_values};
use crate::node::{AuthorizedNode, RequestError, WriteOptions, unexpected_response};

impl AuthorizedNode {
    /// Runs an extended transaction, and returns its result with the revision. It takes a log entry even if
    /// the queue is empty, because only the session knows whether it is the retry of a successful claim.
    ///
    /// # Errors
    /// See [`RequestError`]. `LevelTooLow` below cluster version 10.
    pub(crate) async fn write_queue(
        &self,
        extended: ExtendedTransaction,
        options: WriteOptions,
    ) -> Result<(ExtendedResult, LogIndex), RequestError> {
        let request = Request::Extended(Box::new(extended));
        let data = self.encode_request(&request)?;
        let Response { revision, reply } = self.commit_request(&request, data, options).await?;
        match reply {
            Reply::Extended(result) => Ok((*result, revision)),
            Reply::Answer(Answer::Refused(refusal)) => Err(RequestError::Refused(refusal)),
            Reply::Answer(Answer::Unreadable) => {
                Err(RequestError::Invalid("the transaction has an invalid key or block".into()))
            }
            other => Err(unexpected_response(other)),
        }
    }

    /// Checks the values, sizes and TTLs, also of the operations that the store will add.
    pub(in crate::node) fn check_extended(&self, extended: &ExtendedTransaction) -> Result<(), RequestError> {
        check_values(&extended.transaction)?;
        self.check_operations(&extended.transaction)?;
        if let Some(grant) = &extended.grant {
            check_ttl(Duration::from_millis(grant.ttl_ms))?;
        }
        let Some(queue) = &extended.queue else { return Ok(()) };
        check_name(&queue.name)?;
        if let Some(ttl_ms) = queue.claim.and_then(|claim| claim.ttl_ms) {
            check_ttl(Duration::from_millis(ttl_ms))?;
        }
        self.check_put(queue)
    }

    fn check_put(&self, queue: &QueueRequest) -> Result<(), RequestError> {
        for job in &queue.put {
            if let Some(value) = &job.value {
                check_json(value)?;
                self.node.check_size("the value", value.len())?;
            }
            if let Some(delay) = &job.delay {
                check_ttl(Duration::from_millis(delay.ttl_ms))?;
            }
            if job.priority > MAX_PRIORITY {
                let detail = format!("the priority is {}: it must be from 0 to {MAX_PRIORITY}", job.priority);
                return Err(RequestError::Invalid(detail));
            }
        }
        // A reserved ID writes no key, but is a part of the response.
        let size = queue.put_bytes().max(queue.put.len() * ID_DIGITS);
        let limit = self.node.max_command_bytes();
        if size > limit {
            return Err(RequestError::TooLarge { what: "the list of jobs, with their keys,", size, limit });
        }
        Ok(())
    }
}

//! Puts, claims and follows the jobs of a queue.

use std::ffi::c_char;
use std::time::Duration;

use raft_node::FailureReason;
use raft_node::blocking::{Failure, Queue, QueueOptions};

use crate::arguments::{CStrArg, DisplayName as _, HandlePtr, JOB_ID, QUEUE_NAME};
use crate::client::raft_client;
use crate::error::{CallError, CallResult};
use crate::export_to_c::export_to_c;
use crate::job::raft_job;
use crate::job_info::{self, raft_job_info};
use crate::job_options::{ClaimOptionsPtr, PutOptionsPtr, unless_zero};
use crate::out_params::OutParam;
use crate::status::raft_status::RAFT_NOT_FOUND;
use crate::store::json_value;
use crate::value::raft_value;

/// Returns a queue whose requests have this timeout; 0 for the client's default.
fn open(client: &HandlePtr<raft_client>, name: CStrArg, timeout_ms: u32) -> Result<Queue, CallError> {
    let queue = client.get()?.store()?.queue(name.read(QUEUE_NAME)?, QueueOptions::default());
    Ok(match unless_zero(timeout_ms.into()) {
        Some(timeout) => queue.with_timeout(timeout),
        None => queue,
    })
}

fn wait_time(timeout_ms: u32) -> Duration {
    unless_zero(timeout_ms.into()).unwrap_or(Duration::MAX)
}

fn no_such_job(message: String) -> CallError {
    CallError::new(RAFT_NOT_FOUND, message).with_reason(FailureReason::JobNotFound)
}

fn result_error(failure: Failure) -> CallError {
    if failure.reason == Some(FailureReason::JobNotFound) {
        no_such_job(failure.message)
    } else {
        failure.into()
    }
}

export_to_c!(
    /// Adds a job to the queue `queue_name`, which all languages and the CLI share. Values of jobs are JSON
    /// texts, where {"$base64":"..."} stands for bytes. `options` may be NULL.
    ///
    /// `timeout_ms`: the timeout of a request; 0 for the client's default. `*id` receives the job's ID, or
    /// NULL on failure; `id` may be NULL.
    ///
    /// # Safety
    /// `client` is NULL, or came from this library and was not freed; `queue_name` and `json` are NULL or
    /// NUL-terminated strings; `options` is NULL or valid; `id` is NULL or may be written to.
    fn raft_client_job_put(
        client: HandlePtr<raft_client>,
        queue_name: CStrArg,
        json: CStrArg,
        options: PutOptionsPtr,
        timeout_ms: u32,
        id: OutParam<*mut c_char>,
    ) -> CallResult {
        let queue = open(&client, queue_name, timeout_ms)?;
        id.set_string(queue.put_with(json_value(json)?, options.read()?)?, "the job's ID")
    }

    /// Claims the oldest waiting job. Waits while there is none, or the cluster is unavailable. `options` may
    /// be NULL.
    ///
    /// `timeout_ms`: how long to wait; 0 for no limit, 1 to try once. `*job` receives the job, or NULL on
    /// failure. Returns RAFT_NOT_FOUND if the queue is still empty at the timeout. If the cluster is
    /// unavailable then, returns the status of that outage. raft_client_stop() ends the wait.
    ///
    /// # Safety
    /// `client` is NULL, or came from this library and was not freed; `queue_name` is NULL or a
    /// NUL-terminated string; `options` is NULL or valid; `job` is NULL or may be written to.
    fn raft_client_job_claim(
        client: HandlePtr<raft_client>,
        queue_name: CStrArg,
        options: ClaimOptionsPtr,
        timeout_ms: u32,
        job: OutParam<*mut raft_job>,
    ) -> CallResult {
        job.require(raft_job::NAME)?;
        let name = queue_name.read(QUEUE_NAME)?;
        let queue = client.get()?.store()?.queue(name, options.read()?);
        let is_empty = || CallError::new(RAFT_NOT_FOUND, format!("the queue {name:?} has no waiting job"));
        job.set_boxed(queue.claim(wait_time(timeout_ms))?.ok_or_else(is_empty)?.into());
        Ok(())
    }

    /// Reads a job's state, progress, result and error. Returns RAFT_NOT_FOUND if there is no such job, as
    /// after it was cancelled, or acknowledged without a result.
    ///
    /// `timeout_ms`: the timeout of a request; 0 for the client's default. `*info` receives the information,
    /// or NULL on failure.
    ///
    /// # Safety
    /// `client` is NULL, or came from this library and was not freed; `queue_name` and `job_id` are NULL or
    /// NUL-terminated strings; `info` is NULL or may be written to.
    fn raft_client_job_info(
        client: HandlePtr<raft_client>,
        queue_name: CStrArg,
        job_id: CStrArg,
        timeout_ms: u32,
        info: OutParam<*mut raft_job_info>,
    ) -> CallResult {
        info.require("the information")?;
        let queue = open(&client, queue_name, timeout_ms)?;
        let id = job_id.read(JOB_ID)?;
        let is_missing = || no_such_job(format!("the queue {:?} has no job {id:?}", queue.name()));
        info.set(job_info::into_raw(queue.job(id)?.ok_or_else(is_missing)?));
        Ok(())
    }

    /// Waits for a job's result. Returns RAFT_CONDITION_FAILED with the job's error in the message if it is a
    /// failed job, and RAFT_NOT_FOUND as raft_client_job_info() does.
    ///
    /// `timeout_ms`: how long to wait before it returns RAFT_TIMEOUT; 0 for no limit. `*result` receives the
    /// result, or NULL on failure. raft_client_stop() ends the wait.
    ///
    /// # Safety
    /// `client` is NULL, or came from this library and was not freed; `queue_name` and `job_id` are NULL or
    /// NUL-terminated strings; `result` is NULL or may be written to.
    fn raft_client_job_result(
        client: HandlePtr<raft_client>,
        queue_name: CStrArg,
        job_id: CStrArg,
        timeout_ms: u32,
        result: OutParam<*mut raft_value>,
    ) -> CallResult {
        result.require("the result")?;
        let queue = open(&client, queue_name, 0)?;
        let value = queue.result(job_id.read(JOB_ID)?, wait_time(timeout_ms)).map_err(result_error)?;
        result.set_boxed(raft_value::without_revision(value));
        Ok(())
    }

    /// Removes a waiting or delayed job. With `running`, it also removes one that a worker holds.
    ///
    /// `timeout_ms`: the timeout of a request; 0 for the client's default. `found` receives whether there was
    /// such a job, or false on failure; may be NULL.
    ///
    /// # Safety
    /// `client` is NULL, or came from this library and was not freed; `queue_name` and `job_id` are NULL or
    /// NUL-terminated strings; `found` is NULL or may be written to.
    fn raft_client_job_cancel(
        client: HandlePtr<raft_client>,
        queue_name: CStrArg,
        job_id: CStrArg,
        running: bool,
        timeout_ms: u32,
        found: OutParam<bool>,
    ) -> CallResult {
        let queue = open(&client, queue_name, timeout_ms)?;
        let id = job_id.read(JOB_ID)?;
        found.set(if running { queue.cancel_running(id)? } else { queue.cancel(id)? });
        Ok(())
    }

    /// Returns a failed job to its queue, with its attempts reset. `timeout_ms` and `found` are as for
    /// raft_client_job_cancel().
    ///
    /// # Safety
    /// `client` is NULL, or came from this library and was not freed; `queue_name` and `job_id` are NULL or
    /// NUL-terminated strings; `found` is NULL or may be written to.
    fn raft_client_job_retry(
        client: HandlePtr<raft_client>,
        queue_name: CStrArg,
        job_id: CStrArg,
        timeout_ms: u32,
        found: OutParam<bool>,
    ) -> CallResult {
        found.set(open(&client, queue_name, timeout_ms)?.retry_failed(job_id.read(JOB_ID)?)?);
        Ok(())
    }

    /// Deletes a failed job. `timeout_ms` and `found` are as for raft_client_job_cancel().
    ///
    /// # Safety
    /// `client` is NULL, or came from this library and was not freed; `queue_name` and `job_id` are NULL or
    /// NUL-terminated strings; `found` is NULL or may be written to.
    fn raft_client_job_discard(
        client: HandlePtr<raft_client>,
        queue_name: CStrArg,
        job_id: CStrArg,
        timeout_ms: u32,
        found: OutParam<bool>,
    ) -> CallResult {
        found.set(open(&client, queue_name, timeout_ms)?.discard_failed(job_id.read(JOB_ID)?)?);
        Ok(())
    }

    /// Counts a queue's jobs in each state.
    ///
    /// `timeout_ms`: the timeout of a request; 0 for the client's default. Each count is 0 on failure, and
    /// may be NULL.
    ///
    /// # Safety
    /// `client` is NULL, or came from this library and was not freed; `queue_name` is NULL or a
    /// NUL-terminated string; each count is NULL or may be written to.
    fn raft_client_job_counts(
        client: HandlePtr<raft_client>,
        queue_name: CStrArg,
        timeout_ms: u32,
        waiting: OutParam<u64>,
        running: OutParam<u64>,
        delayed: OutParam<u64>,
        failed: OutParam<u64>,
    ) -> CallResult {
        let counts = open(&client, queue_name, timeout_ms)?.counts()?;
        waiting.set(counts.waiting);
        running.set(counts.running);
        delayed.set(counts.delayed);
        failed.set(counts.failed);
        Ok(())
    }
);

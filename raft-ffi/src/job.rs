//! A job that this process has claimed.

use std::ffi::{CString, c_char};
use std::ptr::{from_ref, null};
use std::time::Duration;

use raft_node::blocking::{Failure, Job};
use raft_node::queue::{self, DEFAULT_KEEP};
use raft_node::store::Op;

use crate::arguments::{CStrArg, DisplayName, HandlePtr, JOB_ERROR, read_or};
use crate::error::{CallError, CallResult, c_text};
use crate::export_to_c::export_to_c;
use crate::handle::{self, OwnerProcess};
use crate::job_options::unless_zero;
use crate::lock::FlushLogOnDrop;
use crate::status::raft_status::RAFT_LEASE_NOT_FOUND;
use crate::store::json_value;
use crate::txn_builder::raft_txn;
use crate::value::raft_value;

/// A claimed job. A thread of the library renews the claim, so the job may run for any time. Its calls have
/// the timeout of its client, which their `timeout_ms` can shorten; 0 does not. They work after that client
/// was freed, but not after it was stopped. Free it with raft_job_free().
#[derive(Debug)]
pub struct raft_job {
    job: Job,
    id: CString,
    value: raft_value,
    owner: OwnerProcess,
    /// Declared after the job, whose release may log a warning.
    _flush: FlushLogOnDrop,
}

impl DisplayName for raft_job {
    const NAME: &'static str = "the job";
}

impl From<Job> for raft_job {
    fn from(job: Job) -> raft_job {
        let id = c_text(job.id());
        let value = raft_value::without_revision(job.value().clone());
        raft_job { job, id, value, owner: OwnerProcess::current(), _flush: FlushLogOnDrop }
    }
}

impl raft_job {
    fn write<T>(
        &self,
        timeout_ms: u32,
        write: impl AsyncFnOnce(&queue::Job) -> Result<T, Failure>,
    ) -> Result<T, CallError> {
        Ok(self.job.write_within(unless_zero(timeout_ms.into()), write)?)
    }

    /// Makes a write that returns whether the claim was still held.
    fn write_if_held(
        &self,
        timeout_ms: u32,
        write: impl AsyncFnOnce(&queue::Job) -> Result<bool, Failure>,
    ) -> CallResult {
        if self.write(timeout_ms, write)? {
            return Ok(());
        }
        let message = format!("job {:?} is no longer held, so nothing was written: stop its work", self.id);
        Err(CallError::new(RAFT_LEASE_NOT_FOUND, message))
    }
}

fn operations(txn: &HandlePtr<raft_txn>) -> Result<Vec<Op>, CallError> {
    if txn.is_null() {
        return Ok(Vec::new());
    }
    let message = "the transaction has a condition or an else branch: raft_job_ack() takes only operations";
    txn.get()?.build()?.into_operations().ok_or_else(|| CallError::bad_request(message))
}

/// Returns the job's ID, which is the same in every attempt; NULL for NULL. The string belongs to the job.
///
/// # Safety
/// `job` is NULL, or came from this library and was not freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_job_id(job: *const raft_job) -> *const c_char {
    // SAFETY: guaranteed by the caller.
    unsafe { read_or(job, null(), |job| job.id.as_ptr()) }
}

/// Returns the value that was put; NULL for NULL. It belongs to the job, so do not free it.
///
/// # Safety
/// `job` is NULL, or came from this library and was not freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_job_value(job: *const raft_job) -> *const raft_value {
    // SAFETY: guaranteed by the caller.
    unsafe { read_or(job, null(), |job| from_ref(&job.value)) }
}

/// Returns how often the job was claimed, starting at 1; 0 for NULL.
///
/// # Safety
/// `job` is NULL, or came from this library and was not freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_job_attempt(job: *const raft_job) -> u64 {
    // SAFETY: guaranteed by the caller.
    unsafe { read_or(job, 0, |job| job.job.attempt()) }
}

/// Returns the fencing token, which is higher in each attempt; 0 for NULL.
///
/// # Safety
/// `job` is NULL, or came from this library and was not freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_job_token(job: *const raft_job) -> u64 {
    // SAFETY: guaranteed by the caller.
    unsafe { read_or(job, 0, |job| job.job.token()) }
}

/// Whether this worker still has the job. It becomes false before the claim can expire, and about a second
/// after the job is cancelled. False for NULL, and in a forked child. It does not block.
///
/// # Safety
/// `job` is NULL, or came from this library and was not freed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_job_is_held(job: *const raft_job) -> bool {
    // SAFETY: guaranteed by the caller.
    unsafe { read_or(job, false, |job| job.job.is_held()) }
}

export_to_c!(
    /// Publishes the job's progress, as JSON. Returns RAFT_LEASE_NOT_FOUND if the job is no longer held.
    ///
    /// # Safety
    /// `job` is NULL, or came from this library and was not freed; `json` is NULL or a NUL-terminated string.
    fn raft_job_report(job: HandlePtr<raft_job>, json: CStrArg, timeout_ms: u32) -> CallResult {
        let progress = json_value(json)?;
        job.get()?.write_if_held(timeout_ms, async |job| job.report(progress).await)
    }

    /// Removes the job from its queue. The same write executes the operations of `txn`, so that they take
    /// effect exactly once, and stores `result` for `keep_ms` milliseconds; 0 for a day. `txn` may be NULL,
    /// and has no conditions. `result` is JSON, or NULL to leave no record of the job.
    ///
    /// Returns RAFT_LEASE_NOT_FOUND, and writes nothing, if the claim was lost or the job was cancelled. It
    /// retries through an outage for the claim's TTL. After other failures, you can call it again.
    ///
    /// # Safety
    /// `job` and `txn` are NULL, or came from this library and were not freed; `result` is NULL or a
    /// NUL-terminated string.
    fn raft_job_ack(
        job: HandlePtr<raft_job>,
        txn: HandlePtr<raft_txn>,
        result: CStrArg,
        keep_ms: u64,
        timeout_ms: u32,
    ) -> CallResult {
        let job = job.get()?;
        let then = operations(&txn)?;
        if result.is_null() {
            return job.write_if_held(timeout_ms, async |job| job.ack(then).await);
        }
        let result = json_value(result)?;
        let keep = unless_zero(keep_ms).unwrap_or(DEFAULT_KEEP);
        job.write_if_held(timeout_ms, async |job| job.ack_with(then, result, keep).await)
    }

    /// Ends this attempt as failed. The job is redelivered after `delay_ms` milliseconds; 0 for the claim's
    /// `retry_delay_ms`. After its last attempt, it becomes a failed job with the text `error`, which may be
    /// NULL. Does nothing if the job has ended. In an outage, the release continues in the background.
    ///
    /// # Safety
    /// `job` is NULL, or came from this library and was not freed; `error` is NULL or a NUL-terminated
    /// string.
    fn raft_job_release(
        job: HandlePtr<raft_job>,
        error: CStrArg,
        delay_ms: u64,
        timeout_ms: u32,
    ) -> CallResult {
        let error = if error.is_null() { None } else { Some(error.read(JOB_ERROR)?) };
        job.get()?.write(timeout_ms, async |job| job.release(error, unless_zero(delay_ms)).await)
    }

    /// As raft_job_release(), but uses no attempt. With a `delay_ms` of 0, the job is redelivered at once.
    ///
    /// # Safety
    /// `job` is NULL, or came from this library and was not freed.
    fn raft_job_postpone(job: HandlePtr<raft_job>, delay_ms: u64, timeout_ms: u32) -> CallResult {
        job.get()?.write(timeout_ms, async |job| job.postpone(Duration::from_millis(delay_ms)).await)
    }
);

/// Frees a job. If it has not ended, releases it as a failed attempt, and waits up to 2 seconds for the
/// cluster. Does nothing with NULL, and nothing in a forked child.
///
/// Threads: any, once no other thread uses it.
///
/// # Safety
/// `job` is NULL, or came from this library and was not freed; no other thread uses it.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_job_free(job: *mut raft_job) {
    // SAFETY: guaranteed by the caller.
    unsafe { handle::close(job, |job| job.owner) }
}

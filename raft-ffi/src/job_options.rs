//! The options with which C puts and claims jobs.

use std::ffi::c_char;
use std::mem::offset_of;
use std::time::Duration;

use raft_node::queue::{PutOptions, QueueOptions};

use crate::arguments::{self, CStrArg, UNIQUE_KEY};
use crate::error::CallError;

/// For `max_attempts`: a job never becomes a failed job.
pub const RAFT_UNLIMITED_ATTEMPTS: u32 = 0xFFFF_FFFF;

/// The options of raft_client_job_put(). Set `size`, and leave 0 what you do not need.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct raft_put_options {
    /// sizeof(raft_put_options). Later versions of the library may add fields at the end.
    pub size: usize,
    /// The job is not delivered for this many milliseconds, up to 10 years.
    pub delay_ms: u64,
    /// If a job with this key exists, also a failed one, the call returns its ID and adds none.
    pub unique: *const c_char,
    /// With `unique`: one job is added for each period of Unix time, even if the previous one still exists.
    pub period_ms: u64,
}

/// The options of raft_client_job_claim(). Set `size`, and leave 0 what you do not need.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct raft_claim_options {
    /// sizeof(raft_claim_options). Later versions of the library may add fields at the end.
    pub size: usize,
    /// The time until the job of a dead worker is redelivered; 0 for 10 seconds. A job may run for longer.
    pub ttl_ms: u32,
    /// How often a job is claimed before it becomes a failed job; 0 for 5, or RAFT_UNLIMITED_ATTEMPTS.
    pub max_attempts: u32,
    /// The time until a released job is redelivered, up to 10 years.
    pub retry_delay_ms: u64,
}

// The sizes of the structs in the first version that had them. Later fields must not change these.
const MIN_PUT_SIZE: usize = offset_of!(raft_put_options, period_ms) + size_of::<u64>();
const MIN_CLAIM_SIZE: usize = offset_of!(raft_claim_options, retry_delay_ms) + size_of::<u64>();

/// A `const raft_put_options *` that is NULL, or points at a struct of the size that its first field says,
/// whose key is NULL or a NUL-terminated string. Only C creates one, as an argument.
#[repr(transparent)]
#[derive(Clone, Copy, Debug)]
pub(crate) struct PutOptionsPtr(*const raft_put_options);

impl PutOptionsPtr {
    pub(crate) fn read(self) -> Result<PutOptions, CallError> {
        let mut options = PutOptions::default();
        if self.0.is_null() {
            return Ok(options);
        }
        // SAFETY: guaranteed by the caller. Every field may be zero.
        let given = unsafe { arguments::versioned(self.0, MIN_PUT_SIZE, "the options")? };
        // SAFETY: guaranteed by the caller.
        let unique = unsafe { CStrArg::new(given.unique) };
        if !unique.is_null() {
            options = options.unique(unique.read(UNIQUE_KEY)?);
        }
        if let Some(period) = unless_zero(given.period_ms) {
            options = options.period(period);
        }
        Ok(options.delay(Duration::from_millis(given.delay_ms)))
    }
}

/// A `const raft_claim_options *` that is NULL, or points at a struct of the size that its first field says.
/// Only C creates one, as an argument.
#[repr(transparent)]
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClaimOptionsPtr(*const raft_claim_options);

impl ClaimOptionsPtr {
    pub(crate) fn read(self) -> Result<QueueOptions, CallError> {
        let mut options = QueueOptions::default();
        if self.0.is_null() {
            return Ok(options);
        }
        // SAFETY: guaranteed by the caller. Every field may be zero.
        let given = unsafe { arguments::versioned(self.0, MIN_CLAIM_SIZE, "the options")? };
        if let Some(ttl) = unless_zero(given.ttl_ms.into()) {
            options = options.ttl(ttl);
        }
        options = match given.max_attempts {
            0 => options,
            RAFT_UNLIMITED_ATTEMPTS => options.max_attempts(None),
            limit => options.max_attempts(Some(limit)),
        };
        Ok(options.retry_delay(Duration::from_millis(given.retry_delay_ms)))
    }
}

/// Converts milliseconds, where 0 stands for a default.
pub(crate) fn unless_zero(millis: u64) -> Option<Duration> {
    (millis > 0).then(|| Duration::from_millis(millis))
}

//! The state of a job, as a struct that C reads directly.

use std::ffi::{CString, c_char};
use std::ptr::{from_ref, null};

use raft_node::queue::{JobInfo, JobState};

use crate::error::c_text;
use crate::out_params::free;
use crate::value::raft_value;

/// The state of a job.
#[repr(i32)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum raft_job_state {
    /// A worker could claim it now.
    RAFT_JOB_WAITING = 1,
    /// It is not due.
    RAFT_JOB_DELAYED = 2,
    /// A worker holds it.
    RAFT_JOB_RUNNING = 3,
    /// It has reached `max_attempts`.
    RAFT_JOB_FAILED = 4,
    /// It was acknowledged with a result.
    RAFT_JOB_DONE = 5,
}

/// What raft_client_job_info() has read. It owns all that it points at. Do not change it, and free it with
/// raft_job_info_free(). Only the library creates one, and later versions may add fields at the end.
#[repr(C)]
#[derive(Debug)]
pub struct raft_job_info {
    /// The job's state.
    pub state: raft_job_state,
    /// How often it was claimed; 0 once it has failed or is done.
    pub attempt: u64,
    /// The value that was put; NULL once it is done.
    pub value: *const raft_value,
    /// What the worker of a running job has last reported, or NULL.
    pub progress: *const raft_value,
    /// The result if it is done, and otherwise NULL.
    pub result: *const raft_value,
    /// The error of a failed job, or NULL if none was recorded.
    pub error: *const c_char,
}

/// A [`raft_job_info`] with the memory that it points at. C gets a pointer to the first field.
#[repr(C)]
struct OwnedJobInfo {
    public: raft_job_info,
    values: Vec<Option<raft_value>>,
    error: Option<CString>,
}

/// Transfers the information to C, which has to free it.
pub(crate) fn into_raw(info: JobInfo) -> *mut raft_job_info {
    let values =
        [info.value, info.progress, info.result].map(|value| value.map(raft_value::without_revision));
    let values = Vec::from(values);
    let [value, progress, result] = [0, 1, 2].map(|index| values[index].as_ref().map_or(null(), from_ref));
    let error = info.error.as_deref().map(c_text);
    let state = match info.state {
        JobState::Waiting => raft_job_state::RAFT_JOB_WAITING,
        JobState::Delayed => raft_job_state::RAFT_JOB_DELAYED,
        JobState::Running => raft_job_state::RAFT_JOB_RUNNING,
        JobState::Failed => raft_job_state::RAFT_JOB_FAILED,
        JobState::Done => raft_job_state::RAFT_JOB_DONE,
    };
    let public = raft_job_info {
        state,
        attempt: info.attempt,
        value,
        progress,
        result,
        error: error.as_ref().map_or(null(), |error| error.as_ptr()),
    };
    Box::into_raw(Box::new(OwnedJobInfo { public, values, error })).cast()
}

/// Frees what raft_client_job_info() has returned. Does nothing with NULL.
///
/// Threads: any, once no other thread uses it.
///
/// # Safety
/// `info` is NULL, or came from this library and was not freed; no other thread uses it.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn raft_job_info_free(info: *mut raft_job_info) {
    // SAFETY: it came from `into_raw`.
    unsafe { free(info.cast::<OwnedJobInfo>()) }
}

//! The requests for job queues: the write that puts and claims jobs, counts, and waiting for a job.

mod counts;
mod wait_list;
mod wait_lists;
mod waiting;
mod write;

pub(crate) use counts::QueueCounts;
pub(super) use wait_lists::WaitLists;
pub(crate) use waiting::{JobWait, WaitOutcome};

use raft_core::kv::Keys;
use raft_core::kv::job_keys::{MAX_NAME_LEN, job_key};

use super::RequestError;

/// Returns the keys in one folder of a queue.
fn folder_keys(queue: &[u8], folder: &str) -> Keys {
    Keys::starting_with(&job_key(queue, folder, b""))
}

fn check_name(queue: &[u8]) -> Result<(), RequestError> {
    if queue.is_empty() {
        return Err(RequestError::Invalid("the queue's name is empty: pass one such as \"mail\"".into()));
    }
    if queue.len() > MAX_NAME_LEN {
        let detail = format!("the queue's name has {} bytes: it may have {MAX_NAME_LEN}", queue.len());
        return Err(RequestError::Invalid(detail));
    }
    Ok(())
}

//! Clients of job queues and locks, and the checks of what the store does for them. `world/job_queues.rs`
//! runs them on a cluster.

mod keys;
mod log_check;
mod workload;

pub(crate) use keys::check_index;
pub(crate) use log_check::LogCheck;
pub(crate) use workload::Workload;

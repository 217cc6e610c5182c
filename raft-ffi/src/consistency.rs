//! The consistency level of a read.

use raft_node::blocking::Call;
use raft_node::client::Consistency;

use crate::arguments;
use crate::error::CallError;

/// The consistency level of a read.
#[repr(u32)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum raft_consistency {
    /// The consistency set in the client's configuration. For a node in this process, linearizable.
    RAFT_CONSISTENCY_DEFAULT = 0,
    /// The read sees every write that was acknowledged before it began.
    RAFT_CONSISTENCY_LINEARIZABLE = 1,
    /// Any node serves the read immediately from its local state, which may be out of date, even without a
    /// leader.
    RAFT_CONSISTENCY_STALE = 2,
}

use raft_consistency::{RAFT_CONSISTENCY_DEFAULT, RAFT_CONSISTENCY_LINEARIZABLE, RAFT_CONSISTENCY_STALE};

/// Checks a `raft_consistency`, because C code can pass any number.
pub(crate) fn read(given: u32) -> Result<Option<Consistency>, CallError> {
    match given {
        _ if given == RAFT_CONSISTENCY_DEFAULT as u32 => Ok(None),
        _ if given == RAFT_CONSISTENCY_LINEARIZABLE as u32 => Ok(Some(Consistency::Linearizable)),
        _ if given == RAFT_CONSISTENCY_STALE as u32 => Ok(Some(Consistency::Stale)),
        _ => Err(CallError::bad_request(format!(
            "{given} is not a raft_consistency: use RAFT_CONSISTENCY_LINEARIZABLE or _STALE"
        ))),
    }
}

/// Returns the options of a read.
pub(crate) fn call(consistency: u32, timeout_ms: u32) -> Result<Call<'static>, CallError> {
    Ok(Call { consistency: read(consistency)?, ..arguments::call(timeout_ms) })
}

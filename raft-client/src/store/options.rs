//! The options of a call, on a client or an embedded node.

use std::time::Duration;

use raft_common::api::{Consistency, MAX_TIMEOUT};

use crate::failure::Failure;

/// The options of a call. `None` means the default of the node or client.
#[derive(Clone, Copy, Debug, Default)]
#[doc(hidden)]
pub struct Options {
    pub timeout: Option<Duration>,
    pub consistency: Option<Consistency>,
}

impl Options {
    /// Returns the timeout, or `default` if there is none.
    pub fn time(self, default: Duration) -> Result<Duration, Failure> {
        match self.timeout {
            Some(Duration::ZERO) => Err(Failure::bad_request("the timeout is zero: it must be longer")),
            timeout => Ok(timeout.unwrap_or(default).min(MAX_TIMEOUT)),
        }
    }
}

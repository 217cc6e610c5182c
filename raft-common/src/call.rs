//! The options of a call, on a client or an embedded node.

use std::time::Duration;

use crate::api::{Consistency, MAX_TIMEOUT, Request};
use crate::failure::Failure;

/// The options of a call.
#[derive(Clone, Copy, Default)]
pub struct Call<'a> {
    /// The time limit, up to a day. `None` means the default of the node or client.
    pub timeout: Option<Duration>,
    /// The consistency of a read. `None` means linearizable for a node, and the client's default for a
    /// client.
    pub consistency: Option<Consistency>,
    /// Whether to cancel the call. It is called about twenty times a second on the calling thread. If it
    /// returns true, the call fails with `Interrupted`. A write may then have happened, or may still happen.
    pub interrupted: Option<&'a dyn Fn() -> bool>,
}

/// A blocking client, node or store. Each executes requests in JSON, and so has `Administration`.
pub trait Requests {
    /// Sends a request and returns the response. The library's own retries apply a write only once.
    ///
    /// # Errors
    /// See `FailureCode`. With `ConditionFailed`, [`Failure::current`] has the key as it is.
    fn request(&self, request: Request<'_>, call: Call<'_>) -> Result<String, Failure>;
}

/// The options of a call that a `Backend` gets. `None` means the default of the node or client.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// The time limit.
    pub timeout: Option<Duration>,
    /// The consistency of a read.
    pub consistency: Option<Consistency>,
}

impl Options {
    /// Returns those of a blocking call.
    pub fn from_call(call: Call<'_>) -> Options {
        Options { timeout: call.timeout, consistency: call.consistency }
    }

    /// Returns the timeout, or `default` if there is none.
    pub fn time(self, default: Duration) -> Result<Duration, Failure> {
        match self.timeout {
            Some(Duration::ZERO) => Err(Failure::bad_request("the timeout is zero: it must be longer")),
            timeout => Ok(timeout.unwrap_or(default).min(MAX_TIMEOUT)),
        }
    }
}

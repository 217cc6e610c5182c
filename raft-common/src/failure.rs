//! The errors that programs get from nodes and clients, and that other languages translate. Each has a code
//! for programs and a message for people, and says whether a write may have happened.

use bytes::Bytes;
use raft_core::kv::{KeyValue, Refusal, Store};
use raft_core::types::InvalidNodeId;

use crate::api::requests::InvalidRequest;
use crate::api::rows::Row;
use crate::api::value::InvalidJson;

pub use crate::api::protocol::FailureReason;

/// Why a call on a node or a client failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct Failure {
    /// The kind of failure.
    pub code: FailureCode,
    /// Distinguishes failures with the same code. An embedded node and a client give the same one.
    pub reason: Option<FailureReason>,
    /// One line that says what failed and what to do.
    pub message: String,
    /// The failure of each endpoint, if a client could not reach the cluster.
    pub endpoints: Vec<EndpointFailure>,
    /// The key as it is, in JSON, if the condition of a write does not hold. `null` if the key is not set.
    pub current: Option<String>,
}

/// The failure of one endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EndpointFailure {
    /// `HOST:PORT`.
    pub endpoint: String,
    /// The reason.
    pub error: String,
}

impl EndpointFailure {
    /// Creates the failure of the endpoint at this `HOST:PORT`.
    #[must_use]
    pub fn new(endpoint: impl Into<String>, error: impl Into<String>) -> EndpointFailure {
        EndpointFailure { endpoint: endpoint.into(), error: error.into() }
    }
}

/// Defines [`FailureCode`] from a list of its variants with their names.
macro_rules! failure_codes {
    ($($(#[$comment:meta])* $variant:ident = $name:literal,)*) => {
        /// The kinds of failure. New ones may be added, but none is renamed. Those that HTTP has too use the
        /// same `code`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum FailureCode {
            $($(#[$comment])* $variant,)*
        }

        impl FailureCode {
            /// All kinds.
            pub const ALL: [FailureCode; [$($name),*].len()] = [$(FailureCode::$variant),*];

            /// Returns the stable name.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                [$($name),*][self as usize]
            }
        }
    };
}

failure_codes! {
    /// An argument is invalid. Nothing was done.
    BadRequest = "bad_request",
    /// The configuration of a node is invalid.
    Config = "config",
    /// The node cannot listen on the address: it is in use, not permitted, or does not belong to this host.
    Listen = "listen",
    /// The data directory cannot be used: another process uses it, or it is not writable.
    DataDirectory = "data_directory",
    /// The data directory is corrupt, or belongs to another node.
    Damaged = "damaged",
    /// The operating system refused a resource.
    System = "system",
    /// No leader was known until the deadline. The call had no effect.
    NoLeader = "no_leader",
    /// No endpoint could be reached until the deadline. The call had no effect.
    Unreachable = "unreachable",
    /// No response came until the deadline. The call had no effect.
    Timeout = "timeout",
    /// The outcome of a write is unknown: it may have happened, or may still happen.
    OutcomeUnknown = "outcome_unknown",
    /// Too many requests are waiting. The call had no effect.
    Overloaded = "overloaded",
    /// A key or value is too large. The call had no effect.
    TooLarge = "too_large",
    /// The call contradicts an earlier one, or the cluster's state does not allow it. It had no effect.
    Conflict = "conflict",
    /// The node requires an access token, or does not accept the one it got. The call had no effect.
    Unauthorized = "unauthorized",
    /// The node does not allow the call. It had no effect.
    Forbidden = "forbidden",
    /// The node is stopping, has stopped, or has not started, or the client was stopped. The call had no
    /// effect.
    ShuttingDown = "shutting_down",
    /// The node has failed. Its log and status say why.
    Failed = "failed",
    /// The caller stopped waiting. A write may have happened, or may still happen.
    Interrupted = "interrupted",
    /// An endpoint is not a Raft node.
    Protocol = "protocol",
    /// The node or client was created by the parent of this process. After fork(), a child must create its
    /// own.
    Forked = "forked",
    /// The leader's disk is full, and no other node can lead. The call had no effect.
    DiskFull = "disk_full",
    /// The cluster runs another state machine than the call is for. The call had no effect.
    OtherStateMachine = "other_state_machine",
    /// The condition of a write does not hold. The call had no effect.
    ConditionFailed = "condition_failed",
    /// The lease has expired, was revoked, or never existed. The call had no effect.
    LeaseNotFound = "lease_not_found",
    /// The node does not know the requested revision, or not all changes since.
    Compacted = "compacted",
    /// The write was applied, but its result is incomplete or cannot be read. A retry would apply it again.
    ResultLost = "result_lost",
}

impl FailureCode {
    /// Whether a write with this failure may have happened, or may still happen.
    #[must_use]
    pub fn maybe_happened(self) -> bool {
        matches!(self, FailureCode::OutcomeUnknown | FailureCode::Interrupted | FailureCode::ResultLost)
    }

    /// Whether the cluster is unavailable for now, as [`Failure::is_retryable`] asks.
    #[must_use]
    #[doc(hidden)]
    pub fn is_outage(self) -> bool {
        use FailureCode::{DiskFull, NoLeader, OutcomeUnknown, Overloaded, Timeout, Unreachable};
        matches!(self, DiskFull | NoLeader | OutcomeUnknown | Overloaded | Timeout | Unreachable)
    }

    /// Whether the request is not at fault, so that it may succeed later or on another node.
    #[must_use]
    #[doc(hidden)]
    pub fn is_transient(self) -> bool {
        use FailureCode::{Failed, Protocol, ShuttingDown, System};
        self.is_outage() || matches!(self, Failed | Protocol | ShuttingDown | System)
    }

    /// Returns the kind for the `code` of a node's problem document.
    pub fn of_problem(code: &str) -> FailureCode {
        FailureCode::ALL.into_iter().find(|known| known.as_str() == code).unwrap_or(FailureCode::BadRequest)
    }
}

impl Failure {
    /// Creates a failure without further details.
    #[must_use]
    pub fn new(code: FailureCode, message: impl Into<String>) -> Failure {
        Failure { code, reason: None, message: message.into(), endpoints: Vec::new(), current: None }
    }

    /// Sets the reason.
    #[must_use]
    pub fn with_reason(self, reason: impl Into<Option<FailureReason>>) -> Failure {
        Failure { reason: reason.into(), ..self }
    }

    /// Creates the failure for an invalid argument.
    #[must_use]
    pub fn bad_request(message: impl Into<String>) -> Failure {
        Failure::new(FailureCode::BadRequest, message)
    }

    /// Creates the failure for a handle that belongs to the parent process.
    #[must_use]
    pub fn forked() -> Failure {
        let why = "this process was forked. The node or client belongs to its parent, and its \
                   threads run there: create a new one here. A program that becomes a daemon must start \
                   its node after that";
        Failure::new(FailureCode::Forked, why)
    }

    /// Whether a write with this failure may have happened, or may still happen.
    #[must_use]
    pub fn maybe_happened(&self) -> bool {
        self.code.maybe_happened()
    }

    /// After `ConditionFailed`, returns the key that was to be written, unless it is not set.
    #[must_use]
    pub fn current_entry(&self) -> Option<KeyValue> {
        let body = Bytes::from(self.current.clone()?);
        serde_json::from_slice::<Row<'_>>(&body).ok()?.decode(&body).ok()
    }

    /// Whether the same call may succeed later, because the cluster is only unavailable or overloaded. Pause
    /// before a retry. If the write [may have happened](Failure::maybe_happened), a retry may apply it twice.
    ///
    /// It is false for a stopped node or client, so a loop that checks it ends at shutdown.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.code.is_outage()
    }
}

/// Creates the failure for a transaction whose result lacks a read, because the earlier ones have reached
/// the limit. After writes, `TooLarge` would claim that the call had no effect.
#[must_use]
pub fn omitted_read(has_written: bool) -> Failure {
    if !has_written {
        let refusal = Refusal::AnswerTooLong { most: Store::PAGE_BYTES as u64 };
        return Failure::new(FailureCode::TooLarge, refusal.to_string())
            .with_reason(FailureReason::ResultTooLarge);
    }
    let message = "the transaction was applied, but what it read is over 8 MiB: do not retry it, and \
                   read fewer keys in one transaction";
    Failure::new(FailureCode::ResultLost, message)
}

impl From<InvalidJson> for Failure {
    fn from(error: InvalidJson) -> Failure {
        Failure::bad_request(format!("the value {error}"))
    }
}

impl From<InvalidRequest> for Failure {
    fn from(error: InvalidRequest) -> Failure {
        Failure::bad_request(error.to_string())
    }
}

impl From<InvalidNodeId> for Failure {
    fn from(error: InvalidNodeId) -> Failure {
        Failure::new(FailureCode::Config, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_failure_code_has_a_unique_name() {
        let words: BTreeSet<&str> = FailureCode::ALL.iter().map(|code| code.as_str()).collect();
        assert_eq!(words.len(), FailureCode::ALL.len());
    }

    #[test]
    fn an_applied_transaction_with_an_omitted_read_is_not_retryable() {
        let applied = omitted_read(true);
        assert!(applied.maybe_happened());
        assert!(!applied.is_retryable() && !applied.code.is_transient());
    }

    #[test]
    fn a_problem_keeps_its_code() {
        for code in ["no_leader", "overloaded", "too_large", "conflict", "shutting_down", "timeout"] {
            assert_eq!(FailureCode::of_problem(code).as_str(), code);
        }
        assert_eq!(FailureCode::of_problem("of_tomorrow"), FailureCode::BadRequest);
    }
}

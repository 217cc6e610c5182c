//! The errors of the client.

pub use raft_common::failure::EndpointFailure;
use raft_common::failure::{Failure, FailureCode, FailureReason};
use raft_common::session::NoRandomNumbers;

/// Why a call failed. Each message is one line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// An argument is invalid. Nothing was sent.
    #[error("{0}")]
    InvalidInput(String),
    /// No endpoint could be reached before the deadline. The call had no effect.
    #[error("no endpoint could be reached: {}", failure_list(.failures))]
    Unreachable {
        /// The last failure of each endpoint.
        failures: Vec<EndpointFailure>,
    },
    /// The nodes that could be reached knew no leader before the deadline. The call had no effect.
    #[error("{detail}")]
    #[non_exhaustive]
    NoLeader {
        /// A node's explanation.
        detail: String,
        /// See [`ClientError::reason`].
        reason: Option<FailureReason>,
    },
    /// The deadline passed.
    #[error("timed out{}: {}", unknown_outcome_note(*.maybe_happened), failure_list(.failures))]
    Timeout {
        /// Whether a write may have happened, or may still happen. Always false for reads.
        maybe_happened: bool,
        /// The last failure of each endpoint that was tried.
        failures: Vec<EndpointFailure>,
    },
    /// An attempt at this write got no response. The response to a retry did not tell whether the first one
    /// had happened.
    #[error(
        "the write may or may not have happened: one attempt got no response, and the next got: {detail}"
    )]
    Unknown {
        /// The response to the retry.
        detail: String,
    },
    /// A node refused the call, with this status and code in its `application/problem+json`. The call had no
    /// effect, except that a single node keeps a new member as a learner.
    #[error("{detail}")]
    #[non_exhaustive]
    Problem {
        /// The stable code.
        code: String,
        /// The HTTP status.
        status: u16,
        /// See [`ClientError::reason`].
        reason: Option<FailureReason>,
        /// What failed, and what to do.
        detail: String,
    },
    /// The condition of a write does not hold. The call had no effect.
    #[error("{detail}")]
    ConditionFailed {
        /// The reason.
        detail: String,
        /// The key as it is, in JSON; `null` if it is not set.
        current: String,
    },
    /// An endpoint responded, but not like a Raft node.
    #[error("{endpoint} does not answer like a Raft node: {detail}")]
    Protocol {
        /// The endpoint.
        endpoint: String,
        /// How the response differs.
        detail: String,
    },
    /// The operating system did not provide a resource.
    #[error("{0}")]
    System(String),
}

impl ClientError {
    /// Returns what distinguishes this error from others with the same code.
    #[must_use]
    pub fn reason(&self) -> Option<FailureReason> {
        match self {
            ClientError::NoLeader { reason, .. } | ClientError::Problem { reason, .. } => *reason,
            _ => None,
        }
    }

    /// Creates the error for a node's problem document.
    #[doc(hidden)]
    #[must_use]
    pub fn problem(status: u16, code: &str, reason: Option<FailureReason>, detail: String) -> ClientError {
        match code {
            "no_leader" => ClientError::NoLeader { detail, reason },
            _ => ClientError::Problem { code: code.to_owned(), status, reason, detail },
        }
    }

    /// The error of a request without effect whose response did not arrive, or not all of it.
    pub(super) fn lost(endpoint: &str, error: impl Into<String>) -> ClientError {
        let failures = vec![EndpointFailure::new(endpoint, error)];
        ClientError::Timeout { maybe_happened: false, failures }
    }
}

impl From<NoRandomNumbers> for ClientError {
    fn from(error: NoRandomNumbers) -> ClientError {
        ClientError::System(error.to_string())
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        let message = error.to_string();
        let reason = error.reason();
        let (code, endpoints) = match error {
            ClientError::InvalidInput(_) => (FailureCode::BadRequest, Vec::new()),
            ClientError::Unreachable { failures } => (FailureCode::Unreachable, failures),
            ClientError::NoLeader { .. } => (FailureCode::NoLeader, Vec::new()),
            ClientError::Timeout { maybe_happened: true, failures } => {
                (FailureCode::OutcomeUnknown, failures)
            }
            ClientError::Timeout { maybe_happened: false, failures } => (FailureCode::Timeout, failures),
            ClientError::Unknown { .. } => (FailureCode::OutcomeUnknown, Vec::new()),
            ClientError::Problem { code, .. } => (FailureCode::of_problem(&code), Vec::new()),
            ClientError::ConditionFailed { current, .. } => {
                let mut failure = Failure::new(FailureCode::ConditionFailed, message);
                failure.current = Some(current);
                return failure;
            }
            ClientError::Protocol { .. } => (FailureCode::Protocol, Vec::new()),
            ClientError::System(_) => (FailureCode::System, Vec::new()),
        };
        let mut failure = Failure::new(code, message).with_reason(reason);
        failure.endpoints = endpoints;
        failure
    }
}

fn unknown_outcome_note(maybe_happened: bool) -> &'static str {
    if maybe_happened { ", and the write may or may not have happened" } else { "" }
}

fn failure_list(failures: &[EndpointFailure]) -> String {
    let each: Vec<_> = failures.iter().map(|it| format!("{}: {}", it.endpoint, it.error)).collect();
    if each.is_empty() { "nothing was tried before the deadline".to_owned() } else { each.join("; ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unknown_outcomes_report_maybe_happened() {
        for maybe_happened in [false, true] {
            let late = ClientError::Timeout { maybe_happened, failures: Vec::new() };
            assert_eq!(Failure::from(late).maybe_happened(), maybe_happened);
        }
    }
}

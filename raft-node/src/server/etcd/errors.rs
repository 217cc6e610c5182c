//! Maps the node's errors to etcd's.
//!
//! Clients take an error such as "no leader" for a write that did not happen. So each write whose outcome is
//! unknown gets one of etcd's timeouts.

use raft_client::FailureCode;
use raft_client::FailureReason;
use raft_core::consensus::ChangeRefused;
use raft_core::replica::TaskRefused;
use raft_etcd::{Code, Error};

use crate::api::error::RequestError;
use crate::server::http::problem::{self, Problem};
use crate::server::memory_budget::MemoryError;

#[doc(hidden)]
impl From<RequestError> for Error {
    /// Returns etcd's error for one of the node's.
    fn from(error: RequestError) -> Error {
        match error {
            // etcd distinguishes these from other errors of their class.
            RequestError::Refused(refusal) => refusal.into(),
            RequestError::Declined(why) => declined(why),
            RequestError::TaskUnknown | RequestError::SessionExpired | RequestError::SequenceReused => {
                Error::TIMEOUT
            }
            RequestError::PromotionHeld { .. } => Error::new(Code::FailedPrecondition, error.to_string()),
            RequestError::StoreFull { .. } => Error::NO_SPACE,
            RequestError::LevelTooLow(_) => Error::NOT_CAPABLE,
            RequestError::TooManyWatchers { .. } => Error::new(Code::ResourceExhausted, error.to_string()),
            RequestError::Unauthorized { cause: Some(FailureReason::NoToken), .. } => Error::USER_EMPTY,
            error => match error.classify().code {
                FailureCode::NoLeader => Error::NO_LEADER,
                FailureCode::OutcomeUnknown => Error::TIMEOUT_LEADER_FAILED,
                FailureCode::Timeout => Error::TIMEOUT,
                FailureCode::Overloaded => Error::TOO_MANY_REQUESTS,
                FailureCode::DiskFull => Error::NO_SPACE,
                FailureCode::ShuttingDown => Error::STOPPED,
                FailureCode::Failed => Error::UNHEALTHY,
                FailureCode::TooLarge => Error::TOO_LARGE,
                FailureCode::Compacted => Error::COMPACTED,
                FailureCode::Unauthorized => Error::INVALID_TOKEN,
                FailureCode::Forbidden => Error::PERMISSION_DENIED,
                FailureCode::BadRequest => Error::new(Code::InvalidArgument, error.to_string()),
                FailureCode::OtherStateMachine => Error::new(Code::FailedPrecondition, error.to_string()),
                _ => Error::new(Code::Internal, error.to_string()),
            },
        }
    }
}

impl From<MemoryError> for Error {
    fn from(error: MemoryError) -> Error {
        match error {
            MemoryError::Exhausted => Error::TOO_MANY_REQUESTS,
            // Some clients would retry the write after `Unavailable`.
            MemoryError::ResultDropped { .. } => Error::new(Code::Unknown, error.to_string()),
        }
    }
}

/// Returns etcd's error for a request that the HTTP server has refused.
pub(super) fn from_problem(problem: Problem) -> Error {
    match problem.code {
        problem::Code::TooLarge => Error::TOO_LARGE,
        problem::Code::Overloaded => Error::TOO_MANY_REQUESTS,
        problem::Code::Forbidden => Error::new(Code::PermissionDenied, problem.detail),
        problem::Code::RequestTimeout => Error::new(Code::Canceled, problem.detail),
        _ => Error::new(Code::InvalidArgument, problem.detail),
    }
}

fn declined(why: TaskRefused) -> Error {
    match why {
        TaskRefused::NoSuchMember { .. } | TaskRefused::NotAVoter { .. } => Error::BAD_TRANSFEREE,
        TaskRefused::Change(ChangeRefused::NoSuchMember { .. }) => Error::MEMBER_NOT_FOUND,
        TaskRefused::Change(ChangeRefused::WouldLoseQuorum { .. } | ChangeRefused::LastVoter { .. }) => {
            Error::NOT_ENOUGH_STARTED
        }
        other => Error::new(Code::FailedPrecondition, other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use raft_client::Failure;
    use raft_core::kv::{LeaseId, Refusal};
    use raft_core::types::LogIndex;

    use super::*;
    use crate::node::access::{no_token, unknown_token};

    #[test]
    fn each_interface_reports_an_error_as_released() {
        use RequestError::*;
        let reason = String::new;
        for (error, status, code, etcd) in [
            (RequestError::no_leader("x"), 503, "no_leader", Error::NO_LEADER),
            (Unknown, 504, "outcome_unknown", Error::TIMEOUT_LEADER_FAILED),
            (FailedMeanwhile { reason: reason() }, 504, "outcome_unknown", Error::TIMEOUT_LEADER_FAILED),
            (TaskUnknown, 504, "outcome_unknown", Error::TIMEOUT),
            (ReadTimeout, 504, "timeout", Error::TIMEOUT),
            (SessionExpired, 409, "conflict", Error::TIMEOUT),
            (SequenceReused, 409, "conflict", Error::TIMEOUT),
            (Overloaded, 429, "overloaded", Error::TOO_MANY_REQUESTS),
            (DiskFull { reason: reason() }, 503, "disk_full", Error::NO_SPACE),
            (StoreFull { reason: reason() }, 413, "too_large", Error::NO_SPACE),
            (TooLarge { what: "", size: 2, limit: 1 }, 413, "too_large", Error::TOO_LARGE),
            (ShuttingDown, 503, "shutting_down", Error::STOPPED),
            (Failed { reason: reason() }, 503, "failed", Error::UNHEALTHY),
            (Compacted { oldest: LogIndex(1) }, 410, "compacted", Error::COMPACTED),
            (Refused(Refusal::NoSuchLease(LeaseId(1))), 404, "lease_not_found", Error::LEASE_NOT_FOUND),
            (no_token(), 401, "unauthorized", Error::USER_EMPTY),
            (unknown_token(), 401, "unauthorized", Error::INVALID_TOKEN),
            (Forbidden { reason: reason() }, 403, "forbidden", Error::PERMISSION_DENIED),
            (Invalid("x".into()), 400, "bad_request", Error::new(Code::InvalidArgument, "x")),
            (NoSnapshot, 404, "conflict", Error::new(Code::Internal, NoSnapshot.to_string())),
        ] {
            assert_eq!(Problem::from(error.clone()).status(), status, "{error:?}");
            assert_eq!(Failure::from(error.clone()).code.as_str(), code, "{error:?}");
            assert_eq!(Error::from(error), etcd);
        }
    }
}

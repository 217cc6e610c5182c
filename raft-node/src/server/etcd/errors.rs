//! Maps the node's errors to etcd's.
//!
//! Clients take an error such as "no leader" for a write that did not happen. So each write whose outcome is
//! unknown gets one of etcd's timeouts.

use raft_core::consensus::ChangeRefused;
use raft_core::replica::TaskRefused;
use raft_etcd::{Code, Error};

use crate::api::error::RequestError;
use crate::node::access::no_token;
use crate::server::http::problem::{self, Problem};

/// Returns etcd's error for one of the node's.
pub(super) fn to_etcd_error(error: RequestError) -> Error {
    match error {
        RequestError::NoLeader { .. } => Error::NO_LEADER,
        RequestError::Unknown | RequestError::FailedMeanwhile { .. } => Error::TIMEOUT_LEADER_FAILED,
        RequestError::ReadTimeout
        | RequestError::TaskUnknown
        | RequestError::SessionExpired
        | RequestError::SequenceReused => Error::TIMEOUT,
        RequestError::Overloaded => Error::TOO_MANY_REQUESTS,
        RequestError::DiskFull { .. } | RequestError::StoreFull { .. } => Error::NO_SPACE,
        RequestError::LevelTooLow(_) => Error::NOT_CAPABLE,
        RequestError::ShuttingDown => Error::STOPPED,
        RequestError::Failed { .. } => Error::UNHEALTHY,
        RequestError::TooLarge { .. } => Error::TOO_LARGE,
        RequestError::Refused(refusal) => refusal.into(),
        RequestError::Compacted { .. } => Error::COMPACTED,
        RequestError::Unauthorized { .. } if error == no_token() => Error::USER_EMPTY,
        RequestError::Unauthorized { .. } => Error::INVALID_TOKEN,
        RequestError::Forbidden { .. } => Error::PERMISSION_DENIED,
        RequestError::Declined(why) => declined(why),
        RequestError::TooManyWatchers { .. } => Error::new(Code::ResourceExhausted, error.to_string()),
        RequestError::Invalid(detail) => Error::new(Code::InvalidArgument, detail),
        RequestError::OtherStateMachine { .. } => Error::new(Code::FailedPrecondition, error.to_string()),
        RequestError::CommandDiffers
        | RequestError::NoSnapshot
        | RequestError::ConditionFailed { .. }
        | RequestError::TokenExists { .. }
        | RequestError::NotAMember { .. } => Error::new(Code::Internal, error.to_string()),
    }
}

/// Returns etcd's error for a request that the HTTP server has refused.
pub(super) fn from_problem(problem: Problem) -> Error {
    match problem.code {
        problem::Code::TooLarge => Error::TOO_LARGE,
        problem::Code::Overloaded => Error::TOO_MANY_REQUESTS,
        // Some clients would retry the write after `Unavailable`.
        problem::Code::Timeout => Error::new(Code::Unknown, problem.detail),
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

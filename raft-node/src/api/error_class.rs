//! Classifies a [`RequestError`]. HTTP, etcd's API and the bindings only render the result.

use raft_client::{FailureCode, FailureReason};
use raft_common::api::rows::row_or_null;
use raft_core::kv::Refusal;

use super::error::RequestError;

/// The code of the problem that explains [`FailureReason::StartedAsSingle`].
pub(crate) const STARTED_AS_SINGLE: &str = "started_as_single";

/// What a program needs to know about an error.
pub(crate) struct ErrorClass {
    /// Also says whether a write may have happened.
    pub(crate) code: FailureCode,
    /// A stable identifier that distinguishes causes with the same code.
    pub(crate) reason: Option<FailureReason>,
    /// The key in JSON, if a condition on it does not hold.
    pub(crate) current: Option<String>,
}

impl RequestError {
    /// Returns what distinguishes this error from others with the same code.
    #[must_use]
    pub fn reason(&self) -> Option<FailureReason> {
        self.classify().reason
    }

    pub(crate) fn classify(&self) -> ErrorClass {
        let (code, reason) = match self {
            RequestError::NoLeader { cause, .. } => (FailureCode::NoLeader, *cause),
            RequestError::Unknown | RequestError::FailedMeanwhile { .. } | RequestError::TaskUnknown => {
                (FailureCode::OutcomeUnknown, None)
            }
            RequestError::ReadTimeout => (FailureCode::Timeout, None),
            RequestError::Declined(why) => (FailureCode::Conflict, FailureReason::named(why.name())),
            RequestError::PromotionHeld { .. } => {
                (FailureCode::Conflict, Some(FailureReason::StartedAsSingle))
            }
            RequestError::LevelTooLow(_) => {
                (FailureCode::Conflict, Some(FailureReason::ClusterVersionTooLow))
            }
            RequestError::OtherStateMachine { .. } => (FailureCode::OtherStateMachine, None),
            RequestError::NoSnapshot => (FailureCode::Conflict, None),
            RequestError::Overloaded | RequestError::TooManyWatchers { .. } => {
                (FailureCode::Overloaded, None)
            }
            RequestError::SessionExpired => (FailureCode::Conflict, Some(FailureReason::SessionExpired)),
            RequestError::SequenceReused => (FailureCode::Conflict, Some(FailureReason::SequenceReused)),
            RequestError::CommandDiffers => (FailureCode::Conflict, Some(FailureReason::CommandDiffers)),
            RequestError::DiskFull { .. } => (FailureCode::DiskFull, None),
            RequestError::ShuttingDown => (FailureCode::ShuttingDown, None),
            RequestError::Failed { .. } => (FailureCode::Failed, None),
            RequestError::Invalid(_) => (FailureCode::BadRequest, None),
            RequestError::FutureRevision { .. } => {
                (FailureCode::BadRequest, Some(FailureReason::FutureRevision))
            }
            RequestError::TooLarge { .. } => (FailureCode::TooLarge, None),
            RequestError::StoreFull { .. } => (FailureCode::TooLarge, Some(FailureReason::StoreFull)),
            RequestError::Refused(refusal @ Refusal::AnswerTooLong { .. }) => {
                (of_refusal(refusal), Some(FailureReason::ResultTooLarge))
            }
            RequestError::Refused(refusal) => (of_refusal(refusal), None),
            RequestError::ConditionFailed { .. } => (FailureCode::ConditionFailed, None),
            RequestError::Compacted { .. } => (FailureCode::Compacted, None),
            RequestError::Unauthorized { cause, .. } => (FailureCode::Unauthorized, *cause),
            RequestError::NotAMember { .. } | RequestError::Forbidden { .. } => {
                (FailureCode::Forbidden, None)
            }
            RequestError::Queue(failure) => (failure.code, failure.reason),
            RequestError::TokenExists { .. } => (FailureCode::Conflict, None),
        };
        let current = match self {
            RequestError::ConditionFailed { current } => Some(row_or_null(current.as_deref())),
            _ => None,
        };
        ErrorClass { code, reason, current }
    }
}

/// Returns the code for a change that the store refused.
fn of_refusal(refusal: &Refusal) -> FailureCode {
    match refusal {
        Refusal::NoSuchLease(_) => FailureCode::LeaseNotFound,
        Refusal::LeaseOfOthers(_) => FailureCode::Forbidden,
        Refusal::ChangedTwice(_) => FailureCode::BadRequest,
        Refusal::TooManyKeys { .. } | Refusal::AnswerTooLong { .. } => FailureCode::TooLarge,
        // The state of the store does not allow the operation.
        _ => FailureCode::Conflict,
    }
}

//! Classifies a [`RequestError`]. HTTP, etcd's API and the bindings only render the result.

use raft_client::FailureCode;
use raft_common::api::protocol::{CONFLICTING_DATA, SESSION_EXPIRED, STORE_FULL};
use raft_common::api::rows::row_or_null;
use raft_core::kv::Refusal;

use super::error::RequestError;

/// The reason for a request that some members do not understand yet.
pub(crate) const LEVEL_TOO_LOW: &str = "level_too_low";
/// The reason for a write that was executed earlier, and whose response is forgotten.
const SEQUENCE_REUSED: &str = "sequence_reused";
/// The reason for a key or sequence number that was used for another write.
pub(crate) const COMMAND_DIFFERS: &str = "command_differs";
/// The reason for a request whose result is too large, although the request itself is not.
const RESULT_TOO_LARGE: &str = "result_too_large";
/// The reason for a promotion that waits for the restart of a single node, and the code of that problem.
pub(crate) const STARTED_AS_SINGLE: &str = "started_as_single";
/// The end of the message of a `NoLeader` whose reason is [`CONFLICTING_DATA`].
pub(crate) const HAS_CONFLICTING_DATA: &str =
    "and one of its peers have the data of separate clusters: see raft-server client why";

/// What a program needs to know about an error.
pub(crate) struct ErrorClass {
    /// Also says whether a write may have happened.
    pub(crate) code: FailureCode,
    /// A stable identifier that distinguishes causes with the same code.
    pub(crate) reason: Option<&'static str>,
    /// The key in JSON, if a condition on it does not hold.
    pub(crate) current: Option<String>,
}

impl RequestError {
    pub(crate) fn classify(&self) -> ErrorClass {
        let (code, reason) = match self {
            RequestError::NoLeader { reason } if reason.ends_with(HAS_CONFLICTING_DATA) => {
                (FailureCode::NoLeader, Some(CONFLICTING_DATA))
            }
            RequestError::NoLeader { .. } => (FailureCode::NoLeader, None),
            RequestError::Unknown | RequestError::FailedMeanwhile { .. } | RequestError::TaskUnknown => {
                (FailureCode::OutcomeUnknown, None)
            }
            RequestError::ReadTimeout => (FailureCode::Timeout, None),
            RequestError::Declined(why) => (FailureCode::Conflict, Some(why.name())),
            RequestError::PromotionHeld { .. } => (FailureCode::Conflict, Some(STARTED_AS_SINGLE)),
            RequestError::LevelTooLow(_) => (FailureCode::Conflict, Some(LEVEL_TOO_LOW)),
            RequestError::OtherStateMachine { .. } => (FailureCode::OtherStateMachine, None),
            RequestError::NoSnapshot => (FailureCode::Conflict, None),
            RequestError::Overloaded | RequestError::TooManyWatchers { .. } => {
                (FailureCode::Overloaded, None)
            }
            RequestError::SessionExpired => (FailureCode::Conflict, Some(SESSION_EXPIRED)),
            RequestError::SequenceReused => (FailureCode::Conflict, Some(SEQUENCE_REUSED)),
            RequestError::CommandDiffers => (FailureCode::Conflict, Some(COMMAND_DIFFERS)),
            RequestError::DiskFull { .. } => (FailureCode::DiskFull, None),
            RequestError::ShuttingDown => (FailureCode::ShuttingDown, None),
            RequestError::Failed { .. } => (FailureCode::Failed, None),
            RequestError::Invalid(_) => (FailureCode::BadRequest, None),
            RequestError::TooLarge { .. } => (FailureCode::TooLarge, None),
            RequestError::StoreFull { .. } => (FailureCode::TooLarge, Some(STORE_FULL)),
            RequestError::Refused(refusal @ Refusal::AnswerTooLong { .. }) => {
                (of_refusal(refusal), Some(RESULT_TOO_LARGE))
            }
            RequestError::Refused(refusal) => (of_refusal(refusal), None),
            RequestError::ConditionFailed { .. } => (FailureCode::ConditionFailed, None),
            RequestError::Compacted { .. } => (FailureCode::Compacted, None),
            RequestError::Unauthorized { .. } => (FailureCode::Unauthorized, None),
            RequestError::NotAMember { .. } | RequestError::Forbidden { .. } => {
                (FailureCode::Forbidden, None)
            }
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

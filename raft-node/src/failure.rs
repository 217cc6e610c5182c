//! Converts a node's errors to the [`Failure`] that nodes and clients share.

pub use raft_client::{Failure, FailureCode};

use crate::api::error::{RequestError, StartError};
use crate::node::Unready;
use crate::server::http::problem::Problem;

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Failure {
        let message = error.to_string();
        // Only these differ from the code that HTTP has for the error.
        let own = match error {
            RequestError::Unknown | RequestError::FailedMeanwhile { .. } | RequestError::TaskUnknown => {
                Some(FailureCode::OutcomeUnknown)
            }
            RequestError::NoSnapshot => Some(FailureCode::Conflict),
            _ => None,
        };
        let Problem { code, current, .. } = Problem::from(error);
        let code = own.unwrap_or_else(|| FailureCode::of_problem(code.as_str()));
        Failure { current, ..Failure::new(code, message) }
    }
}

impl From<Unready> for Failure {
    fn from(unready: Unready) -> Failure {
        match unready {
            Unready::Request(error) => error.into(),
            Unready::WithoutVote(reason) | Unready::Stuck(reason) => {
                Failure::new(FailureCode::Timeout, reason)
            }
            Unready::Apart(reason) => Failure::new(FailureCode::Conflict, reason),
            Unready::DataGone(reason) => Failure::new(FailureCode::Failed, reason),
        }
    }
}

impl From<StartError> for Failure {
    fn from(error: StartError) -> Failure {
        let code = match &error {
            StartError::Config(_)
            | StartError::Machine(_)
            | StartError::Tls(_)
            | StartError::TokenFile { .. } => FailureCode::Config,
            StartError::Listen { .. } => FailureCode::Listen,
            StartError::DataDirectory(_) => FailureCode::DataDirectory,
            StartError::Damaged(_) => FailureCode::Damaged,
            StartError::System(_) => FailureCode::System,
        };
        Failure::new(code, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_may_have_happened_says_so() {
        assert!(Failure::from(RequestError::Unknown).maybe_happened());
        assert!(!Failure::from(RequestError::ReadTimeout).maybe_happened());
    }
}

//! Converts a node's errors to the [`Failure`] that nodes and clients share.

pub use raft_client::{Failure, FailureCode, FailureReason};

use crate::api::error::{RequestError, StartError};
use crate::api::error_class::ErrorClass;
use crate::node::Unready;
use crate::settings::config::ConfigError;

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Failure {
        let ErrorClass { code, reason, current } = error.classify();
        let mut failure = Failure::new(code, error.to_string()).with_reason(reason);
        failure.current = current;
        failure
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

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Failure {
        Failure::new(FailureCode::Config, error.to_string())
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
        Failure::new(code, error.to_string()).with_reason(error.reason())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_embedded_nodes_name_settings_instead_of_flags() {
        let exposed = || ConfigError::Exposed { host: "--x".into() };
        for message in [Failure::from(exposed()).message, StartError::Config(exposed()).to_string()] {
            assert!(message.starts_with("--x opens"), "{message}");
            assert!(message.contains("`token_file`, or `tls_client_auth` with certificates;"));
            assert!(message.ends_with("give `insecure`"), "{message}");
        }
    }

    #[test]
    fn only_unknown_outcomes_report_maybe_happened() {
        assert!(Failure::from(RequestError::Unknown).maybe_happened());
        assert!(!Failure::from(RequestError::ReadTimeout).maybe_happened());
    }
}

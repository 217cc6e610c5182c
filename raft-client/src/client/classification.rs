//! Classifies the result of an attempt: a response, a reason to retry, or the error of the call.

use raft_common::api::http::ApiResponse;
use raft_common::api::protocol::{PROBLEM_TYPE, problem_reason};
use raft_common::failure::FailureReason;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::api_request::{ApiRequest, Idempotency};
use super::connection::{Endpoint, TransportError};
use super::error::{ClientError, EndpointFailure};
use super::retry_state::RetryState;

/// The result of one attempt.
pub(super) enum AttemptOutcome {
    Response(ApiResponse),
    /// Another endpoint, or a later attempt, may succeed.
    Retry,
    /// The response did not come from a node. Another endpoint may be one.
    NotANode(ClientError),
    /// The write's session is unknown. This attempt had no effect.
    SessionExpired(String),
    /// No endpoint will accept the request. This attempt had no effect.
    Refused(ClientError),
}

/// A node's `application/problem+json`.
#[derive(Deserialize)]
struct Problem {
    /// Distinguishes nodes' problems from errors of proxies and other services.
    #[serde(rename = "type")]
    kind: String,
    code: String,
    detail: String,
    #[serde(default)]
    reason: Option<String>,
    #[serde(default)]
    current: Option<Box<RawValue>>,
}

impl Problem {
    fn reason(&self) -> Option<FailureReason> {
        problem_reason(&self.code, self.reason.as_deref(), &self.detail)
    }

    /// The error of a call that the node at `endpoint` refused.
    fn refusal(self, status: u16, endpoint: &Endpoint) -> ClientError {
        let reason = self.reason();
        let Problem { code, mut detail, current, .. } = self;
        if status == 412 {
            let current = current.map_or_else(|| "null".to_owned(), |current| current.get().to_owned());
            return ClientError::ConditionFailed { detail, current };
        }
        if status == 401 && reason != Some(FailureReason::UnknownCommonName) {
            detail = endpoint.unauthorized();
        }
        if reason == Some(FailureReason::TlsRequired) {
            endpoint.checked.forget_all();
            if !endpoint.client_has_ca {
                detail.push_str(", and name the cluster's CA certificate in RAFT_TLS_CA");
            }
        }
        ClientError::problem(status, &code, reason, detail)
    }
}

/// Whether an error is the result of executing the write, such as a failed condition. The cluster remembers
/// such a result, and gives it to every retry. So it proves that no other attempt of the write had an effect.
pub(super) fn is_outcome(error: &ClientError, request: &ApiRequest<'_>) -> bool {
    let is_remembered = match error {
        ClientError::ConditionFailed { .. } => true,
        ClientError::Problem { code, .. } => code == "lease_not_found",
        _ => false,
    };
    is_remembered && request.is_deduplicated()
}

/// Converts a node's problem document into an error.
pub(super) fn refusal(endpoint: &Endpoint, response: &ApiResponse) -> Result<ClientError, ClientError> {
    Ok(problem(endpoint, response)?.refusal(response.status, endpoint))
}

impl Endpoint {
    /// Why the node responds with 401, and what to do.
    pub(super) fn unauthorized(&self) -> String {
        let address = &self.address;
        if self.tokens.is_empty() {
            format!("{address} requires a token: set RAFT_TOKEN, or name a file in RAFT_TOKEN_FILE")
        } else {
            format!("{address} does not accept the token: it was revoked, or is for another cluster")
        }
    }

    /// The error for a response that did not come from a node.
    pub(super) fn protocol_error(&self, detail: String) -> ClientError {
        ClientError::Protocol { endpoint: self.address.clone(), detail }
    }

    /// The error of a read that only this endpoint could serve.
    pub(super) fn transport_error(&self, error: TransportError) -> ClientError {
        match error {
            TransportError::NotANode(detail) => self.protocol_error(detail),
            TransportError::Refused(error) => error,
            TransportError::NotSent(error) => {
                let failures = vec![EndpointFailure::new(&self.address, error)];
                ClientError::Unreachable { failures }
            }
            TransportError::MaybeSent(error) => ClientError::lost(&self.address, error),
        }
    }
}

fn problem(endpoint: &Endpoint, response: &ApiResponse) -> Result<Problem, ClientError> {
    let problem = serde_json::from_slice(&response.body).ok();
    let is_nodes = |problem: &Problem| problem.kind.strip_prefix(PROBLEM_TYPE) == Some(&problem.code);
    let status = response.status;
    let detail = || format!("it responded with status {status} and no problem document of a node's");
    problem.filter(is_nodes).ok_or_else(|| endpoint.protocol_error(detail()))
}

/// Whether a node has responded with the error `no_leader`.
pub(super) fn is_no_leader(endpoint: &Endpoint, response: &ApiResponse) -> bool {
    problem(endpoint, response).is_ok_and(|problem| problem.code == "no_leader")
}

pub(super) fn classify_response(
    endpoint: &Endpoint,
    response: ApiResponse,
    position: usize,
    request: &ApiRequest<'_>,
    retry: &RetryState,
) -> AttemptOutcome {
    let status = response.status;
    if status < 300 {
        return AttemptOutcome::Response(response);
    }
    let problem = match problem(endpoint, &response) {
        Ok(problem) => problem,
        // The error did not come from a node, but from a proxy or another service.
        Err(error) => {
            // A proxy may have forwarded the request before it lost the node or the response.
            retry.record_retryable(position, format!("status {status}, and not from a node"), status >= 500);
            return match status {
                429 | 502..=504 => AttemptOutcome::Retry,
                _ => AttemptOutcome::NotANode(error),
            };
        }
    };
    let reason = problem.reason();
    match status {
        409 if matches!(request.idempotency, Some(Idempotency::Sequenced(_)))
            && reason == Some(FailureReason::SessionExpired) =>
        {
            AttemptOutcome::SessionExpired(problem.detail)
        }
        503 if matches!(reason, Some(FailureReason::ObjectHalted | FailureReason::ObjectHealing)) => {
            retry.record_retryable(position, problem.detail.clone(), false);
            let is_everywhere = retry.mark_halted(position, reason == Some(FailureReason::ObjectHalted));
            let error = problem.refusal(status, endpoint);
            retry.set_rejection(Some(error.clone()));
            if is_everywhere { AttemptOutcome::Refused(error) } else { AttemptOutcome::Retry }
        }
        // This process belongs to its own node's cluster, and the other endpoints are not in it.
        503 if reason == Some(FailureReason::ConflictingData) && retry.is_local(position) => {
            AttemptOutcome::Refused(problem.refusal(status, endpoint))
        }
        429 | 502..=504 => {
            // Only these two errors leave open whether the write happened or may still happen.
            let maybe_happened = status == 504 || problem.code == "failed";
            retry.record_retryable(position, problem.detail.clone(), maybe_happened);
            let is_outage = matches!(problem.code.as_str(), "no_leader" | "overloaded" | "disk_full");
            retry.set_rejection(is_outage.then(|| problem.refusal(status, endpoint)));
            AttemptOutcome::Retry
        }
        _ => AttemptOutcome::Refused(problem.refusal(status, endpoint)),
    }
}

//! Sends a write under its number in the client's session, and opens the session.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use raft_common::api::http::ApiResponse;
use raft_common::backend::{OUTCOME_PERIOD, OnTimeout};
use raft_common::failure::FailureReason;
use raft_common::session::{OPEN_SESSION_TIMEOUT, SequenceGuard};
use raft_fork::sync::Mutex;
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use super::api_request::{ApiRequest, Idempotency};
use super::connection::JSON;
use super::failover::CallOutcome;
use super::retry_state::RetryState;
use super::{Client, ClientError};

/// How often a write starts again with a new session, because the cluster does not know the old one.
const MAX_SESSIONS_PER_WRITE: usize = 3;
/// How long after its deadline a write waits for the reason why its session was not opened.
const OPEN_SESSION_GRACE: Duration = Duration::from_millis(20);

/// The timeout of each call that repeats a write which has timed out.
const OUTCOME_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// The retry state of the latest request to open a session; `None` once that has succeeded. If a write times
/// out while it waits for the session, its error reports the failures of that request.
pub(super) type SessionAttempts = Arc<Mutex<Option<Arc<RetryState>>>>;

impl Client {
    pub(super) fn write(
        &self,
        retry: &RetryState,
        method: Method,
        target: String,
        content_type: &'static str,
        body: Bytes,
    ) -> impl Future<Output = Result<ApiResponse, ClientError>> {
        self.write_reporting(retry, ApiRequest::new(method, target, Some(content_type), body), None)
    }

    /// See `Backend::write_json` for `on_timeout`.
    #[expect(clippy::manual_async_fn, reason = "the state of an `async fn` has each argument twice")]
    pub(super) fn write_reporting(
        &self,
        retry: &RetryState,
        request: ApiRequest<'static>,
        on_timeout: Option<OnTimeout<'_>>,
    ) -> impl Future<Output = Result<ApiResponse, ClientError>> {
        async move {
            let endpoints = &self.shared.endpoints;
            for _ in 0..MAX_SESSIONS_PER_WRITE {
                let sequence = match self.shared.sessions.next() {
                    Some(sequence) => sequence,
                    None => Box::pin(self.await_session(retry)).await?,
                };
                let request =
                    ApiRequest { idempotency: Some(Idempotency::Sequenced(&sequence)), ..request.clone() };
                let outcome = match on_timeout {
                    None => endpoints.call(&request, retry).await?,
                    Some(report) => Box::pin(self.await_outcome(&request, retry, report)).await?,
                };
                match outcome {
                    CallOutcome::Response(response) => {
                        endpoints.await_first_discovery(retry.deadline).await;
                        endpoints.discover_in_background();
                        if let Some(local) = endpoints.local.get() {
                            local.record_write();
                        }
                        return Ok(response);
                    }
                    CallOutcome::SessionExpired => self.shared.sessions.forget(&sequence),
                }
            }
            let detail = "the cluster forgets this client's session as soon as it is opened".to_owned();
            Err(ClientError::problem(409, "conflict", Some(FailureReason::SessionExpired), detail))
        }
    }

    /// Sends a write. If its outcome is unknown at the timeout, reports that, and repeats it until a node
    /// tells the outcome.
    async fn await_outcome(
        &self,
        request: &ApiRequest<'_>,
        retry: &RetryState,
        report: OnTimeout<'_>,
    ) -> Result<CallOutcome, ClientError> {
        let endpoints = &self.shared.endpoints;
        match endpoints.call(request, retry).await {
            Err(unknown @ ClientError::Timeout { maybe_happened: true, .. }) => report(unknown.into()),
            outcome => return outcome,
        }
        let deadline = Instant::now() + OUTCOME_PERIOD;
        loop {
            let retry = RetryState::new(endpoints, OUTCOME_ATTEMPT_TIMEOUT).after_unknown_outcome();
            match endpoints.call(request, &retry).await {
                Err(ClientError::Timeout { .. }) if Instant::now() < deadline => {}
                outcome => return outcome,
            }
        }
    }

    async fn await_session(&self, retry: &RetryState) -> Result<SequenceGuard, ClientError> {
        let began = Instant::now();
        let open = |name| self.open_session(name, began, retry.left());
        let opening = self.shared.sessions.begin(&self.shared.background, open);
        match timeout_at(retry.deadline + OPEN_SESSION_GRACE, opening).await {
            Ok(Ok(sequence)) if !retry.left().is_zero() => return Ok(sequence),
            Ok(Err(error)) => return Err(error),
            Ok(Ok(_)) | Err(_) => {}
        }
        let attempts = self.shared.session_attempts.lock().clone();
        Err(match attempts.as_deref().unwrap_or(retry).expired(false) {
            ClientError::Timeout { failures, .. } if failures.is_empty() => {
                let first = &retry.endpoints[self.shared.endpoints.preferred() % retry.endpoints.len()];
                ClientError::lost(&first.address, "no session was opened in time")
            }
            error => error,
        })
    }

    /// Opens a session for a write that has waited since `began`.
    fn open_session(
        &self,
        name: String,
        began: Instant,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), ClientError>> + Send + use<> {
        let endpoints = Arc::clone(&self.shared.endpoints);
        let latest = Arc::clone(&self.shared.session_attempts);
        let body = json!({ "client": name }).to_string();
        let request = ApiRequest::new(Method::POST, "/api/session".to_owned(), Some(JSON), body.into());
        async move {
            let mut timeout = timeout;
            loop {
                let retry = Arc::new(RetryState::new(&endpoints, timeout));
                if let Some(earlier) = latest.lock().replace(Arc::clone(&retry))
                    && earlier.deadline > began
                {
                    retry.inherit_failures(&earlier);
                }
                match endpoints.call(&request, &retry).await {
                    // The write's timeout was too short to open a session. Try once more, with enough time:
                    // otherwise a client whose writes all have such a timeout would never get a session.
                    Err(ClientError::Timeout { .. }) if timeout < OPEN_SESSION_TIMEOUT => {
                        timeout = OPEN_SESSION_TIMEOUT;
                    }
                    opened => return opened.map(|_| *latest.lock() = None),
                }
            }
        }
    }
}

//! Sends a write under its number in the client's session, and opens the session.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use serde_json::json;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use super::api_request::{ApiRequest, Idempotency};
use super::connection::{ApiResponse, JSON};
use super::failover::CallOutcome;
use super::retry_state::RetryState;
use super::{Client, ClientError};
use crate::client::session::random_name;

/// How often a write starts again with a new session, because the cluster does not know the old one.
const MAX_SESSIONS_PER_WRITE: usize = 3;
/// A session can be opened in this time, unless the cluster has no leader.
const OPEN_SESSION_TIMEOUT: Duration = Duration::from_secs(2);

/// A guard for opening a session. If the write that waits for it has too little time, another session is
/// opened in the background. Otherwise writes that all have too little time would never succeed.
struct OpenSessionGuard<'a> {
    client: &'a Client,
    /// The write may be cancelled on a thread without a runtime.
    runtime: Handle,
    began: Instant,
    /// Whether the nodes have opened or refused the session.
    has_response: bool,
}

impl Client {
    pub(super) async fn write(
        &self,
        retry: &RetryState,
        method: Method,
        target: String,
        content_type: &'static str,
        body: Bytes,
    ) -> Result<ApiResponse, ClientError> {
        for _ in 0..MAX_SESSIONS_PER_WRITE {
            let opening = self.shared.sessions.begin(|name| Box::pin(self.open_session(name, retry.fresh())));
            // Another write may be opening the session, and may have more time.
            let Ok(sequence) = timeout_at(retry.deadline, opening).await else {
                return Err(retry.expired(true));
            };
            let sequence = sequence?;
            let request = ApiRequest::new(method.clone(), target.clone(), Some(content_type), body.clone());
            let request = ApiRequest { idempotency: Some(Idempotency::Sequenced(&sequence)), ..request };
            match self.shared.endpoints.call(&request, retry).await? {
                CallOutcome::Response(response) => {
                    self.await_first_discovery(retry.deadline).await;
                    self.discover_in_background();
                    return Ok(response);
                }
                CallOutcome::SessionExpired => self.shared.sessions.forget(&sequence),
            }
        }
        Err(ClientError::Problem {
            code: "conflict".to_owned(),
            status: 409,
            detail: "the cluster forgets this client's session as soon as it is opened".to_owned(),
        })
    }

    async fn open_session(&self, name: String, retry: RetryState) -> Result<(), ClientError> {
        let runtime = Handle::current();
        let began = Instant::now();
        let mut opening = OpenSessionGuard { client: self, runtime, began, has_response: false };
        let opened = self.shared.endpoints.call(&session(&name), &retry).await;
        opening.has_response = !matches!(
            opened,
            Err(ClientError::Timeout { .. } | ClientError::NoLeader { .. } | ClientError::Unreachable { .. })
        );
        opened.map(|_| ())
    }

    async fn open_spare_session(&self) {
        let Ok(name) = random_name() else { return };
        let retry = RetryState::new(&self.shared.endpoints, OPEN_SESSION_TIMEOUT);
        if self.shared.endpoints.call(&session(&name), &retry).await.is_ok() {
            self.shared.sessions.add(name);
        }
    }
}

impl Drop for OpenSessionGuard<'_> {
    fn drop(&mut self) {
        let had_time = self.began.elapsed() >= OPEN_SESSION_TIMEOUT;
        if self.has_response || had_time || self.client.shared.is_opening.swap(true, Ordering::Relaxed) {
            return;
        }
        let client = self.client.clone();
        self.runtime.spawn(async move {
            client.open_spare_session().await;
            client.shared.is_opening.store(false, Ordering::Relaxed);
        });
    }
}

/// The request that opens a session.
fn session(name: &str) -> ApiRequest<'static> {
    let body = json!({ "client": name }).to_string();
    ApiRequest::new(Method::POST, "/api/session".to_owned(), Some(JSON), body.into())
}

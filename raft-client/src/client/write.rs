//! Sends a write under its number in the client's session, and opens the session.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use serde_json::json;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use super::ask::{Ask, Once};
use super::call::Arrival;
use super::connection::{Answer, JSON};
use super::journey::Journey;
use super::{Client, ClientError};
use crate::client::session::random_name;

/// How often a write starts again with a new session, because the cluster does not know the old one.
const SESSIONS_PER_WRITE: usize = 3;
/// A session can be opened in this time, unless the cluster has no leader.
const ENOUGH: Duration = Duration::from_secs(2);

/// The opening of a session. If the write that waits for it has too little time, another session is opened in
/// the background. Otherwise writes that all have too little time would never succeed.
struct Opening<'a> {
    client: &'a Client,
    /// The write may be cancelled on a thread without a runtime.
    runtime: Handle,
    began: Instant,
    /// Whether the nodes have opened or refused the session.
    is_answered: bool,
}

impl Client {
    pub(super) async fn write(
        &self,
        method: Method,
        target: String,
        content_type: &'static str,
        body: Bytes,
    ) -> Result<Answer, ClientError> {
        let endpoints = &self.shared.endpoints;
        let journey = Journey::new(endpoints, self.timeout);
        for _ in 0..SESSIONS_PER_WRITE {
            let opening =
                self.shared.sessions.begin(|name| Box::pin(self.open_session(name, journey.fresh())));
            // Another write may be opening the session, and may have more time.
            let Ok(ticket) = timeout_at(journey.deadline, opening).await else {
                return Err(journey.expired(true));
            };
            let ticket = ticket?;
            let ask = Ask::new(method.clone(), target.clone(), Some(content_type), body.clone());
            let ask = Ask { once: Some(Once::Ticket(&ticket)), ..ask };
            match endpoints.call(&ask, &journey).await? {
                Arrival::Answer(answer) => {
                    self.know_members(journey.deadline).await;
                    self.look_for_leader();
                    return Ok(answer);
                }
                Arrival::SessionExpired => self.shared.sessions.forget(&ticket),
            }
        }
        Err(ClientError::Problem {
            code: "conflict".to_owned(),
            status: 409,
            detail: "the cluster forgets this client's session as soon as it is opened".to_owned(),
        })
    }

    async fn open_session(&self, name: String, journey: Journey) -> Result<(), ClientError> {
        let runtime = Handle::current();
        let began = Instant::now();
        let mut opening = Opening { client: self, runtime, began, is_answered: false };
        let opened = self.shared.endpoints.call(&session(&name), &journey).await;
        opening.is_answered = !matches!(
            opened,
            Err(ClientError::Timeout { .. } | ClientError::NoLeader { .. } | ClientError::Unreachable { .. })
        );
        opened.map(|_| ())
    }

    async fn open_spare_session(&self) {
        let Ok(name) = random_name() else { return };
        let journey = Journey::new(&self.shared.endpoints, ENOUGH);
        if self.shared.endpoints.call(&session(&name), &journey).await.is_ok() {
            self.shared.sessions.add(name);
        }
    }
}

impl Drop for Opening<'_> {
    fn drop(&mut self) {
        let had_time = self.began.elapsed() >= ENOUGH;
        if self.is_answered || had_time || self.client.shared.is_opening.swap(true, Ordering::Relaxed) {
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
fn session(name: &str) -> Ask<'static> {
    let body = json!({ "client": name }).to_string();
    Ask::new(Method::POST, "/api/session".to_owned(), Some(JSON), body.into())
}

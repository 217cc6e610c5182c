//! Sends a write with a sequence number in one of this node's own sessions. The write is then applied exactly
//! once, even if it is retried with several leaders (dissertation §6.3).

use std::time::{Duration, Instant};

use raft_common::session::{NoRandomNumbers, SequenceGuard, Sessions};

use super::{AuthorizedNode, ClientId, RequestError, Sequence, SessionStep, WriteOptions, within};
use crate::api::disconnect::check_client;

/// How often a write retries with a new session because the cluster did not know the old one.
const MAX_SESSION_ATTEMPTS: usize = 3;

/// Why a numbered write failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NumberedWriteError {
    /// No session was opened before the deadline.
    #[error("no answer in time: the write was not begun")]
    NotSent,
    #[error(transparent)]
    System(#[from] NoRandomNumbers),
    #[error(transparent)]
    Request(#[from] RequestError),
}

pub(crate) struct NumberedWrite<'a> {
    pub(crate) node: &'a AuthorizedNode,
    pub(crate) sessions: &'a Sessions,
    pub(crate) deadline: Instant,
    /// How long after the deadline to wait for the node's reason why it could not open a session.
    pub(crate) grace: Duration,
}

impl NumberedWrite<'_> {
    pub(crate) async fn send<T, F>(self, attempt: impl Fn(WriteOptions) -> F) -> Result<T, NumberedWriteError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        for _ in 0..MAX_SESSION_ATTEMPTS {
            let ticket = match self.sessions.next() {
                Some(ticket) => ticket,
                None => Box::pin(self.await_session()).await?,
            };
            let sequence =
                Sequence::Number { number: ticket.number(), answered_below: ticket.answered_below() };
            let session = Some(SessionStep { client: ticket.client_id(), sequence });
            match attempt(WriteOptions { session, timeout: Some(self.remaining()) }).await {
                Err(RequestError::SessionExpired) => self.sessions.forget(&ticket),
                done => return Ok(done?),
            }
            check_client()?;
        }
        Err(RequestError::SessionExpired.into())
    }

    /// Without a leader, many writes may wait here for the same session.
    async fn await_session(&self) -> Result<SequenceGuard, NumberedWriteError> {
        let open = |name| open_session(self.node.clone(), name, self.remaining());
        let ticket = self.sessions.begin(self.node.handle().background(), open);
        let ticket =
            within(self.remaining() + self.grace, ticket).await.ok_or(NumberedWriteError::NotSent)?;
        check_client()?;
        ticket
    }

    fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}

/// A failure does not leave the outcome of the write unknown, because the write has not been sent.
async fn open_session(
    node: AuthorizedNode,
    name: String,
    timeout: Duration,
) -> Result<(), NumberedWriteError> {
    let client =
        ClientId::new(name.as_bytes()).map_err(|error| RequestError::Failed { reason: error.to_string() })?;
    node.register_session(client, Some(timeout)).await.map_err(|error| match error {
        RequestError::Unknown => NumberedWriteError::NotSent,
        RequestError::FailedMeanwhile { reason } => RequestError::Failed { reason }.into(),
        error => error.into(),
    })
}

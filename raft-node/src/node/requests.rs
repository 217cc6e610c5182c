//! Submits requests to the event loop, and awaits its responses.
//!
//! A future stores each value that lives across an `await`. To keep futures small, a `match` on a response
//! ends before the next `await`.

use std::time::Duration;

use bytes::Bytes;
use raft_core::consensus::{DiskReport, PeerRoute};
use raft_core::entry::Command;
use raft_core::replica::{Outcome, Refused, Reply};
use raft_core::types::{Level, NodeId, Time};
use tokio::sync::{mpsc, oneshot};

use super::delete_log::{Deletes, PendingDelete};
use super::inbox::ReportRequest;
use super::reply_batcher::ReplySender;
use super::{Input, Node, NodeReply, ReadOptions, RequestError, WriteOptions, driver, unexpected_response};

/// Receives the replica's response.
type ResponseReceiver<T = NodeReply> = oneshot::Receiver<T>;

impl Node {
    /// Returns the replica's time, which begins with the node's start.
    pub(super) fn now(&self) -> Time {
        driver::elapsed(self.shared.origin)
    }

    pub(super) fn deadline(&self, timeout: Option<Duration>) -> Time {
        self.now() + timeout.unwrap_or(self.shared.config.request_timeout)
    }

    /// Passes a command to the replica.
    pub(super) fn send_command(
        &self,
        data: Bytes,
        options: &WriteOptions,
        deletes: Deletes,
    ) -> Result<ResponseReceiver, RequestError> {
        self.check_can_forward()?;
        let delete = (deletes == Deletes::MaybeMany)
            .then(|| Box::new(PendingDelete { command: data.clone(), caller: self.caller.clone() }));
        let command = Command { session: options.session.clone().map(Box::new), data };
        let deadline = self.deadline(options.timeout);
        self.send(|to| Input::Propose { command, deadline, respond: ReplySender::of_writer(to, delete) })
    }

    /// Waits until a command is committed and applied.
    pub(super) async fn outcome(&self, response: ResponseReceiver) -> Result<Outcome, RequestError> {
        match response.await {
            Ok(NodeReply { reply: Reply::Done(outcome), .. }) => return Ok(outcome),
            Ok(result) => return Err(refusal(result)),
            Err(_) => {}
        }
        Err(Box::pin(self.lost_write_error()).await)
    }

    /// Passes a query to the state machine, once the replica allows the read.
    pub(super) async fn pass_query(&self, query: Bytes, options: ReadOptions) -> Result<Bytes, RequestError> {
        let consistency = options.consistency;
        let deadline = self.deadline(options.timeout);
        let response = self.send(|to| Input::Query { query, deadline, consistency, respond: to.into() })?;
        match response.await {
            Ok(NodeReply { reply: Reply::Found(found), .. }) => return Ok(found),
            Ok(result) => return Err(refusal(result)),
            Err(_) => {}
        }
        Err(Box::pin(self.lost_read_error()).await)
    }

    /// Sends a request to the replica. No response arrives if the replica's thread ends first.
    pub(super) fn send<T>(
        &self,
        input: impl FnOnce(oneshot::Sender<T>) -> Input,
    ) -> Result<ResponseReceiver<T>, RequestError> {
        let (respond, reply) = oneshot::channel();
        match self.shared.inbox.try_send(input(respond)) {
            Ok(()) => Ok(reply),
            Err(mpsc::error::TrySendError::Full(_)) => Err(RequestError::Overloaded),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(self.termination_error()),
        }
    }

    /// Returns the route to a peer that calls, and the report for it. `None` if the node has ended.
    pub(crate) async fn handshake_state(
        &self,
        peer: NodeId,
        level: Level,
    ) -> Option<(PeerRoute, DiskReport)> {
        self.request_report(|respond| ReportRequest::Handshake { peer, level, respond }).await
    }

    /// Waits for capacity in the inbox instead of failing: a report matters most when the node is busy.
    pub(super) async fn request_report<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> ReportRequest,
    ) -> Option<T> {
        let (respond, reply) = oneshot::channel();
        self.shared.inbox.send(Input::Report(request(respond))).await.ok()?;
        reply.await.ok()
    }
}

/// Returns the error for a refused request.
pub(super) fn refusal(reply: NodeReply) -> RequestError {
    if let Some(error) = reply.error {
        return *error;
    }
    match reply.reply {
        Reply::Refused(Refused::LevelTooLow(too_low)) => RequestError::LevelTooLow(too_low),
        Reply::Refused(Refused::Unknown) => RequestError::Unknown,
        Reply::Refused(Refused::ReadTimeout) => RequestError::ReadTimeout,
        Reply::Refused(Refused::Overloaded) => RequestError::Overloaded,
        Reply::Refused(Refused::ShuttingDown) => RequestError::ShuttingDown,
        // The event loop supplies the errors for `NoLeader`, `DiskFull` and `Failed`, which need a reason.
        other => unexpected_response(other),
    }
}

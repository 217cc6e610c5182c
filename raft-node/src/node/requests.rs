//! Submits requests to the event loop, and awaits its responses.
//!
//! A future stores each value that lives across an `await`. To keep futures small, a `match` on a response
//! ends before the next `await`.

use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_core::access::{self, TokenRole, is_refusal, machine_command};
use raft_core::consensus::{DiskReport, PeerRoute};
use raft_core::entry::{ClientId, Command, Sequence, SessionStep};
use raft_core::kv::{Item, Key};
use raft_core::parts::is_for_object;
use raft_core::replica::{CommandResult, Outcome, Refused, Reply};
use raft_core::types::{Level, NodeId, Time};
use tokio::sync::{mpsc, oneshot};

use super::delete_log::{Deletes, PendingDelete};
use super::inbox::ReportRequest;
use super::reply_batcher::ReplySender;
use super::{
    AuthorizedNode, Input, Node, NodeReply, ReadOptions, RequestError, WriteOptions, driver, session_result,
    unexpected_response,
};
use crate::api::disconnect::check_client;

/// Receives the replica's response.
type ResponseReceiver<T = NodeReply> = oneshot::Receiver<T>;

impl AuthorizedNode {
    /// Commits a command on behalf of the caller.
    ///
    /// Each pending call holds this future, and thousands of them must fit into the CPU cache. So the rare
    /// paths are boxed.
    pub(super) async fn commit(
        &self,
        data: Bytes,
        options: &WriteOptions,
        deletes: Deletes,
    ) -> Result<Outcome, RequestError> {
        let must_wait =
            !self.node.objects().has_store() && !is_for_object(&data) && machine_command(&data).is_some();
        let shortened =
            if must_wait { Some(Box::new(Box::pin(self.node.wait_for_store(options)).await?)) } else { None };
        let options = shortened.as_deref().unwrap_or(options);
        let called = self.with_caller(data);
        let response = self.send_command(called.clone(), options, deletes)?;
        match self.node.outcome(response).await? {
            outcome if is_refused(&outcome) => {}
            outcome => return Ok(outcome),
        }
        check_client()?;
        let response = self.send_command(self.add_missing_caller(&called)?, options, deletes)?;
        let outcome = self.node.outcome(response).await?;
        if is_refused(&outcome) { Err(self.caller.unauthorized()) } else { Ok(outcome) }
    }

    /// Sends a query on behalf of the caller.
    pub(super) async fn query_machine(
        &self,
        query: Bytes,
        options: ReadOptions,
    ) -> Result<Bytes, RequestError> {
        let called = self.with_caller(query);
        let options = self.node.check_can_read(options)?;
        let reply = self.node.pass_query(called.clone(), options).await?;
        if !is_refusal(&reply) {
            return Ok(reply);
        }
        let reply = Box::pin(self.node.pass_query(self.add_missing_caller(&called)?, options)).await?;
        if is_refusal(&reply) { Err(self.caller.unauthorized()) } else { Ok(reply) }
    }

    /// Adds the caller to a command or query that was refused without one: this node was behind the others,
    /// and did not know that the cluster checks callers.
    ///
    /// # Errors
    /// When the cluster does not accept the caller.
    fn add_missing_caller(&self, refused: &Bytes) -> Result<Bytes, RequestError> {
        match self.caller.named() {
            Some(caller) if access::Caller::split(refused).is_none() => Ok(caller.call(refused)),
            _ => Err(self.caller.unauthorized()),
        }
    }

    /// Adds the caller to a command or query, if the cluster may check it.
    fn with_caller(&self, data: Bytes) -> Bytes {
        let authenticator = self.node.authenticator();
        let may_check = authenticator.has_tokens() && self.node.links().level() >= Level::ACCESS_TOKENS;
        match self.caller.named().filter(|_| may_check) {
            Some(caller) => caller.call(&data),
            None => data,
        }
    }

    /// Opens a session for writes with sequence numbers. This is idempotent.
    pub(crate) async fn register_session(
        &self,
        client: ClientId,
        timeout: Option<Duration>,
    ) -> Result<(), RequestError> {
        self.caller.check_role(TokenRole::Write)?;
        let session = Some(SessionStep { client, sequence: Sequence::Open });
        let response = self.send_command(Bytes::new(), &WriteOptions { session, timeout }, Deletes::Few)?;
        let outcome = self.node.outcome(response).await?;
        match outcome.result {
            CommandResult::SessionOpen => Ok(()),
            _ => session_result(&outcome).map(|_| ()),
        }
    }

    /// Passes a command to the replica.
    fn send_command(
        &self,
        data: Bytes,
        options: &WriteOptions,
        deletes: Deletes,
    ) -> Result<ResponseReceiver, RequestError> {
        self.node.check_can_forward()?;
        let delete = (deletes == Deletes::MaybeMany)
            .then(|| Box::new(PendingDelete { command: data.clone(), caller: self.caller.clone() }));
        let command = Command { session: options.session.clone().map(Box::new), data };
        let deadline = self.node.deadline(options.timeout);
        self.node.send(|to| Input::Propose { command, deadline, respond: ReplySender::of_writer(to, delete) })
    }
}

impl Node {
    /// Returns once this node has applied all token changes that were committed before the call.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub(crate) async fn catch_up(&self, options: ReadOptions) -> Result<(), RequestError> {
        self.check_can_forward()?;
        self.pass_query(access::nothing(), options).await.map(drop)
    }

    /// Returns the replica's time, which begins with the node's start.
    pub(super) fn now(&self) -> Time {
        driver::elapsed(self.shared.origin)
    }

    pub(super) fn deadline(&self, timeout: Option<Duration>) -> Time {
        self.now() + timeout.unwrap_or(self.shared.config.request_timeout)
    }

    /// Waits until a command is committed and applied.
    async fn outcome(&self, response: ResponseReceiver) -> Result<Outcome, RequestError> {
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

    /// Reads a key linearizably, for the program that embeds this node, which may read all keys.
    pub(crate) async fn get_own(&self, key: Key, deadline: Instant) -> Result<Option<Item>, RequestError> {
        self.check_can_read(ReadOptions::default())?;
        let deadline = Time::ZERO + deadline.saturating_duration_since(self.shared.origin);
        let response = self.send(|to| Input::Get { key, deadline, respond: to.into() })?;
        match response.await {
            Ok(NodeReply { reply: Reply::Found(_), item, .. }) => return Ok(item),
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

fn is_refused(outcome: &Outcome) -> bool {
    matches!(&outcome.result, CommandResult::Answer(reply) if is_refusal(reply))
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

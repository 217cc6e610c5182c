//! The blocking node.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::wait::{self, AtHome, Waiter};
use super::watch::Source;
use super::{
    Call, Deleted, Failure, FailureCode, Item, LONGEST, Store, Value, WatchRequest, Watcher, Written,
};
use crate::api::error::{RequestError, StartError};
use crate::client::session::{Sessions, Ticket};
use crate::machine::{Hosted, Machine};
use crate::node::{
    self, ClientId, Key, Leadership, ListRequest, ReadOptions, Sequence, SessionStep, WriteOptions,
};
use crate::settings::config::Config;
use crate::system::threads;

/// How much longer than its deadline a call waits for the node's own answer.
const GRACE: Duration = Duration::from_secs(1);
/// How often a write tries again with a new session because the cluster did not know the old one.
const SESSIONS_PER_WRITE: usize = 3;
/// The number of keys in a page of a listing.
const PAGE: u32 = 10_000;
/// The default time limit for stopping: the node's own limit, and some time for its threads to end.
pub const STOP: Duration = Duration::from_secs(10);

/// A blocking [`node::Node`]. It numbers its writes in a session, so each is applied once even if the leader
/// changes meanwhile. Dropping it stops the node, and waits for its end, but not within a tokio runtime.
#[derive(Debug)]
pub struct Node {
    node: AtHome<node::Node>,
    sessions: AtHome<Sessions>,
    waiter: Arc<Waiter>,
}

impl Node {
    /// Starts a node on separate threads. Does not wait for a leader.
    ///
    /// # Errors
    /// `Config`, `Listen`, `DataDirectory`, `Damaged` or `System`. Nothing keeps running after an error.
    pub fn start(config: Config) -> Result<Node, Failure> {
        let waiter = Waiter::new(false)?;
        Ok(Node::of(node::Node::start(config)?, waiter))
    }

    /// Starts a node with a time limit, because reading a long log can take a while. The default is a day.
    ///
    /// # Errors
    /// As [`Node::start`]. Also `Timeout` and `Interrupted`: if the node still starts after these, it is
    /// stopped at once.
    pub fn start_by(config: Config, call: Call<'_>) -> Result<Node, Failure> {
        Node::start_through(move || node::Node::start(config), call)
    }

    /// Starts a node that replicates a state machine of your own. See [`machine`](crate::machine).
    ///
    /// # Errors
    /// As [`Node::start_by`].
    pub fn start_with(config: Config, machine: impl Into<Machine>, call: Call<'_>) -> Result<Node, Failure> {
        let machine = machine.into();
        Node::start_through(move || node::Node::start_with(config, machine), call)
    }

    /// Starts a node that replicates a state machine of the host program.
    ///
    /// # Errors
    /// As [`Node::start_by`].
    pub fn start_hosting(config: Config, machine: Box<dyn Hosted>, call: Call<'_>) -> Result<Node, Failure> {
        Node::start_with(config, machine, call)
    }

    /// Proposes a command to the state machine that the node was started with, and returns its answer. The
    /// command is applied only once, even if the node has to send it several times.
    ///
    /// # Errors
    /// See [`FailureCode`]; `OtherStateMachine` if the node runs the key-value store.
    pub fn propose(&self, command: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.node.own()?;
        let propose = |options| self.node.propose(command.clone(), options);
        self.waiter.wait(call, self.write(call, propose)).map(|applied| applied.answer)
    }

    /// Asks the state machine that the node was started with.
    ///
    /// # Errors
    /// As [`Node::propose`].
    pub fn query(&self, question: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.ask_with(call, FailureCode::Timeout, |options| self.node.query(question, options))
    }

    /// As [`Node::start_by`], but calls `start` to start the node.
    pub(super) fn start_through(
        start: impl FnOnce() -> Result<node::Node, StartError> + Send + 'static,
        call: Call<'_>,
    ) -> Result<Node, Failure> {
        let deadline = Instant::now() + call.time(LONGEST)?;
        // Before the start begins, because nothing could wait for it.
        wait::check()?;
        let waiter = Waiter::new(false)?;
        let (tell, started) = oneshot::channel();
        let work = move || {
            if let Err(Ok(unwanted)) = tell.send(start()) {
                unwanted.begin_stop();
            }
        };
        let thread = threads::spawn("raft-start", work);
        thread.map_err(|error| Failure::new(FailureCode::System, format!("cannot start: {error}")))?;
        let node = waiter.wait(call, async {
            let detail = "the node was still reading its log when the time was up, and is not started";
            let late = |_| Failure::new(FailureCode::Timeout, detail);
            let ended = |_| Failure::new(FailureCode::Failed, "the start ended without a result");
            Ok(timeout_at(deadline, started).await.map_err(late)?.map_err(ended)??)
        })?;
        Ok(Node::of(node, waiter))
    }

    fn of(node: node::Node, waiter: Waiter) -> Node {
        let address = node.listens_on();
        threads::inside(&node.config().node_id, || tracing::info!(%address, "started"));
        let waiter = Arc::new(waiter);
        Node { node: AtHome::new(node), sessions: AtHome::new(Sessions::default()), waiter }
    }

    /// Returns who leads now, and then each change of that. The first item comes at once. For the next, the
    /// iterator waits. It ends once the node has failed or stopped.
    pub fn leadership(&self) -> impl Iterator<Item = Leadership> {
        let mut changes = self.node.leadership();
        std::iter::from_fn(move || {
            self.waiter.wait(Call::default(), async { Ok(changes.next().await) }).ok().flatten()
        })
    }

    /// Waits until the node has stopped, however long that takes.
    ///
    /// # Errors
    /// `Failed` with the reason, if the node has failed.
    pub fn stopped(&self) -> Result<(), Failure> {
        self.waiter.wait(Call::default(), async { Ok(self.node.stopped().await?) })
    }

    /// Returns the async node that this one uses.
    #[must_use]
    pub fn inner(&self) -> &node::Node {
        &self.node
    }

    /// Transfers leadership if this node leads, stops the node, and waits until its threads have ended. A
    /// stopped node cannot be started again. Stopping it twice does nothing.
    ///
    /// # Errors
    /// `Timeout` if the threads do not end within the time limit, for example because a disk or the state
    /// machine hangs; `Interrupted`.
    pub fn stop(&self, call: Call<'_>) -> Result<(), Failure> {
        let deadline = Instant::now() + call.time(STOP)?;
        self.waiter.wait(call, async {
            let late = |_| {
                let busy = self.node.machine().and_then(|own| own.running.at_work());
                let cause = busy.unwrap_or_else(|| "disk may hang".to_owned());
                let detail = format!("the node was told to stop and has not yet: its {cause}");
                Failure::new(FailureCode::Timeout, detail)
            };
            timeout_at(deadline, self.node.stop()).await.map_err(late)?;
            timeout_at(deadline, self.node.join_threads()).await.map_err(late)
        })
    }

    /// Adds a time limit to `work`. The node's calls end at their own deadline, but this works even if the
    /// node does not respond.
    async fn by<T>(
        deadline: Instant,
        late: FailureCode,
        work: impl Future<Output = Result<T, RequestError>>,
    ) -> Result<T, Failure> {
        match timeout_at(deadline + GRACE, work).await {
            Ok(done) => done.map_err(Failure::from),
            Err(_) => Err(Failure::new(late, "the node did not answer in time")),
        }
    }

    fn deadline(&self, call: Call<'_>) -> Result<Instant, Failure> {
        Ok(Instant::now() + call.time(self.node.config().request_timeout)?)
    }

    fn read_options(call: Call<'_>, deadline: Instant) -> ReadOptions {
        ReadOptions { consistency: call.consistency.unwrap_or_default(), timeout: Some(left(deadline)) }
    }

    /// Runs a write, and waits for it.
    pub(super) fn write_with<T, F>(
        &self,
        call: Call<'_>,
        attempt: impl Fn(WriteOptions) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        self.waiter.wait(call, self.write(call, attempt))
    }

    /// Runs a request that needs no session, and waits for it. Without an answer, it fails with `late`.
    pub(super) fn ask_with<T, F>(
        &self,
        call: Call<'_>,
        late: FailureCode,
        read: impl FnOnce(ReadOptions) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let deadline = self.deadline(call)?;
        let work = read(Self::read_options(call, deadline));
        self.waiter.wait(call, Self::by(deadline, late, work))
    }

    async fn ticket(&self, deadline: Instant) -> Result<Ticket, Failure> {
        let open = async |name: String| {
            let client = client_id(&name)?;
            // This failure does not leave the outcome unknown: the write has not been sent.
            let opened = self.node.open_session(client, Some(left(deadline))).await;
            opened.map_err(|error| match error {
                RequestError::Unknown => Failure::new(FailureCode::Timeout, NO_SESSION),
                RequestError::FailedMeanwhile { reason } => RequestError::Failed { reason }.into(),
                error => Failure::from(error),
            })
        };
        timeout_at(deadline + GRACE, self.sessions.begin(open))
            .await
            .unwrap_or_else(|_| Err(Failure::new(FailureCode::Timeout, NO_SESSION)))
    }

    /// Sends a write with a new number.
    async fn write<T, F>(&self, call: Call<'_>, attempt: impl Fn(WriteOptions) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let deadline = self.deadline(call)?;
        for _ in 0..SESSIONS_PER_WRITE {
            let ticket = self.ticket(deadline).await?;
            let sequence =
                Sequence::Number { number: ticket.number(), answered_below: ticket.answered_below() };
            let session = Some(SessionStep { client: client_id(ticket.client())?, sequence });
            let work = attempt(WriteOptions { session, timeout: Some(left(deadline)) });
            let work = async { Ok(work.await) };
            match Self::by(deadline, FailureCode::OutcomeUnknown, work).await? {
                Err(RequestError::SessionExpired) => self.sessions.forget(&ticket),
                done => return done.map_err(Failure::from),
            }
        }
        let detail = "the cluster forgets this node's session as soon as it is opened";
        Err(Failure::new(FailureCode::Conflict, detail))
    }
}

const NO_SESSION: &str = "no answer in time: the write was not begun";

fn left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

fn client_id(name: &str) -> Result<ClientId, Failure> {
    ClientId::new(name.as_bytes()).map_err(|error| Failure::bad_request(error.to_string()))
}

fn key(text: &str) -> Result<Key, Failure> {
    Key::new(text).map_err(|error| Failure::bad_request(error.to_string()))
}

pub(super) fn document(report: &impl Serialize) -> Result<String, Failure> {
    serde_json::to_string(report).map_err(|error| Failure::new(FailureCode::Failed, error.to_string()))
}

impl Store for Node {
    fn set(&self, text: &str, value: Value, call: Call<'_>) -> Result<Written, Failure> {
        self.node.check_store()?;
        let key = key(text)?;
        let set = |options| self.node.set(key.clone(), value.clone(), options);
        self.waiter.wait(call, self.write(call, set))
    }

    fn get(&self, text: &str, call: Call<'_>) -> Result<Option<Item>, Failure> {
        let key = key(text)?;
        self.ask_with(call, FailureCode::Timeout, |options| self.node.get(key, options))
    }

    fn delete(&self, text: &str, call: Call<'_>) -> Result<Deleted, Failure> {
        self.node.check_store()?;
        let key = key(text)?;
        let delete = |options| self.node.delete(key.clone(), options);
        self.waiter.wait(call, self.write(call, delete))
    }

    fn keys(&self, prefix: &str, call: Call<'_>) -> Result<Vec<String>, Failure> {
        let deadline = self.deadline(call)?;
        self.waiter.wait(call, async {
            let mut keys = Vec::new();
            let mut after = None;
            loop {
                let request = ListRequest { prefix: prefix.to_owned(), after, limit: PAGE, values: false };
                let list = self.node.list(request, Self::read_options(call, deadline));
                let page = Self::by(deadline, FailureCode::Timeout, list).await?;
                keys.extend(page.entries.into_iter().map(|(key, _)| String::from(key)));
                if !page.more {
                    return Ok(keys);
                }
                after = keys.last().cloned();
            }
        })
    }

    fn watch(&self, request: WatchRequest, call: Call<'_>) -> Result<Watcher, Failure> {
        let watcher = self.ask_with(call, FailureCode::Timeout, |_| self.node.watch(request))?;
        Ok(Watcher::new(Source::Node(watcher), Arc::clone(&self.waiter)))
    }

    fn status(&self, call: Call<'_>) -> Result<String, Failure> {
        document(&self.ask_with(call, FailureCode::Timeout, |_| async { Ok(self.node.status().await) })?)
    }

    fn explain(&self, call: Call<'_>) -> Result<String, Failure> {
        document(&self.ask_with(call, FailureCode::Timeout, |_| async { Ok(self.node.explain().await) })?)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if self.waiter.is_at_home() {
            self.node.begin_stop();
            // The end can take seconds, for which async code must not wait.
            if Handle::try_current().is_err() {
                let _ = self.stop(Call::default());
            }
        }
    }
}

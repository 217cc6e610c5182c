//! Commands and queries for custom state machines, and waiting until the cluster runs an object or the store.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_client::{FailureCode, FailureReason};
use raft_core::access::TokenRole;
use raft_core::parts::{Address, is_unknown};
use raft_core::replica::Outcome;
use raft_core::types::{Level, NodeId};

use super::delete_log::Deletes;
use super::inbox::ReportRequest;
use super::timeouts::{self, within};
use super::{
    AuthorizedNode, Explanation, Leadership, Node, ReadOptions, WriteOptions, explain, session_result,
};
use crate::api::Applied;
use crate::api::disconnect::check_client;
use crate::api::error::RequestError;
use crate::machine::{RunningObject, RunningObjects, failure};
use crate::node::transport::RemotePeer;

/// How long to wait for the event loop or an object before checking whether the object is hung.
const HANG_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The time left for a command that has waited for its object until its deadline.
const MIN_TIMEOUT: Duration = Duration::from_millis(1);

/// How long a command waits for a new cluster to reach the level at which it gets a timestamp and a seed.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(1);

const REPLAY_CHECK_INTERVAL: Duration = Duration::from_millis(10);

const NOT_SENT: &str = "this node could not catch up with the others in time, so the command was not sent";

/// Tracks the remaining time of a request.
#[derive(Clone, Copy)]
struct TimeBudget {
    begun: Instant,
    limit: Duration,
}

impl TimeBudget {
    fn left(self) -> Duration {
        self.limit.saturating_sub(self.begun.elapsed()).max(MIN_TIMEOUT)
    }
}

impl AuthorizedNode {
    /// Proposes a command to the object of this name. `None` stands for the default object. Any node
    /// forwards it to the leader. Returns its result, once it is committed and applied.
    pub(crate) async fn propose_command(
        &self,
        on: Option<&str>,
        command: Bytes,
        mut options: WriteOptions,
    ) -> Result<Applied, RequestError> {
        let object = self.node.object(on)?;
        self.caller.check_role(TokenRole::Write)?;
        self.caller.check_all_keys()?;
        self.node.check_size("the command", command.len())?;
        let since = object.app.as_ref().map_or(Ok(1), |app| (app.since)(&command));
        let since = since.map_err(RequestError::Invalid)?;
        check_not_halted(object)?;
        let _request = object.begin_request();
        if object.current() < since.max(1) {
            let budget = self.node.budget(options.timeout);
            Box::pin(self.node.wait_for_version(object, since, budget)).await?;
            options.timeout = Some(budget.left());
        }
        if object.records_outcomes && !self.node.objects().has_store() {
            let budget = self.node.budget(options.timeout);
            Box::pin(within(LEVEL_TIMEOUT.min(budget.left() / 2), self.node.objects().store_opens())).await;
            check_client()?;
            options.timeout = Some(budget.left());
        }
        let command = object.address.command(&command);
        let may_resend = object.records_outcomes && options.session.is_some();
        let resent = async { Box::pin(self.resend_to_next_leader(object, &command, &options)).await };
        let outcome = tokio::select! {
            biased;
            outcome = self.commit(command.clone(), &options, Deletes::Few) => outcome?,
            Ok(outcome) = resent, if may_resend => outcome,
            reason = object.until_failed() => {
                return Err(RequestError::FailedMeanwhile { reason: halt_reason(object, &reason) });
            }
        };
        let answer = session_result(&outcome)?.clone();
        if is_unknown(&answer) {
            // The command was sent only after the log had named the object.
            return Err(removed(object));
        }
        Ok(Applied { answer, revision: outcome.index })
    }

    /// Sends a command in a session again once another node leads, if the object waits for its storage. This
    /// node may have appended the command as the leader, and then has no result until that wait ends.
    async fn resend_to_next_leader(
        &self,
        object: &RunningObject,
        command: &Bytes,
        options: &WriteOptions,
    ) -> Result<Outcome, RequestError> {
        let term = self.node.leader().term;
        let has_successor = |now: Leadership| now.term > term && now.leader_id.is_some() && !now.is_leader;
        until(|| object.disk_full().is_some() && has_successor(self.node.leader())).await;
        check_client()?;
        self.commit(command.clone(), options, Deletes::Few).await
    }

    /// Queries the object of this name. `None` stands for the default object.
    pub(crate) async fn run_query(
        &self,
        on: Option<&str>,
        query: Bytes,
        options: ReadOptions,
    ) -> Result<Bytes, RequestError> {
        let object = self.node.object(on)?;
        self.caller.check_all_keys()?;
        self.node.check_size("the query", query.len())?;
        let _request = object.begin_request();
        let reply = tokio::select! {
            biased;
            reason = object.until_failed() => return Err(halted(object, &reason)),
            reply = self.query_object(object, query, options) => reply?,
        };
        failure(&reply).map_or(Ok(reply), |reason| Err(RequestError::Invalid(reason)))
    }

    /// Queries an object, whose thread responds after the replica has allowed the read.
    async fn query_object(
        &self,
        object: &RunningObject,
        query: Bytes,
        options: ReadOptions,
    ) -> Result<Bytes, RequestError> {
        let budget = self.node.budget(options.timeout);
        // An empty query then only waits until the object is open and has applied the earlier commands.
        let concurrent = object.concurrent_queries.as_ref();
        let for_thread = if concurrent.is_some() { Bytes::new() } else { query.clone() };
        let may_write = self.caller.check_role(TokenRole::Write).is_ok();
        let Some(mut asked) = object.queries.open(for_thread, may_write, self.node.config().limits.requests)
        else {
            self.node.node_metrics().overloaded.add_one();
            return Err(RequestError::Overloaded);
        };
        self.query_machine(object.address.query(&asked.ticket()), options).await?;
        check_not_removed(object)?;
        let reply = async {
            let reply = tokio::select! {
                biased;
                Ok(reply) = &mut asked.answer => reply.map_err(|reason| halted(object, &reason))?,
                _ = self.node.stopped_or_failed() => return Err(self.node.termination_error()),
                // The thread has applied all that the replica required, and may be busy for a long time.
                () = until(|| object.is_preparing()), if concurrent.is_some() => Bytes::new(),
            };
            let Some(concurrent) = concurrent.filter(|_| !query.is_empty() && failure(&reply).is_none())
            else {
                return Ok(reply);
            };
            // The fault is not the query's, so clients must retry it on another node.
            let error = |reason| {
                if self.node.is_running() {
                    RequestError::Failed { reason }
                } else {
                    self.node.termination_error()
                }
            };
            concurrent.run(|| query).await.unwrap_or_else(|it| Err(it.to_string())).map_err(error)
        };
        within(budget.left(), reply).await.unwrap_or(Err(RequestError::ReadTimeout))
    }

    /// Reads a page of this node's replica. The route has authorized the caller. `request` gets the remaining
    /// time.
    pub(crate) async fn inspect_object(
        &self,
        object: &RunningObject,
        request: impl FnOnce(Duration) -> String,
        options: ReadOptions,
        accepts_halted: bool,
    ) -> Result<Bytes, RequestError> {
        let name = object.name();
        let budget = self.node.budget(options.timeout);
        let Some(inspector) = &object.inspector else {
            let reason =
                format!("{name} cannot be browsed, because it is written in Rust or C: use `client query`");
            return Err(RequestError::Invalid(reason));
        };
        let options = self.node.check_can_read(options)?;
        let caught_up = async {
            match object.concurrent_queries {
                // This also opens the database.
                Some(_) => self.query_object(object, Bytes::new(), options).await,
                None => self.node.pass_query(object.address.nothing(), options).await,
            }
        };
        tokio::select! {
            biased;
            _ = object.until_failed() => {}
            caught_up = caught_up => drop(caught_up?),
        }
        // This node may have learned meanwhile that the cluster requires tokens.
        self.check_admitted()?;
        check_not_removed(object)?;
        if object.has_failed() && !accepts_halted {
            let reason = format!("{name} is halted: choose a replica (--node) to read it anyway");
            return Err(RequestError::Failed { reason });
        }
        let page = within(budget.left(), inspector.run(object, || request(budget.left()).into())).await;
        page.ok_or(RequestError::ReadTimeout)?
            .ok_or_else(|| self.node.termination_error())?
            .map_err(RequestError::Invalid)
    }

    /// See [`Node::remove_object`].
    pub(crate) async fn remove_object(&self, name: &str, options: WriteOptions) -> Result<(), RequestError> {
        self.caller.check_role(TokenRole::Admin)?;
        self.caller.check_all_keys()?;
        let address = Address::shared(name).map_err(|invalid| RequestError::Invalid(invalid.to_string()))?;
        if self.node.objects().default_object().is_some_and(|default_object| default_object.name() == name) {
            return Err(RequestError::Invalid(format!(
                "{name} is the default object, which identifies the cluster and cannot be removed"
            )));
        }
        let outcome = self.commit_at_level(address.removal(), options, Deletes::Few).await?;
        if is_unknown(session_result(&outcome)?) {
            let running = format!("no object {name}");
            return Err(RequestError::OtherStateMachine { running, wanted: "another object" });
        }
        Ok(())
    }
}

impl Node {
    /// Permanently removes a shared object and its state from the cluster, even if it hangs or has failed.
    /// Its name cannot be used again. A retry has no further effect.
    ///
    /// # Errors
    /// See [`RequestError`]; `OtherStateMachine` if the cluster has never run such an object, and `Invalid`
    /// for the default object.
    pub async fn remove_object(&self, name: &str, options: WriteOptions) -> Result<(), RequestError> {
        self.as_root().remove_object(name, options).await
    }

    /// Waits until the log names an object. Fails if the cluster runs a version before `since`: some members
    /// could not read the command then, and nothing can remove it from the log.
    async fn wait_for_version(
        &self,
        object: &RunningObject,
        since: u32,
        budget: TimeBudget,
    ) -> Result<(), RequestError> {
        let name = object.name();
        let has_it = |peer: &RemotePeer| peer.objects.version_of(name).is_some();
        let named_or_removed = async {
            tokio::select! {
                () = object.named() => {}
                () = object.until_removed() => {}
            }
        };
        let waited = self.wait_for_part(named_or_removed, has_it, "lacks it", budget).await?;
        check_not_removed(object)?;
        check_client()?;
        waited.map_err(|obstacle| not_in_use(object, &obstacle))?;
        let version = object.current();
        if since > version {
            return Err(RequestError::Invalid(format!(
                "the command needs version {since} of the state machine {name}, and the cluster runs version \
                 {version} until all members have the later code"
            )));
        }
        Ok(())
    }

    /// Waits until the store takes commands. Beside a default object, that needs a level which a new cluster
    /// reaches soon after its first election. Returns the options with the time that is left.
    pub(super) async fn wait_for_store(&self, options: &WriteOptions) -> Result<WriteOptions, RequestError> {
        let budget = self.budget(options.timeout);
        let has_it = |peer: &RemotePeer| peer.level >= Level::SHARED_OBJECTS;
        let opens = self.objects().store_opens();
        let waited = self.wait_for_part(opens, has_it, "runs an older one", budget).await?;
        waited.map_err(|obstacle| self.no_store(&obstacle))?;
        check_client()?;
        Ok(WriteOptions { timeout: Some(budget.left()), ..options.clone() })
    }

    /// Waits for a part that the cluster runs once every member `has_it`. The inner error says which member
    /// is in the way: it `lacks` something, or is not connected.
    async fn wait_for_part(
        &self,
        runs: impl Future<Output = ()>,
        has_it: impl Fn(&RemotePeer) -> bool,
        lacks: &str,
        budget: TimeBudget,
    ) -> Result<Result<(), String>, RequestError> {
        let not_sent = || RequestError::no_leader(NOT_SENT);
        // This node may be behind.
        match self.catch_up(ReadOptions { timeout: Some(budget.left()), ..ReadOptions::default() }).await {
            // Clients would take a timeout for that of a command that was sent.
            Err(RequestError::ReadTimeout) => return Err(not_sent()),
            caught_up => caught_up?,
        }
        let without = self.find_member_by_link(|end| end.is_some_and(|end| !has_it(end)));
        let time = if without.is_some() { Duration::ZERO } else { budget.left() };
        tokio::select! {
            biased;
            () = runs => return Ok(Ok(())),
            _ = self.stopped_or_failed() => return Err(self.termination_error()),
            () = timeouts::sleep(time) => {}
        }
        match (without, self.find_member_by_link(|end| end.is_none())) {
            (Some(member), _) => Ok(Err(format!("{member} {lacks}"))),
            (None, Some(member)) => Ok(Err(format!("{member} is not connected"))),
            (None, None) => Err(not_sent()),
        }
    }

    /// Finds another member by what is known about it while it is connected.
    fn find_member_by_link(&self, condition: impl Fn(Option<&RemotePeer>) -> bool) -> Option<NodeId> {
        let members = self.members().members.into_iter().map(|member| member.node_id);
        let mut others = members.filter(|id| *id != self.config().node_id);
        others.find(|id| condition(self.links().of(id).end.as_ref()))
    }

    fn budget(&self, timeout: Option<Duration>) -> TimeBudget {
        TimeBudget { begun: Instant::now(), limit: timeout.unwrap_or(self.config().request_timeout) }
    }

    /// Makes a call of the program that embeds this node, which cannot try another node as a client does. So
    /// if the object is halted and a healthy replica can heal it, this waits for that, and retries. `call`
    /// gets the remaining time. A command must be in a session.
    pub(crate) async fn awaiting_healing<T, F>(
        &self,
        on: Option<&str>,
        timeout: Option<Duration>,
        call: impl Fn(Option<Duration>) -> F,
    ) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let budget = self.budget(timeout);
        let mut timeout = timeout;
        let mut unknown_outcome = None;
        loop {
            let error = match call(timeout).await {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };
            let is_failure =
                matches!(error, RequestError::Failed { .. } | RequestError::FailedMeanwhile { .. });
            let halted = self.object(on).ok().filter(|object| is_failure && object.has_failed());
            let is_healed = match halted {
                Some(object) => Box::pin(within(budget.left(), self.heals(object))).await == Some(true),
                None => false,
            };
            if !is_healed {
                return Err(unknown_outcome.unwrap_or(error));
            }
            if matches!(error, RequestError::FailedMeanwhile { .. }) {
                unknown_outcome = Some(error);
            }
            timeout = Some(budget.left());
        }
    }

    /// Waits until a halted object is healed. Returns false once that is not expected any more.
    async fn heals(&self, object: &RunningObject) -> bool {
        tokio::select! {
            biased;
            _ = self.stopped_or_failed() => false,
            () = object.until_healed() => true,
            () = self.objects().until_no_healing_is_expected() => false,
            () = object.until_removed() => false,
        }
    }

    /// Waits until an object's state has `changed`, which returns false if it never will.
    pub(crate) async fn until_changed(
        &self,
        name: &str,
        changed: impl Future<Output = bool>,
    ) -> Result<(), RequestError> {
        let object = self.object(Some(name))?;
        tokio::select! {
            biased;
            _ = self.stopped_or_failed() => Err(self.termination_error()),
            reason = object.until_failed() => Err(halted(object, &reason)),
            true = changed => Ok(()),
            () = object.until_removed() => Err(removed(object)),
        }
    }

    /// Waits until each object has caught up once since the start. Returns one that does not in time.
    pub(super) async fn await_replay(&self, timeout: Duration) -> Option<&RunningObject> {
        let behind = || self.objects().iter().find(|object| !object.has_replayed.load(Ordering::Relaxed));
        let replayed = async {
            while behind().is_some() && self.is_running() {
                timeouts::sleep(REPLAY_CHECK_INTERVAL).await;
            }
        };
        within(timeout, replayed).await;
        behind()
    }

    /// Returns once the objects have applied all commands that were acknowledged before the call. Does not
    /// wait for a slow object: it may never run out of work, and the other parts serve meanwhile.
    pub(super) async fn catch_up_objects(&self, timeout: Duration) -> Result<(), RequestError> {
        let budget = self.budget(Some(timeout));
        for object in self.objects().iter() {
            let options = ReadOptions { timeout: Some(budget.left()), ..ReadOptions::default() };
            tokio::select! {
                biased;
                () = until(|| object.calls.is_slow() || object.has_failed()) => {}
                caught_up = self.pass_query(object.address.nothing(), options) => match caught_up {
                    // The object has as many requests as it may have.
                    Ok(_) | Err(RequestError::Overloaded) => {}
                    Err(error) => return Err(error),
                },
            }
        }
        Ok(())
    }

    /// Waits for a response from the event loop. Returns `None` if the loop is blocked by a hung object.
    pub(super) async fn unless_hung<T>(&self, reply: impl Future<Output = Option<T>>) -> Option<T> {
        if self.objects().is_empty() {
            return reply.await;
        }
        let is_stuck = async {
            timeouts::sleep(HANG_CHECK_INTERVAL).await;
            until(|| self.objects().iter().any(|object| object.calls.hung().is_some())).await;
        };
        tokio::select! {
            biased;
            reply = reply => reply,
            () = is_stuck => None,
        }
    }

    /// Returns the reason of a call that failed with this code, if its object is halted. It tells the caller
    /// whether to wait for this node.
    pub(crate) fn halted_object_reason(&self, on: Option<&str>, code: FailureCode) -> Option<FailureReason> {
        self.object(on).ok().filter(|object| code == FailureCode::Failed && object.has_failed())?;
        let is_healing = self.objects().expects_healing();
        Some(if is_healing { FailureReason::ObjectHealing } else { FailureReason::ObjectHalted })
    }

    /// Explains why the event loop does not respond.
    pub(super) fn explain_unresponsive(&self, failure: Option<&str>) -> Explanation {
        explain::of_unresponsive(&self.config().node_id, failure, self.objects())
    }

    /// Returns the names of the objects whose migration has failed, each with the error.
    pub(crate) async fn failed_upgrades(&self) -> Vec<(String, String)> {
        let response = self.request_report(ReportRequest::FailedUpgrades);
        self.unless_hung(response).await.unwrap_or_default()
    }

    /// Returns why this node's last snapshot has failed. It would have contained every object.
    pub(crate) fn snapshot_problem(&self) -> Option<String> {
        self.shared.snapshots.progress.borrow().problem.clone()
    }

    /// Whether an object has failed, and is halted. The node continues to run: `explain` has the reason,
    /// and a restart with corrected code repairs the object.
    #[must_use]
    pub fn has_failed_object(&self) -> bool {
        self.objects().iter().any(RunningObject::has_failed)
    }

    /// Returns the objects that the node was started with.
    pub(crate) fn objects(&self) -> &RunningObjects {
        &self.shared.objects
    }

    /// Returns the object of this name, or the default object.
    pub(crate) fn object(&self, on: Option<&str>) -> Result<&RunningObject, RequestError> {
        let objects = self.objects();
        let found = on.map_or(objects.default_object(), |name| objects.named(name));
        found.into_iter().try_for_each(check_not_removed)?;
        found.ok_or_else(|| {
            let all = objects.names().map(|names| format!(" with the objects {names}")).unwrap_or_default();
            let (wanted, advice) = match on {
                Some(name) => {
                    let name: String = name.chars().take(80).collect();
                    ("another object", format!("this node has no object {name:?}"))
                }
                None if all.is_empty() => ("a state machine of your own", "use set, get and delete".into()),
                None => ("an object without a name", "name one with `on`".into()),
            };
            RequestError::OtherStateMachine { running: format!("the key-value store{all}: {advice}"), wanted }
        })
    }

    /// Returns the error for a command of the store, which a low level lacks beside a default object.
    pub(super) fn no_store(&self, obstacle: &str) -> RequestError {
        let name = self.objects().default_object().map_or("", RunningObject::name);
        let running =
            format!("only the state machine {name} until all members have this release: {obstacle}");
        RequestError::OtherStateMachine { running, wanted: "the key-value store" }
    }

    /// Checks that a value, command or query is not too large.
    pub(super) fn check_size(&self, what: &'static str, size: usize) -> Result<(), RequestError> {
        let limit = self.config().max_value_bytes;
        if size > limit { Err(RequestError::TooLarge { what, size, limit }) } else { Ok(()) }
    }
}

pub(super) fn check_not_removed(object: &RunningObject) -> Result<(), RequestError> {
    if object.is_removed() { Err(removed(object)) } else { Ok(()) }
}

fn removed(object: &RunningObject) -> RequestError {
    let running = format!("no object {}: it was removed, and its name cannot be used again", object.name());
    RequestError::OtherStateMachine { running, wanted: "a removed object" }
}

pub(super) fn check_not_halted(object: &RunningObject) -> Result<(), RequestError> {
    object.failure().map_or(Ok(()), |reason| Err(halted(object, &reason)))
}

pub(super) fn halted(object: &RunningObject, reason: &str) -> RequestError {
    RequestError::Failed { reason: halt_reason(object, reason) }
}

fn halt_reason(object: &RunningObject, reason: &str) -> String {
    format!("a state machine has failed on this node: it has halted the object {}: {reason}", object.name())
}

/// Returns the error for a command of an object that the cluster does not run yet.
fn not_in_use(object: &RunningObject, obstacle: &str) -> RequestError {
    if object.address.is_default() {
        return RequestError::no_leader(NOT_SENT);
    }
    let running = format!("{} only once all members have it: {obstacle}", object.name());
    RequestError::OtherStateMachine { running, wanted: "a new object" }
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        timeouts::sleep(HANG_CHECK_INTERVAL).await;
    }
}

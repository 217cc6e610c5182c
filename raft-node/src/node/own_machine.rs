//! Commands and queries for a state machine of the user's own, and the choice of its version.

use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_core::access::TokenRole;
use raft_core::replica::Role;
use tokio::time::sleep;

use super::clock::{self, within};
use super::{Explanation, Node, ReadOptions, WriteOptions, explain, session_answer};
use crate::api::Applied;
use crate::api::error::RequestError;
use crate::machine::{Own, Questions, failure, user_command, version_command};

/// How often a node checks whether the cluster can run a higher version, and whether it can name the state
/// machine.
const CHECK_VERSIONS: Duration = Duration::from_millis(200);
const CHECK_NAME: Duration = Duration::from_millis(10);

/// How long the event loop may take for an answer before the state machine is suspected.
const LOOK: Duration = Duration::from_millis(250);

/// The time left for a command that has waited for the name until its deadline.
const LEAST_TIME: Duration = Duration::from_millis(1);

const NOT_SENT: &str = "this node could not catch up with the others in time, so the command was not sent";

/// What a request for a state machine of the user's own needs.
const WANTED: &str = "a state machine of your own";

impl Node {
    /// Proposes a command to the state machine that the node was started with. Any node accepts it and
    /// forwards it to the leader. Returns the state machine's answer, once the command is committed and
    /// applied.
    ///
    /// # Errors
    /// As [`Node::set`]; also `OtherStateMachine` if the node runs the key-value store, and `Invalid` if the
    /// state machine cannot read the command.
    pub async fn propose(&self, command: Bytes, options: WriteOptions) -> Result<Applied, RequestError> {
        let own = self.own()?;
        self.caller.check_role(TokenRole::Write)?;
        self.caller.check_all_keys()?;
        self.check_size("the command", command.len())?;
        let since = own.since.map_or(Ok(1), |since| since(&command)).map_err(RequestError::Invalid)?;
        let options = self.once_at(own, since.max(1), options).await?;
        let outcome = self.commit(user_command(&command), &options).await?;
        Ok(Applied { answer: session_answer(&outcome)?.clone(), revision: outcome.index })
    }

    /// Refuses a command if the cluster runs a version before `since`. Some members could not read it then,
    /// and nothing can remove it from the log.
    ///
    /// Also waits until the log names the state machine, which its first command does. Returns the options
    /// for the rest of the time. A node that finds no leader then says why.
    async fn once_at(
        &self,
        own: &Own,
        since: u32,
        options: WriteOptions,
    ) -> Result<WriteOptions, RequestError> {
        if own.running.current() >= since {
            return Ok(options);
        }
        let patience = options.timeout.unwrap_or(self.config().request_timeout);
        let begun = Instant::now();
        let left = || patience.saturating_sub(begun.elapsed()).max(LEAST_TIME);
        within(patience, own.running.named()).await;
        if since > 1 {
            // This node may be behind.
            let caught_up = self.catch_up(ReadOptions { timeout: Some(left()), ..ReadOptions::default() });
            // Clients would take a timeout for that of a command that was sent.
            caught_up.await.map_err(|error| match error {
                RequestError::ReadTimeout => RequestError::NoLeader { reason: NOT_SENT.to_owned() },
                error => error,
            })?;
            let name = &own.running.name;
            let version = own.running.current();
            if since > version {
                return Err(RequestError::Invalid(format!(
                    "the command needs version {since} of the state machine {name}, and the cluster runs \
                     version {version} until all members have the later code"
                )));
            }
        }
        Ok(WriteOptions { timeout: Some(left()), ..options })
    }

    /// Asks the state machine that the node was started with.
    ///
    /// # Errors
    /// See [`RequestError`]; `OtherStateMachine` if the node runs the key-value store, and `Invalid` if the
    /// state machine cannot answer the question.
    pub async fn query(&self, question: Bytes, options: ReadOptions) -> Result<Bytes, RequestError> {
        let own = self.own()?;
        self.caller.check_all_keys()?;
        self.check_size("the question", question.len())?;
        let answer = match &own.questions {
            None => self.ask_machine(question.clone(), options).await?,
            Some(questions) => self.ask_thread(questions, &question, options).await?,
        };
        failure(&answer).map_or(Ok(answer), |reason| Err(RequestError::Invalid(reason)))
    }

    /// Asks a state machine with a thread of its own, which answers after the replica has allowed the read.
    async fn ask_thread(
        &self,
        questions: &Questions,
        question: &Bytes,
        options: ReadOptions,
    ) -> Result<Bytes, RequestError> {
        let begun = Instant::now();
        let limit = options.timeout.unwrap_or(self.config().request_timeout);
        let (mut asked, numbered) = questions.open(question);
        self.ask_machine(numbered, options).await?;
        let answer = async {
            tokio::select! {
                biased;
                Ok(answer) = &mut asked.answer => Ok(answer),
                _ = self.stopped_or_failed() => Err(self.gone()),
            }
        };
        let answer = within(limit.saturating_sub(begun.elapsed()), answer).await;
        answer.unwrap_or(Err(RequestError::ReadTimeout))
    }

    /// Waits for an answer of the event loop. Returns `None` if that runs a call of the state machine that
    /// hangs.
    pub(super) async fn unless_stuck<T>(&self, answer: impl Future<Output = Option<T>>) -> Option<T> {
        let Some(own) = &self.shared.own else { return answer.await };
        let is_stuck = async {
            loop {
                clock::sleep(LOOK).await;
                if own.running.calls.hung().is_some() {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            answer = answer => answer,
            () = is_stuck => None,
        }
    }

    /// Explains why the event loop does not answer.
    pub(super) fn explain_silence(&self, failure: Option<&str>) -> Explanation {
        let running = self.shared.own.as_ref().map(|own| &*own.running);
        explain::of_silent(&self.config().node_id, failure, running)
    }

    /// Returns the state machine of the user's own.
    pub(crate) fn own(&self) -> Result<&Own, RequestError> {
        self.shared.own.as_ref().ok_or_else(|| RequestError::OtherStateMachine {
            running: "the key-value store: use set, get and delete".to_owned(),
            wanted: WANTED,
        })
    }

    /// Checks that the node runs the key-value store.
    pub(crate) fn check_store(&self) -> Result<(), RequestError> {
        let Some(own) = &self.shared.own else { return Ok(()) };
        let running = format!("the state machine {}: use propose and query", own.running.name);
        Err(RequestError::OtherStateMachine { running, wanted: "the key-value store" })
    }

    /// Checks that a value, command or question is not too large.
    pub(super) fn check_size(&self, what: &'static str, size: usize) -> Result<(), RequestError> {
        let limit = self.config().max_value_bytes;
        if size > limit { Err(RequestError::TooLarge { what, size, limit }) } else { Ok(()) }
    }

    /// Names the state machine in a new log, and raises its version once all members support a higher one.
    /// Returns when the cluster runs the highest version that this node supports.
    pub(super) async fn raise_version(self) {
        let Some(own) = &self.shared.own else { return };
        while own.running.current() < own.running.latest {
            let current = own.running.current();
            sleep(if current == 0 { CHECK_NAME } else { CHECK_VERSIONS }).await;
            if self.is_over() {
                return;
            }
            let version = if current == 0 { Some(1) } else { self.version_of_all() };
            let Some(version) = version.filter(|version| *version > current) else { continue };
            if self.status().await.state == Role::Leader {
                let command = version_command(&own.running.name, version);
                match self.commit(command, &WriteOptions::default()).await {
                    Ok(_) => tracing::info!(version, "the cluster runs this version of {}", own.running.name),
                    Err(error) => tracing::debug!(%error, "the version was not raised"),
                }
            }
        }
    }

    /// Returns the highest version that all members support, if all others are connected.
    fn version_of_all(&self) -> Option<u32> {
        let own = self.shared.own.as_ref()?;
        let others =
            self.members().members.into_iter().filter(|member| member.node_id != self.config().node_id);
        others
            .map(|member| {
                self.links().check_machine(self.links().of(&member.node_id).end?.machine.as_deref()).ok()
            })
            .try_fold(own.running.latest, |least, version| Some(least.min(version?)))
    }
}

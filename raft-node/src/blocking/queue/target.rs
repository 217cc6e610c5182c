//! Carries out the calls of a queue, on a node or through a client.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::events::Outcome;
use crate::blocking::wait::Waiter;
use crate::blocking::{ChangeSource, Failure, Request, Value, WatchRequest};
use crate::client::Client;
use crate::embedded::{LocalClient, MAX_TIMEOUT, Options, parse_key};
use crate::node::Key;
use crate::server::endpoints::in_process::InProcessRequest;

/// A call with one result.
#[derive(Debug)]
pub enum Job {
    /// Sets a key.
    Set {
        /// The key.
        key: String,
        /// Its new value.
        value: Value,
    },
    /// Reads a key.
    Get {
        /// The key.
        key: String,
    },
    /// Proposes a command to a state machine.
    Propose {
        /// Its name, or `None` for the founding object.
        on: Option<String>,
        /// The command.
        command: Bytes,
    },
    /// Asks a state machine.
    Query {
        /// Its name, or `None` for the founding object.
        on: Option<String>,
        /// The question.
        question: Bytes,
    },
    /// Sends a [`Request`] of the HTTP API. A client offers the same ones as a node.
    Request {
        /// The method and the path, such as `POST /api/txn`.
        line: String,
        /// The body, or nothing.
        json: String,
    },
}

impl Job {
    /// Checks what can be checked at once. Returns the key of a set or a get.
    pub(super) fn key(&self) -> Result<Option<Key>, Failure> {
        match self {
            Job::Set { key, .. } | Job::Get { key } => parse_key(key).map(Some),
            Job::Propose { on, .. } | Job::Query { on, .. } if on.as_deref() == Some("") => {
                Err(Failure::bad_request("the name of the state machine is empty: give a name, or none"))
            }
            Job::Propose { .. } | Job::Query { .. } => Ok(None),
            Job::Request { line, json } => {
                InProcessRequest::new(parse(line, json)?)?;
                Ok(None)
            }
        }
    }

    /// About how much memory it holds.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Job::Set { key, value } => key.len() + value.len(),
            Job::Get { key } => key.len(),
            Job::Propose { command: data, .. } | Job::Query { question: data, .. } => data.len(),
            Job::Request { line, json } => line.len() + json.len(),
        }
    }
}

fn parse<'a>(line: &'a str, json: &'a str) -> Result<Request<'a>, Failure> {
    match line.split_once(' ').filter(|(_, path)| path.starts_with('/')) {
        Some(("POST", path)) => Ok(Request::Post { path, json }),
        Some(("GET", path)) if json.is_empty() => Ok(Request::Get { path }),
        Some(("DELETE", path)) if json.is_empty() => Ok(Request::Delete { path }),
        Some((method @ ("GET" | "DELETE"), _)) => {
            Err(Failure::bad_request(format!("a request with {method} has no body: give no JSON")))
        }
        _ => Err(Failure::bad_request(format!(
            "{line:?} is no request: give GET, POST or DELETE and a path, such as \"POST /api/txn\""
        ))),
    }
}

/// What carries out the calls.
#[derive(Clone)]
pub(super) enum Target {
    Node(LocalClient),
    /// A client for the queue's thread, and what tells that the blocking client was stopped.
    Client(Client, Arc<Waiter>),
}

impl Target {
    pub(super) fn time_limit(&self) -> Duration {
        match self {
            Target::Node(calls) => calls.node().config().request_timeout,
            Target::Client(client, _) => client.timeout().min(MAX_TIMEOUT),
        }
    }

    /// Gives up `work` if the client is stopped. A node that stops ends its calls itself.
    pub(super) async fn unless_stopped<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        match self {
            Target::Node(_) => work.await,
            Target::Client(_, waiter) => waiter.unless_stopped(work).await,
        }
    }

    pub(super) async fn carry_out(&self, job: Job, timeout: Duration) -> Result<Outcome, Failure> {
        match self {
            Target::Node(calls) => {
                on_node(calls, job, Options { timeout: Some(timeout), consistency: None }).await
            }
            Target::Client(client, _) => through_client(&client.with_timeout(timeout), job).await,
        }
    }

    pub(super) async fn watch(&self, request: WatchRequest) -> Result<Box<dyn ChangeSource>, Failure> {
        Ok(match self {
            Target::Node(calls) => Box::new(calls.watch(request, Options::default()).await?),
            Target::Client(client, _) => Box::new(client.watch(request).await?),
        })
    }
}

async fn on_node(calls: &LocalClient, job: Job, options: Options) -> Result<Outcome, Failure> {
    Ok(match job {
        Job::Set { key, value } => Outcome::Written(calls.set(&key, value, options).await?.revision),
        Job::Get { key } => calls.get(&key, options).await?.map_or(Outcome::NotSet(key), Outcome::Found),
        Job::Propose { on, command } => {
            Outcome::Answer(calls.propose(on.as_deref(), command, options).await?)
        }
        Job::Query { on, question } => Outcome::Answer(calls.query(on.as_deref(), question, options).await?),
        Job::Request { line, json } => Outcome::Json(calls.request(parse(&line, &json)?, options).await?),
    })
}

async fn through_client(client: &Client, job: Job) -> Result<Outcome, Failure> {
    Ok(match job {
        Job::Set { key, value } => Outcome::Written(client.set_value(&key, value).await?.revision),
        Job::Get { key } => client.get(&key).await?.map_or(Outcome::NotSet(key), Outcome::Found),
        Job::Propose { on, command } => Outcome::Answer(client.propose_on(on.as_deref(), command).await?),
        Job::Query { on, question } => Outcome::Answer(client.query_on(on.as_deref(), question).await?),
        Job::Request { line, json } => Outcome::Json(client.request(parse(&line, &json)?).await?),
    })
}

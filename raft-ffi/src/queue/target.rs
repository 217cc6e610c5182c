//! Carries out the calls of a queue, on a node or through a client.

use std::sync::Arc;

use bytes::Bytes;

use super::events::Outcome;
use crate::blocking::wait::Waiter;
use crate::blocking::{Failure, Request, Value};
use crate::client::Client;
use crate::embedded::parse_key;
use crate::node::{Key, Node};
use crate::server::endpoints::in_process::InProcessRequest;
use crate::store::Store;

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
        /// Its name, or `None` for the default object.
        on: Option<String>,
        /// The command.
        command: Bytes,
    },
    /// Asks a state machine.
    Query {
        /// Its name, or `None` for the default object.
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
    pub(super) async fn execute(self, store: Store) -> Result<Outcome, Failure> {
        Ok(match self {
            Job::Set { key, value } => Outcome::Written(store.set(&key, value).await?.revision),
            Job::Get { key } => store.get(&key).await?.map_or(Outcome::NotSet(key), Outcome::Found),
            Job::Propose { on, command } => Outcome::Answer(store.propose(on.as_deref(), command).await?),
            Job::Query { on, question: query } => Outcome::Answer(store.query(on.as_deref(), query).await?),
            Job::Request { line, json } => Outcome::Json(store.request(parse(&line, &json)?).await?),
        })
    }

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
pub(super) struct Target {
    pub(super) store: Store,
    pub(super) leadership: LeadershipSource,
    /// Reports that the blocking client was stopped. A node that stops ends its calls itself.
    pub(super) waiter: Arc<Waiter>,
}

/// A node reports who leads, and a client has to poll.
#[derive(Clone)]
pub(super) enum LeadershipSource {
    Node(Node),
    Client(Client),
}

impl Target {
    pub(super) fn of_node(node: &crate::blocking::Node) -> Target {
        let leadership = LeadershipSource::Node(node.inner().clone());
        Target { store: node.calls.store(), leadership, waiter: Arc::clone(&node.waiter) }
    }

    pub(super) fn of_client(client: Client, waiter: Arc<Waiter>) -> Target {
        Target { store: client.store(), leadership: LeadershipSource::Client(client), waiter }
    }
}

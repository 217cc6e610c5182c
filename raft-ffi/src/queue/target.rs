//! Carries out the calls of a queue, on a node or through a client.

use std::sync::Arc;

use bytes::Bytes;
use raft_common::wait::Waiter;
use raft_node::blocking::{Failure, Request, Value, check_request};
use raft_node::client::Client;
use raft_node::node::{Key, Node};
use raft_node::store::Store;

use super::events::Outcome;

/// A call with one result.
#[derive(Debug)]
pub(crate) enum Job {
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
    /// Queries a state machine.
    Query {
        /// Its name, or `None` for the default object.
        on: Option<String>,
        /// The query.
        query: Bytes,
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
            Job::Propose { on, command } => Outcome::Response(store.propose(on.as_deref(), command).await?),
            Job::Query { on, query } => Outcome::Response(store.query(on.as_deref(), query).await?),
            Job::Request { line, json } => Outcome::Json(store.request(parse(&line, &json)?).await?),
        })
    }

    /// Checks what can be checked at once. Returns the key of a set or a get.
    pub(super) fn key(&self) -> Result<Option<Key>, Failure> {
        match self {
            Job::Set { key, .. } | Job::Get { key } => {
                Key::new(key).map(Some).map_err(|error| Failure::bad_request(error.to_string()))
            }
            Job::Propose { on, .. } | Job::Query { on, .. } if on.as_deref() == Some("") => {
                Err(Failure::bad_request("the name of the state machine is empty: give a name, or none"))
            }
            Job::Propose { .. } | Job::Query { .. } => Ok(None),
            Job::Request { line, json } => {
                check_request(parse(line, json)?)?;
                Ok(None)
            }
        }
    }

    /// About how much memory it holds.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Job::Set { key, value } => key.len() + value.len(),
            Job::Get { key } => key.len(),
            Job::Propose { command: data, .. } | Job::Query { query: data, .. } => data.len(),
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
    pub(super) fn of_node(node: Node, waiter: Arc<Waiter>) -> Target {
        Target { store: node.store(), leadership: LeadershipSource::Node(node), waiter }
    }

    pub(super) fn of_client(client: Client, waiter: Arc<Waiter>) -> Target {
        Target { store: client.store(), leadership: LeadershipSource::Client(client), waiter }
    }
}

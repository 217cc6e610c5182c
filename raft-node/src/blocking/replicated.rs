//! A blocking node that replicates a Rust type, and a client for the cluster.

use std::marker::PhantomData;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Call, Client, Failure, FailureCode, Node};
use crate::client::ClientConfig;
use crate::machine::{App, Machine, decode, encode};
use crate::settings::config::Config;

/// A node with a copy of an [`App`]. All nodes of the cluster apply the same commands to their copies.
/// Dropping it stops the node.
///
/// ```no_run
/// use raft_node::Config;
/// use raft_node::blocking::{Call, Replicated};
/// # use raft_node::machine::App;
/// # use serde::{Deserialize, Serialize};
/// # #[derive(Default, Serialize, Deserialize)]
/// # struct Counter { value: i64 }
/// # impl App for Counter {
/// #     const NAME: &'static str = "counter";
/// #     type Command = i64;
/// #     type Answer = i64;
/// #     type Question = ();
/// #     type Reply = i64;
/// #     fn apply(&mut self, add: i64) -> i64 { self.value += add; self.value }
/// #     fn query(&self, (): ()) -> i64 { self.value }
/// # }
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let counter = Replicated::start(Config::new("node_0".parse()?, 12000), Counter::default())?;
/// let value = counter.propose(&5, Call::default())?;
/// assert_eq!(counter.query(&(), Call::default())?, value);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Replicated<A> {
    node: Node,
    app: PhantomData<fn() -> A>,
}

impl<A: App> Replicated<A> {
    /// Starts a node. `first` is the state of a new cluster, so it must be the same on every node. If the
    /// data directory has a later state, the node continues from there. Does not wait for a leader.
    ///
    /// # Errors
    /// As [`Node::start`].
    pub fn start(config: Config, first: A) -> Result<Replicated<A>, Failure> {
        Replicated::start_as(config, first.into())
    }

    /// As [`Replicated::start`], but gives the state a thread of its own. The node then continues to lead
    /// even if [`App::apply`], [`App::query`] or a snapshot takes longer than an election timeout. Each
    /// command takes a little longer.
    ///
    /// # Errors
    /// As [`Node::start`].
    pub fn start_on_its_own_thread(config: Config, first: A) -> Result<Replicated<A>, Failure> {
        Replicated::start_as(config, Machine::from(first).on_its_own_thread())
    }

    fn start_as(config: Config, machine: Machine) -> Result<Replicated<A>, Failure> {
        Ok(Replicated { node: Node::start_with(config, machine, Call::default())?, app: PhantomData })
    }

    /// Proposes a command. Returns what [`App::apply`] returned, once a majority has the command on disk and
    /// it is applied. The command is applied only once, even if the node has to send it several times.
    ///
    /// # Errors
    /// See [`FailureCode`]. The command may have been applied only if [`Failure::maybe_happened`] says so.
    /// `BadRequest` if the cluster runs a version before [`App::since`].
    pub fn propose(&self, command: &A::Command, call: Call<'_>) -> Result<A::Answer, Failure> {
        proposed(&self.node.propose(encoded(command)?, call)?)
    }

    /// Asks a question. Returns what [`App::query`] returned.
    ///
    /// # Errors
    /// See [`FailureCode`].
    pub fn query(&self, question: &A::Question, call: Call<'_>) -> Result<A::Reply, Failure> {
        replied(&self.node.query(encoded(question)?, call)?)
    }

    /// Returns the node, for its status, its members and a clean stop.
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.node
    }
}

/// A client of a cluster whose nodes replicate an [`App`]. It needs no node in this process.
///
/// ```no_run
/// use raft_node::blocking::{AppClient, Call};
/// use raft_node::client::ClientConfig;
/// # use raft_node::machine::App;
/// # use serde::{Deserialize, Serialize};
/// # #[derive(Default, Serialize, Deserialize)]
/// # struct Counter { value: i64 }
/// # impl App for Counter {
/// #     const NAME: &'static str = "counter";
/// #     type Command = i64;
/// #     type Answer = i64;
/// #     type Question = ();
/// #     type Reply = i64;
/// #     fn apply(&mut self, add: i64) -> i64 { self.value += add; self.value }
/// #     fn query(&self, (): ()) -> i64 { self.value }
/// # }
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let counter = AppClient::<Counter>::new(ClientConfig::default())?;
/// let value = counter.propose(&5, Call::default())?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct AppClient<A> {
    client: Client,
    app: PhantomData<fn() -> A>,
}

impl<A: App> AppClient<A> {
    /// Creates a client. It connects when it is first used.
    ///
    /// # Errors
    /// As [`Client::new`].
    pub fn new(config: ClientConfig) -> Result<AppClient<A>, Failure> {
        Ok(AppClient { client: Client::new(config)?, app: PhantomData })
    }

    /// As [`Replicated::propose`].
    ///
    /// # Errors
    /// As [`Replicated::propose`].
    pub fn propose(&self, command: &A::Command, call: Call<'_>) -> Result<A::Answer, Failure> {
        proposed(&self.client.propose(encoded(command)?, call)?)
    }

    /// As [`Replicated::query`]. A stale answer comes from any node.
    ///
    /// # Errors
    /// As [`Replicated::query`].
    pub fn query(&self, question: &A::Question, call: Call<'_>) -> Result<A::Reply, Failure> {
        replied(&self.client.query(encoded(question)?, call)?)
    }

    /// Returns the client, for the status of the cluster and its members.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }
}

/// Encodes a command or a question.
fn encoded(text: &impl Serialize) -> Result<Bytes, Failure> {
    encode(text).map_err(Failure::bad_request)
}

/// Decodes the answer to a command. A caller who repeats a command after any other failure would apply it
/// twice.
fn proposed<T: DeserializeOwned>(answer: &Bytes) -> Result<T, Failure> {
    let applied = |reason| format!("the command was applied, but its answer cannot be read: {reason}");
    decode(answer).map_err(|reason| Failure::new(FailureCode::OutcomeUnknown, applied(reason)))
}

/// Decodes the reply to a question.
fn replied<T: DeserializeOwned>(reply: &Bytes) -> Result<T, Failure> {
    let unreadable = |reason| format!("the reply cannot be read: {reason}");
    decode(reply).map_err(|reason| Failure::new(FailureCode::Protocol, unreadable(reason)))
}

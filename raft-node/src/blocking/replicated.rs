//! A blocking node that replicates a Rust type, and a client for the cluster.

use std::marker::PhantomData;
use std::sync::Arc;

use super::wait::AtHome;
use super::{Call, Client, Failure, Node};
use crate::client::ClientConfig;
use crate::embedded::replicated::{self, encoded, name_in, proposed, replied};
use crate::machine::{App, Machine};
use crate::settings::config::Config;

/// A blocking [`Replicated`](crate::Replicated): a node with a copy of an [`App`]. Dropping it stops it.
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
    node: Arc<Node>,
    inner: AtHome<replicated::Replicated<A>>,
}

impl<A: App> Replicated<A> {
    /// Starts a node. `first` is the state of a new cluster, so it must be the same on every node. If the
    /// data directory has a later state, the node continues from there. Does not wait for a leader.
    ///
    /// # Errors
    /// As [`Node::start`].
    pub fn start(config: Config, first: A) -> Result<Replicated<A>, Failure> {
        Replicated::start_with(config, first.into())
    }

    /// As [`Replicated::start`], but gives the state a thread of its own. The node then continues to lead
    /// even if [`App::apply`], [`App::query`] or a snapshot takes longer than an election timeout. Each
    /// command takes a little longer.
    ///
    /// # Errors
    /// As [`Node::start`].
    pub fn start_on_its_own_thread(config: Config, first: A) -> Result<Replicated<A>, Failure> {
        Replicated::start_with(config, Machine::from(first).on_its_own_thread())
    }

    /// Starts a node with several objects, such as `Machine::from(bank).and(shop)`. Returns the first one
    /// that is an `A`. [`Replicated::object`] returns the others. Dropping the last of them stops the node.
    ///
    /// # Errors
    /// As [`Node::start`]; `Config` also if no object is an `A`.
    pub fn start_with(config: Config, machine: Machine) -> Result<Replicated<A>, Failure> {
        let name = name_in::<A>(&machine)?;
        let node = Arc::new(Node::start_with(config, machine, Call::default())?);
        let inner = AtHome::new(replicated::Replicated::of(node.calls.clone(), name));
        Ok(Replicated { node, inner })
    }

    /// Returns another object of the same node: the one named [`App::NAME`].
    ///
    /// # Errors
    /// `OtherStateMachine` if the node has no such object, or if it is of another type.
    pub fn object<B: App>(&self) -> Result<Replicated<B>, Failure> {
        self.object_named(B::NAME)
    }

    /// As [`Replicated::object`], for an object that got its name from [`Machine::named`].
    ///
    /// # Errors
    /// As [`Replicated::object`].
    pub fn object_named<B: App>(&self, name: &str) -> Result<Replicated<B>, Failure> {
        Ok(Replicated { node: Arc::clone(&self.node), inner: AtHome::new(self.inner.object_named(name)?) })
    }

    /// Proposes a command. Returns what [`App::apply`] returned, once a majority has the command on disk and
    /// it is applied. The command is applied only once, even if the node has to send it several times.
    ///
    /// # Errors
    /// See [`FailureCode`](super::FailureCode). The command may have been applied only if
    /// [`Failure::maybe_happened`] says so. `BadRequest` if the cluster runs a version before [`App::since`].
    pub fn propose(&self, command: &A::Command, call: Call<'_>) -> Result<A::Answer, Failure> {
        self.node.waiter.wait(call, self.inner.with(call.options()).propose(command))
    }

    /// Asks a question. Returns what [`App::query`] returned.
    ///
    /// # Errors
    /// See [`FailureCode`](super::FailureCode).
    pub fn query(&self, question: &A::Question, call: Call<'_>) -> Result<A::Reply, Failure> {
        self.node.waiter.wait(call, self.inner.with(call.options()).query(question))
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
    /// The object's name; `None` for the founding object.
    on: Option<String>,
    app: PhantomData<fn() -> A>,
}

impl<A: App> AppClient<A> {
    /// Creates a client. It connects when it is first used.
    ///
    /// # Errors
    /// As [`Client::new`].
    pub fn new(config: ClientConfig) -> Result<AppClient<A>, Failure> {
        Ok(AppClient { client: Client::new(config)?, on: None, app: PhantomData })
    }

    /// Addresses the object of this name, instead of the one that the cluster was founded with.
    #[must_use]
    pub fn on(self, name: impl Into<String>) -> AppClient<A> {
        AppClient { on: Some(name.into()), ..self }
    }

    /// As [`Replicated::propose`].
    ///
    /// # Errors
    /// As [`Replicated::propose`].
    pub fn propose(&self, command: &A::Command, call: Call<'_>) -> Result<A::Answer, Failure> {
        proposed(&self.client.propose_on(self.on.as_deref(), encoded(command)?, call)?)
    }

    /// As [`Replicated::query`]. A stale answer comes from any node.
    ///
    /// # Errors
    /// As [`Replicated::query`].
    pub fn query(&self, question: &A::Question, call: Call<'_>) -> Result<A::Reply, Failure> {
        replied(&self.client.query_on(self.on.as_deref(), encoded(question)?, call)?)
    }

    /// Returns the client, for the status of the cluster and its members.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }
}

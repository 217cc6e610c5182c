//! An async node that replicates a Rust type.

use std::any::type_name;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{LocalClient, Options, Session};
use crate::failure::{Failure, FailureCode};
use crate::machine::{App, Machine, decode, encode};
use crate::node::{Consistency, Node};
use crate::settings::NodeBuilder;
use crate::settings::config::Config;

/// A node with a copy of an [`App`]. All nodes of the cluster apply the same commands to their copies.
/// [The crate's documentation](crate) has an example.
///
/// Clones are cheap and refer to the same node. Dropping the last one stops the node, without waiting for its
/// end. The node runs on dedicated threads, but the calls need a tokio runtime with time enabled.
pub struct Replicated<A> {
    calls: LocalClient,
    /// The object's name.
    name: Arc<str>,
    options: Options,
    running: Arc<StopOnDrop>,
    app: PhantomData<fn() -> A>,
}

/// Stops the node when it is dropped.
struct StopOnDrop(Node);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.begin_stop();
    }
}

impl NodeBuilder {
    /// Starts a node with an [`App`] or several objects. Returns the first one that is an `A`.
    ///
    /// # Errors
    /// As [`Replicated::start_with`].
    pub fn start_replicated<A: App>(&self, machine: impl Into<Machine>) -> Result<Replicated<A>, Failure> {
        let machine = machine.into();
        let name = name_in::<A>(&machine)?;
        Ok(Replicated::of(LocalClient::new(self.start(machine)?), name))
    }
}

impl<A: App> Replicated<A> {
    /// Starts a node. `first` is the state of a new cluster, so it must be the same on every node. If the
    /// data directory has a later state, the node continues from there.
    ///
    /// This blocks while it reads the log. It does not wait for a leader: calls do, and so does
    /// [`Node::ready`].
    ///
    /// # Errors
    /// `Config`, `Listen`, `DataDirectory`, `Damaged` or `System`. Nothing keeps running after an error.
    pub fn start(config: Config, first: A) -> Result<Replicated<A>, Failure> {
        Replicated::start_with(config, Machine::from(first))
    }

    /// As [`Replicated::start`], but gives the state a dedicated thread. The node then continues to lead even
    /// if [`App::apply`], [`App::query`] or a snapshot takes longer than an election timeout. Each command
    /// takes a little longer.
    ///
    /// # Errors
    /// As [`Replicated::start`].
    pub fn start_on_its_own_thread(config: Config, first: A) -> Result<Replicated<A>, Failure> {
        Replicated::start_with(config, Machine::from(first).on_its_own_thread())
    }

    /// Starts a node with several objects, such as `Machine::from(bank).and(shop)`. Returns the first one
    /// that is an `A`. [`Replicated::object`] returns the others.
    ///
    /// # Errors
    /// As [`Replicated::start`]; `Config` also if no object is an `A`.
    pub fn start_with(config: Config, machine: Machine) -> Result<Replicated<A>, Failure> {
        NodeBuilder::new(config).start_replicated(machine)
    }

    /// Takes over a node that has an `A` of this name.
    pub(crate) fn of(calls: LocalClient, name: Arc<str>) -> Replicated<A> {
        let running = Arc::new(StopOnDrop(calls.node().clone()));
        Replicated { calls, name, options: Options::default(), running, app: PhantomData }
    }

    /// Proposes a command, on any node. Returns what [`App::apply`] returned, once a quorum has the command
    /// on disk and it is applied. The command is applied only once, even if the leader changes meanwhile.
    ///
    /// Concurrent commands share disk writes, and may be applied in any order. Dropping the future does not
    /// cancel its command.
    ///
    /// # Errors
    /// See [`FailureCode`]. The command may have been applied only if [`Failure::maybe_happened`] says so.
    /// `BadRequest` if the cluster runs a version before [`App::since`], or if JSON cannot hold the command.
    pub async fn propose(&self, command: &A::Command) -> Result<A::Answer, Failure> {
        let command = encoded(command)?;
        proposed(&self.calls.propose(Some(&self.name), command, self.options).await?)
    }

    /// Runs a query. Returns what [`App::query`] returned, for a state that includes every command that was
    /// acknowledged before the call.
    ///
    /// # Errors
    /// See [`FailureCode`].
    pub async fn query(&self, query: &A::Question) -> Result<A::Reply, Failure> {
        let query = encoded(query)?;
        replied(&self.calls.query(Some(&self.name), query, self.options).await?)
    }
}

impl<A> Replicated<A> {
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
        if !self.node().object(Some(name))?.app.is_some_and(|app| app.is::<B>()) {
            let message = format!("the object {name} is not a {}: name its own type", type_name::<B>());
            return Err(Failure::new(FailureCode::OtherStateMachine, message));
        }
        let Replicated { calls, options, running, .. } = self.clone();
        Ok(Replicated { calls, name: name.into(), options, running, app: PhantomData })
    }

    /// Returns a clone whose calls have this timeout instead of [`Config::request_timeout`].
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Replicated<A> {
        self.with(Options { timeout: Some(timeout), ..self.options })
    }

    /// Returns a clone whose queries have this consistency. With [`Consistency::Stale`], the node answers
    /// from its copy, which may be old, and needs no leader.
    #[must_use]
    pub fn with_consistency(&self, consistency: Consistency) -> Replicated<A> {
        self.with(Options { consistency: Some(consistency), ..self.options })
    }

    pub(crate) fn with(&self, options: Options) -> Replicated<A> {
        Replicated {
            calls: self.calls.clone(),
            name: Arc::clone(&self.name),
            options,
            running: Arc::clone(&self.running),
            app: PhantomData,
        }
    }

    /// Returns the calls on the store, and on objects that are no [`App`]. They have this one's timeout and
    /// consistency, and their writes are applied once, too.
    #[must_use]
    pub fn session(&self) -> Session {
        Session { calls: self.calls.clone(), options: self.options }
    }

    /// Returns the typed interface to the key-value store, with this handle's timeout and consistency.
    #[must_use]
    pub fn store(&self) -> crate::store::Store {
        self.session().store()
    }

    /// Returns the node, for its leader, its status, its metrics and its members.
    #[must_use]
    pub fn node(&self) -> &Node {
        self.calls.node()
    }

    /// Releases the node's locks, transfers leadership, stops the node, and waits until its port and its
    /// data directory are free. Stopping it twice does nothing.
    pub async fn stop(&self) {
        self.node().stop().await;
        self.node().join_threads().await;
    }
}

impl<A> Clone for Replicated<A> {
    fn clone(&self) -> Replicated<A> {
        self.with(self.options)
    }
}

impl<A> fmt::Debug for Replicated<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replicated").field("node_id", &self.node().config().node_id).finish_non_exhaustive()
    }
}

/// Returns the name of the first object that is an `A`.
pub(crate) fn name_in<A: App>(machine: &Machine) -> Result<Arc<str>, Failure> {
    machine.name_of::<A>().map(Arc::from).ok_or_else(|| {
        let message = format!("no object is a {}: add one with Machine::and", type_name::<A>());
        Failure::new(FailureCode::Config, message)
    })
}

/// Encodes a command or a query.
pub(crate) fn encoded<T: Serialize + DeserializeOwned>(text: &T) -> Result<Bytes, Failure> {
    encode(text).map_err(Failure::bad_request)
}

/// Decodes the answer to a command. A caller who retries a command after any other failure would apply it
/// twice.
pub(crate) fn proposed<T: DeserializeOwned>(result: &Bytes) -> Result<T, Failure> {
    let applied = |reason| format!("the command was applied, but its answer cannot be read: {reason}");
    decode(result).map_err(|reason| Failure::new(FailureCode::OutcomeUnknown, applied(reason)))
}

/// Decodes the reply to a query.
pub(crate) fn replied<T: DeserializeOwned>(reply: &Bytes) -> Result<T, Failure> {
    let unreadable = |reason| format!("the reply cannot be read: {reason}");
    decode(reply).map_err(|reason| Failure::new(FailureCode::Protocol, unreadable(reason)))
}

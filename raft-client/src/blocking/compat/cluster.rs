//! Everything that both a node and a client can do, as one trait.

use std::time::Duration;

use bytes::Bytes;

use crate::blocking::{Administration, Call, Client, Failure, FailureCode, Requests, Store};

/// Superseded by [`BlockingStore`](crate::blocking::BlockingStore).
/// A cluster, reached through a node in this process or through a client. Code that takes a `dyn Cluster`
/// works with both.
#[doc(hidden)]
pub trait Cluster: Store + Administration + Requests + Send + Sync {
    /// As [`Client::propose`].
    ///
    /// # Errors
    /// As [`Client::propose`].
    fn propose(&self, command: Bytes, call: Call<'_>) -> Result<Bytes, Failure>;

    /// As [`Client::query`].
    ///
    /// # Errors
    /// As [`Client::propose`].
    fn query(&self, query: Bytes, call: Call<'_>) -> Result<Bytes, Failure>;

    /// As [`Client::propose_on`]. The default knows only the default object.
    ///
    /// # Errors
    /// As [`Client::propose`].
    fn propose_on(&self, on: Option<&str>, command: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        check_unnamed(on)?;
        self.propose(command, call)
    }

    /// As [`Client::query_on`]. The default knows only the default object.
    ///
    /// # Errors
    /// As [`Client::propose`].
    fn query_on(&self, on: Option<&str>, query: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        check_unnamed(on)?;
        self.query(query, call)
    }

    /// Returns the time limit of calls that have none.
    fn time_limit(&self) -> Duration;
}

fn check_unnamed(on: Option<&str>) -> Result<(), Failure> {
    let Some(name) = on else { return Ok(()) };
    Err(Failure::new(FailureCode::OtherStateMachine, format!("this cluster has no object {name:?}")))
}

impl Cluster for Client {
    fn propose(&self, command: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.propose(command, call)
    }

    fn query(&self, query: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.query(query, call)
    }

    fn propose_on(&self, on: Option<&str>, command: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.propose_on(on, command, call)
    }

    fn query_on(&self, on: Option<&str>, query: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.query_on(on, query, call)
    }

    fn time_limit(&self) -> Duration {
        self.inner().timeout()
    }
}

impl Client {
    /// Superseded by [`BlockingStore::propose`](crate::blocking::BlockingStore::propose).
    /// Proposes a command to the state machine that the cluster was founded with, and returns its result. The
    /// client's own retries apply the command only once.
    #[doc(hidden)]
    pub fn propose(&self, command: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.propose_on(None, command, call)
    }

    /// Superseded by [`BlockingStore::propose`](crate::blocking::BlockingStore::propose).
    /// As [`Client::propose`], to the object of this name. `None` stands for the default object.
    #[doc(hidden)]
    pub fn propose_on(&self, on: Option<&str>, command: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.wait(call, async |client| client.propose_command(on, command).await)
    }

    /// Superseded by [`BlockingStore::query`](crate::blocking::BlockingStore::query).
    /// Queries the state machine that the cluster was founded with.
    #[doc(hidden)]
    pub fn query(&self, query: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.query_on(None, query, call)
    }

    /// Superseded by [`BlockingStore::query`](crate::blocking::BlockingStore::query).
    /// As [`Client::query`], but queries the object of this name. `None` stands for the default object.
    #[doc(hidden)]
    pub fn query_on(&self, on: Option<&str>, query: Bytes, call: Call<'_>) -> Result<Bytes, Failure> {
        self.wait(call, async |client| client.send_query(on, query).await)
    }
}

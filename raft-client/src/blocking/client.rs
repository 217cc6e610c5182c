//! The blocking client.

use std::sync::Arc;

use raft_common::call::Options;
use raft_common::wait::{ProcessLocal, Waiter};

use super::{BlockingStore, Call, Failure};
use crate::client::{self, ClientConfig, ClientTls, CreatedToken, Credentials, NewToken, RevokedToken};

/// A blocking [`client::Client`].
#[derive(Debug)]
pub struct Client {
    client: ProcessLocal<client::Client>,
    /// For C's queues, whose calls end when the client is stopped.
    #[doc(hidden)]
    pub waiter: Arc<Waiter>,
    store: BlockingStore,
}

impl Client {
    /// Creates a client. It connects when it is first used.
    ///
    /// # Errors
    /// `BadRequest` if there is no endpoint, an endpoint is not `HOST:PORT`, or the timeout is zero.
    pub fn new(config: ClientConfig) -> Result<Client, Failure> {
        Client::of(client::Client::new(config)?)
    }

    /// Creates a client that uses TLS with all endpoints that do not begin with `http://`.
    ///
    /// # Errors
    /// As [`Client::new`]; `BadRequest` too if a file cannot be used.
    pub fn with_tls(config: ClientConfig, tls: &ClientTls) -> Result<Client, Failure> {
        Client::of(client::Client::with_tls(config, tls)?)
    }

    /// Creates a client with these credentials.
    ///
    /// # Errors
    /// As [`Client::with_tls`].
    pub fn with_credentials(config: ClientConfig, credentials: Credentials) -> Result<Client, Failure> {
        Client::of(client::Client::with_credentials(config, credentials)?)
    }

    fn of(client: client::Client) -> Result<Client, Failure> {
        let waiter = Arc::new(Waiter::new(true)?);
        let store = BlockingStore::new(client.store(), Arc::clone(&waiter));
        Ok(Client { client: ProcessLocal::new(client), waiter, store })
    }

    /// Returns the typed interface to the store. It may outlive the client.
    #[must_use]
    pub fn store(&self) -> BlockingStore {
        self.store.clone()
    }

    /// Returns the async client that this one uses.
    #[must_use]
    pub fn inner(&self) -> &client::Client {
        &self.client
    }

    /// Cancels the calls in flight, including those of watchers: they fail with `Interrupted`. Later calls
    /// fail with `ShuttingDown`.
    pub fn stop(&self) {
        self.waiter.stop();
    }

    /// Blocks until `work` is done. It gets an async client with the options of `call`.
    ///
    /// # Errors
    /// Those of the async client; also see [`Call::interrupted`].
    pub fn wait<T>(
        &self,
        call: Call<'_>,
        work: impl AsyncFnOnce(client::Client) -> Result<T, client::ClientError>,
    ) -> Result<T, Failure> {
        let client = self.client.with_options(Options::from_call(call))?;
        self.waiter.wait(call, async { work(client).await.map_err(Failure::from) })
    }

    /// Creates an access token. If it fails with `OutcomeUnknown`, revoke the token and create it again: only
    /// the response has the secret.
    ///
    /// # Errors
    /// See [`FailureCode`](super::FailureCode); `Conflict` if the name is taken.
    pub fn add_token(&self, token: &NewToken, call: Call<'_>) -> Result<CreatedToken, Failure> {
        self.wait(call, async |client| client.add_token(token).await)
    }

    /// Returns the document of `GET /api/tokens`.
    ///
    /// # Errors
    /// See [`FailureCode`](super::FailureCode).
    pub fn tokens(&self, call: Call<'_>) -> Result<String, Failure> {
        self.wait(call, async |client| client.document("/api/tokens").await)
    }

    /// Revokes an access token.
    ///
    /// # Errors
    /// See [`FailureCode`](super::FailureCode).
    pub fn revoke_token(&self, name: &str, call: Call<'_>) -> Result<RevokedToken, Failure> {
        self.wait(call, async |client| client.revoke_token(name).await)
    }
}

//! Sends requests with the client of `raft-node`. Its calls in flight share a connection.

use std::time::Duration;

use raft_bench::args::{Args, Operation};
use raft_bench::load::Caller;
use raft_bench::values::{ValueGenerator, key};
use raft_node::client::{Client, ClientConfig, ClientTls, Credentials};
use raft_node::store::{Store, Value};
use raft_node::{Failure, FailureCode};

/// One of the callers that share a client.
pub(crate) struct RaftCaller {
    store: Store,
    operation: Operation,
    values: ValueGenerator,
}

impl RaftCaller {
    /// Creates the client, and returns a factory of its callers.
    ///
    /// # Errors
    /// If the client refuses the endpoints or the CA certificate.
    pub(crate) fn sharing_a_client(args: &Args) -> Result<impl Fn(Operation, u64) -> RaftCaller, String> {
        let config = ClientConfig {
            endpoints: args.endpoints.iter().map(ToString::to_string).collect(),
            timeout: args.timeout.max(Duration::from_millis(1)),
            ..ClientConfig::default()
        };
        let tls = args.authority.clone().map(|ca| ClientTls { ca, identity: None });
        let client = Client::with_credentials(config, Credentials { tls, token: None });
        let client = client.map_err(|error| error.to_string())?;
        let args = args.clone();
        Ok(move |operation, n| {
            let values = ValueGenerator::of_caller(&args, operation, n);
            RaftCaller { store: client.store(), operation, values }
        })
    }
}

impl Caller for RaftCaller {
    async fn call(&mut self, number: u64) -> Result<(), String> {
        let key = key(number);
        if self.operation == Operation::Put {
            self.values.renew();
            let value = self.values.value().to_owned();
            return self.store.set(&key, Value::Bytes(value.into())).await.map(drop).map_err(name);
        }
        let item = self.store.get(&key).await.map_err(name)?;
        match item.map(|item| item.value) {
            Some(Value::Bytes(value)) if value.len() == self.values.value().len() => Ok(()),
            _ => Err("an answer without the value".to_owned()),
        }
    }
}

/// Returns what an error is counted as.
fn name(failure: Failure) -> String {
    match failure.code {
        FailureCode::OutcomeUnknown => "timeout".to_owned(),
        code => code.as_str().to_owned(),
    }
}

//! Executes the coordination commands.

use std::ffi::OsStr;
use std::path::Path;

use raft_common::lock::holder::process_name;
use raft_node::FailureCode;
use raft_node::client::Client;
use raft_node::store::{self, Keys, Op, OperationResult, Request, Store};

use super::args::{CoordinationCommand, OutputFormat, RequestOptions};
use super::stdio::{fail_with_json, print, read_document};
use super::value_type::ValueType;
use super::{format, leases, lock, queues, watch};
use crate::failure::{EXIT_USAGE, Failure};
use crate::path_expansion;

/// Executes a coordination command.
pub(super) async fn execute(
    client: &Client,
    command: CoordinationCommand,
    options: RequestOptions,
) -> Result<(), Failure> {
    let store = &client.store();
    match command {
        CoordinationCommand::Incr { key, by } => increment(store, &key, by, options.output()).await,
        CoordinationCommand::Queue { command } => queues::execute(store, command, options.output()).await,
        CoordinationCommand::Txn { file, fail } => transact(store, &file, fail).await,
        CoordinationCommand::Lease { command } => leases::execute(store, command, options.output).await,
        CoordinationCommand::Lock { name, hold } => {
            // Programs read this text as the leader's value.
            lock::hold(store, &name, process_name(), hold, options).await
        }
        CoordinationCommand::Elect { name, value, hold } => {
            lock::hold(store, &name, value, hold, options).await
        }
        CoordinationCommand::Watch { keys, key, since, command } => {
            let keys = key.map_or_else(|| store::prefix(keys.prefix()), |key| Keys::One(key.into()));
            watch::run(client, keys, since, &command, options.output()).await
        }
    }
}

async fn increment(store: &Store, key: &str, by: i64, output: OutputFormat) -> Result<(), Failure> {
    let failure = match store.write_if(Vec::new(), Op::increment(key, by)).await {
        Ok((OperationResult::Incremented { value, written }, revision)) => {
            return print(&format::incremented(key, value, revision.0, &written, output));
        }
        Ok(_) => unreachable!("a result has the kind of its operation"),
        Err(failure) => failure,
    };
    if failure.code == FailureCode::Conflict
        && let Ok(Some(item)) = store.get(key).await
        && ValueType::of(&item.value) != ValueType::Json
    {
        return Err(Failure::from(failure).with_note("use set --json"));
    }
    Err(failure.into())
}

/// Runs a transaction. Its input and output are the JSON of the HTTP API, which unlike a typed transaction
/// can be nested, so both pass through unchanged.
async fn transact(store: &Store, source: &OsStr, must_succeed: bool) -> Result<(), Failure> {
    #[derive(serde::Deserialize)]
    struct Response {
        succeeded: bool,
    }
    let json = match source.to_str() {
        Some(json) if json.starts_with('{') && !Path::new(json).exists() => json.to_owned(),
        Some(path) => read_document(&path_expansion::parse(path).map_err(Failure::usage)?)?,
        None => read_document(Path::new(source))?,
    };
    let response = store.request(Request::Post { path: "/api/txn", json: &json }).await?;
    if let Some(failure) = omitted_read(&response) {
        // The exit codes for an unknown outcome and for a failed condition would invite a retry.
        return fail_with_json(OutputFormat::Json, response, Failure::of_call(EXIT_USAGE, &failure));
    }
    if must_succeed && !serde_json::from_str(&response).is_ok_and(|Response { succeeded }| succeeded) {
        let failure = Failure::general("a condition of the transaction does not hold");
        return fail_with_json(OutputFormat::Json, response, failure);
    }
    print(&format::json_line(response))
}

/// The result of a transaction or of one of its operations, as far as [`omitted_read`] needs it.
#[derive(serde::Deserialize)]
struct ResultOutline {
    results: Option<Vec<ResultOutline>>,
    /// Only a read has this field.
    more: Option<bool>,
    #[serde(default)]
    items: Vec<serde::de::IgnoredAny>,
}

impl ResultOutline {
    /// Whether the test holds for one of the operations, also in nested transactions.
    fn any(&self, test: fn(&ResultOutline) -> bool) -> bool {
        match &self.results {
            Some(results) => results.iter().any(|result| result.any(test)),
            None => test(self),
        }
    }
}

/// Returns the failure for a transaction's response that lacks a read because of its size.
fn omitted_read(response: &str) -> Option<raft_node::Failure> {
    if response.len() < raft_node::core::kv::Store::PAGE_BYTES {
        return None;
    }
    let outline: ResultOutline = serde_json::from_str(response).ok()?;
    let is_omitted = outline.any(|result| result.more == Some(true) && result.items.is_empty());
    is_omitted.then(|| raft_common::failure::omitted_read(outline.any(|result| result.more.is_none())))
}

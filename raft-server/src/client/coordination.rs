//! Executes the coordination commands. Conditional writes, transactions and leases send the JSON of the HTTP
//! API.

use std::time::Duration;

use raft_node::client::{self, Client, ClientError, Request};
use raft_node::kv::Keys;
use raft_node::operations::ResultKind;
use raft_node::value::{BytesAs, string_to_json, to_json};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::args::{CoordinationCommand, LeaseCommand, OutputFormat, SetOptions};
use super::execute::{InputValue, print, read_stdin};
use super::{format, lock, watch};
use crate::failure::{EXIT_FAILURE, Failure};

/// Executes a coordination command.
pub(super) async fn execute(
    client: &Client,
    command: CoordinationCommand,
    output: OutputFormat,
) -> Result<(), Failure> {
    match command {
        CoordinationCommand::KeyOperation(update) => {
            let response = post(client, &update.path, &update.body.to_string()).await?;
            print(&match update.gives {
                ResultKind::Written => format::fields(&response, output, format::WRITE_RESULT_FIELDS),
                ResultKind::Number => format::number(&response, output),
            })
        }
        CoordinationCommand::Txn { file } => print(&format::line(transact(client, &file).await?)),
        CoordinationCommand::Lease { command } => print(&format::line(lease(client, command).await?)),
        CoordinationCommand::Lock { name, hold } => lock::hold(client, &name, Value::Null, hold).await,
        CoordinationCommand::Elect { name, value, hold } => {
            lock::hold(client, &name, value.into(), hold).await
        }
        CoordinationCommand::Watch { prefix, key, since, command } => {
            let keys = key.map_or_else(
                || Keys::starting_with(prefix.unwrap_or_default().as_bytes()),
                |key| Keys::One(key.into()),
            );
            watch::run(client, keys, since, &command, output).await
        }
    }
}

impl SetOptions {
    /// Whether the write has no conditions and no lease.
    pub(super) fn is_plain(&self) -> bool {
        let SetOptions { json: _, bytes: _, if_absent, if_revision, if_value, ttl, lease } = self;
        !if_absent && if_revision.is_none() && if_value.is_none() && ttl.is_none() && lease.is_none()
    }
}

/// Sets a key under conditions, or with a lease.
pub(super) async fn set(
    client: &Client,
    key: &str,
    value: InputValue,
    change: SetOptions,
) -> Result<String, Failure> {
    let SetOptions { json, bytes, if_absent, if_revision, if_value, ttl, lease } = change;
    let compared =
        if_value.map(|value| raw_json("--if-value", InputValue::of(value, json, bytes))).transpose()?;
    let test = object([
        ("absent", if_absent.then(|| "true".to_owned())),
        ("revision", if_revision.map(|revision| revision.to_string())),
        // `equal` also compares objects that look like a comparison.
        ("value", compared.map(|value| format!("{{\"equal\":{value}}}"))),
    ]);
    let body = object([
        ("key", Some(string_to_json(key))),
        ("value", Some(raw_json("the value", value)?.to_string())),
        ("if", Some(test).filter(|test| test != "{}")),
        ("ttl_ms", ttl.map(|ttl| millis(ttl).to_string())),
        ("lease", lease.map(|lease| lease.to_string())),
    ]);
    post(client, "/api/set", &body).await
}

/// Joins the fields that are there to a JSON object. It joins texts: a number in a `Value` could lose digits.
fn object<const N: usize>(fields: [(&str, Option<String>); N]) -> String {
    let given = fields.into_iter().filter_map(|(name, json)| Some(format!("\"{name}\":{}", json?)));
    format!("{{{}}}", given.collect::<Vec<_>>().join(","))
}

/// Returns a value as JSON, with its exact text.
fn raw_json(what: &str, value: InputValue) -> Result<Box<RawValue>, Failure> {
    let text = match value {
        InputValue::Json(text) => text,
        InputValue::Bytes(data) => to_json(&client::Value::Bytes(data.into()), BytesAs::Base64),
    };
    RawValue::from_string(text).map_err(|error| Failure::usage(format!("{what} is not JSON: {error}")))
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

async fn post(client: &Client, path: &str, body: &str) -> Result<String, Failure> {
    client.request(Request::Post { path, json: body }).await.map_err(with_current_state)
}

async fn get(client: &Client, path: &str) -> Result<String, Failure> {
    Ok(client.request(Request::Get { path }).await?)
}

/// Adds the key's current state to the error of a condition that does not hold.
fn with_current_state(error: ClientError) -> Failure {
    match &error {
        ClientError::ConditionFailed { current, .. } if current == "null" => {
            Failure::new(EXIT_FAILURE, "the condition does not hold: the key is not set")
        }
        ClientError::ConditionFailed { current, .. } => {
            Failure::new(EXIT_FAILURE, format!("the condition does not hold: the key is {current}"))
        }
        _ => error.into(),
    }
}

/// Deletes all keys with a prefix.
pub(super) async fn delete_all(client: &Client, prefix: &str) -> Result<String, Failure> {
    post(client, "/api/delete", &json!({ "prefix": prefix }).to_string()).await
}

/// Runs the transaction in a file; `-` is stdin.
async fn transact(client: &Client, file: &std::path::Path) -> Result<String, Failure> {
    let data = if file.as_os_str() == "-" {
        read_stdin()?
    } else {
        std::fs::read(file)
            .map_err(|error| Failure::usage(format!("cannot read {}: {error}", file.display())))?
    };
    let text = match raft_node::text::marked(&data) {
        Some(text) => text.into_owned(),
        None => String::from_utf8(data).map_err(|_| Failure::usage("the transaction is not UTF-8"))?,
    };
    post(client, "/api/txn", &text).await
}

/// Executes a command on leases.
async fn lease(client: &Client, command: LeaseCommand) -> Result<String, Failure> {
    match command {
        LeaseCommand::Grant { ttl, id } => {
            post(client, "/api/leases", &json!({ "ttl_ms": millis(ttl), "lease": id }).to_string()).await
        }
        LeaseCommand::Keep { id } => post(client, &format!("/api/leases/{id}/keep"), "{}").await,
        LeaseCommand::Revoke { id } => {
            Ok(client.request(Request::Delete { path: &format!("/api/leases/{id}") }).await?)
        }
        LeaseCommand::List { id: Some(id) } => get(client, &format!("/api/leases/{id}")).await,
        LeaseCommand::List { id: None } => get(client, "/api/leases").await,
    }
}

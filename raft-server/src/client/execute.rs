//! Executes one command of the client, and prints the result on stdout.

use std::io::{IsTerminal, Read, Write};
use std::time::Duration;

use raft_node::client::{Client, Request};
use raft_node::config::MAX_VALUE_BYTES;
use raft_node::machine::Bytes;
use raft_node::store::{self, Op, OperationResult, Store, Value};
use raft_node::text;
use raft_node::value::{from_json, string_to_json};
use serde_json::value::RawValue;

use super::args::{ClientCommand, MembersAction, OutputFormat, ProbeKind, RequestOptions, SetOptions};
use super::{binary_keys, coordination, demo, escape, format, history, members, recording, status, tokens};
use crate::failure::{EXIT_FAILURE, Failure};

/// The kind of stdout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StdoutKind {
    /// Any file, pipe or terminal. Results are written unchanged.
    Plain,
    /// A terminal with a prompt. The prompt must start on a new line.
    Prompted,
}

/// Executes one command.
///
/// # Errors
/// When the key does not exist, the command is invalid, or the cluster does not respond.
pub(super) async fn execute(
    client: &Client,
    command: ClientCommand,
    options: RequestOptions,
    stdout_kind: StdoutKind,
) -> Result<(), Failure> {
    let output = options.output();
    let store = &client.store();
    match command {
        ClientCommand::Set { key, value, change } => {
            let value = read_value(value, change.json, change.bytes)?;
            print(&set(store, &key, value, change, output).await?)
        }
        ClientCommand::Get { key, base64: true, details, raw } => {
            binary_keys::get(client, &key, details || output == OutputFormat::Json, raw).await
        }
        ClientCommand::Delete { key: Some(key), base64: true, .. } => {
            binary_keys::delete(client, &key, output).await
        }
        ClientCommand::Get { key, details: true, .. } => get_details(client, &key).await,
        ClientCommand::Get { key, raw, .. } => get(store, &key, raw, output, stdout_kind).await,
        ClientCommand::Delete { prefix, all, .. } if all || prefix.is_some() => {
            delete_prefix(store, &prefix.unwrap_or_default(), output).await
        }
        ClientCommand::Delete { key, .. } => {
            let key = key.unwrap_or_default();
            let deleted = store.delete(&key).await?;
            print(&format::deleted(&key, deleted, output))?;
            if deleted.deleted { Ok(()) } else { Err(not_found(&key)) }
        }
        ClientCommand::CoordinationCommand(command) => coordination::execute(store, command, output).await,
        ClientCommand::Keys { prefix } => {
            binary_keys::list(client, &prefix.unwrap_or_default(), output).await
        }
        ClientCommand::Propose { command, on, bytes } => {
            let response = store.propose(on.as_deref(), read_text("the command", command, bytes)?).await?;
            print(&format::state_machine_result(response, output))
        }
        ClientCommand::Query { query, on, bytes } => {
            let response = store.query(on.as_deref(), read_text("the query", query, bytes)?).await?;
            print(&format::state_machine_result(response, output))
        }
        ClientCommand::Status => status::status(client, output).await,
        ClientCommand::SafeToStop { nodes } => status::safe_to_stop(client, &nodes, output).await,
        ClientCommand::Probe { health } => probe(client, health).await,
        ClientCommand::Why => status::why(client, output).await,
        ClientCommand::History { all } => print(&history::show(&client.histories().await?, all, output)?),
        ClientCommand::Transfer { node } => {
            print(&format::transferred(&client.transfer(node.as_deref()).await?, output))
        }
        ClientCommand::RemoveObject { name } => remove_object(client, &name, output).await,
        ClientCommand::Snapshot => {
            let client = client.with_timeout(options.timeout_or(LONG_TIMEOUT));
            print(&format::snapshot(client.snapshot().await?, output))
        }
        ClientCommand::Members { change: None | Some(MembersAction::List) } => {
            print(&format::members(&client.members().await?, output))
        }
        ClientCommand::Members { change: Some(MembersAction::Change(change)) } => {
            let client = client.with_timeout(options.timeout_or(LONG_TIMEOUT));
            print(&members::change(&client, change, output).await?)
        }
        ClientCommand::Tokens { command } => tokens::execute(client, command, output).await,
        ClientCommand::Record { file } => print(&recording::fetch(client, file, output).await?),
        ClientCommand::Demo => match output {
            OutputFormat::Text => demo::run(client, options.timeout()).await,
            OutputFormat::Json => Err(Failure::usage("the demo prints only text: it has no --output json")),
        },
    }
}

async fn remove_object(client: &Client, name: &str, output: OutputFormat) -> Result<(), Failure> {
    client.remove_object(name).await?;
    print(&format::either(output, format!("removed {name}"), serde_json::json!({ "success": true })))
}

async fn get_details(client: &Client, key: &str) -> Result<(), Failure> {
    let row = client.row(key).await?;
    print(&format::line(row.as_deref().unwrap_or("null")))?;
    row.map(|_| ()).ok_or_else(|| not_found(key))
}

/// Probes the node's health, and prints the response.
async fn probe(client: &Client, health: ProbeKind) -> Result<(), Failure> {
    let path = if health == ProbeKind::Live { "/livez" } else { "/readyz" };
    print(&format::line(client.request(Request::Get { path }).await?))
}

/// Reads a key and prints its value.
async fn get(
    store: &Store,
    key: &str,
    raw: bool,
    output: OutputFormat,
    stdout_kind: StdoutKind,
) -> Result<(), Failure> {
    if raw && output == OutputFormat::Json {
        return Err(Failure::usage("--raw prints only the value: it cannot be used with --output json"));
    }
    let item = store.get(key).await?;
    let mut text = match &item {
        Some(item) if raw => format::raw(&item.value),
        item => format::item(key, item.as_ref(), output),
    };
    if stdout_kind == StdoutKind::Prompted && text.last().is_some_and(|last| *last != b'\n') {
        text.push(b'\n');
    }
    print(&text)?;
    item.map(|_| ()).ok_or_else(|| not_found(key))
}

/// Sets a key, and returns the result for stdout.
async fn set(
    store: &Store,
    key: &str,
    value: InputValue,
    change: SetOptions,
    output: OutputFormat,
) -> Result<Vec<u8>, Failure> {
    let value = value.parse("the value")?;
    Ok(match change.parse()? {
        Some(options) => format::written_in_detail(key, store.set_with(key, value, options).await?, output),
        None => format::written(key, store.set(key, value).await?.revision.0, output),
    })
}

async fn delete_prefix(store: &Store, prefix: &str, output: OutputFormat) -> Result<(), Failure> {
    let (result, revision) = store.write_if(Vec::new(), Op::delete(store::prefix(prefix))).await?;
    let OperationResult::Deleted { count, .. } = result else { unreachable!("it was a delete") };
    print(&format::deleted_prefix(prefix, count, revision.0, output))
}

/// The default timeout for membership changes and snapshots. They can take long, because a new member has to
/// catch up and the store may be large.
const LONG_TIMEOUT: Duration = Duration::from_secs(60);

/// A value from the command line or stdin.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum InputValue {
    Json(String),
    Bytes(Vec<u8>),
}

impl InputValue {
    /// Returns the value with its exact text. `what` names it in errors.
    pub(super) fn parse(self, what: &str) -> Result<Value, Failure> {
        match self {
            InputValue::Bytes(data) => Ok(Value::Bytes(data.into())),
            InputValue::Json(text) => match RawValue::from_string(text) {
                Ok(json) => Ok(Value::Json(json.get().to_owned().into())),
                Err(error) => Err(Failure::usage(format!("{what} is not JSON: {error}"))),
            },
        }
    }

    /// Interprets an argument, which is a string unless the options say otherwise.
    pub(super) fn of(text: String, json: bool, bytes: bool) -> InputValue {
        match (json, bytes) {
            (_, true) => InputValue::Bytes(text.into_bytes()),
            (true, false) => InputValue::Json(text),
            (false, false) => InputValue::Json(string_to_json(&text)),
        }
    }
}

/// Reads VALUE. `-` reads it from stdin, where anything that is not UTF-8 counts as bytes.
fn read_value(value: String, json: bool, bytes: bool) -> Result<InputValue, Failure> {
    match (value.as_str(), bytes) {
        ("-", true) => read_stdin().map(InputValue::Bytes),
        ("-", false) => read_data(read_stdin()?, json),
        _ => Ok(InputValue::of(value, json, bytes)),
    }
}

/// Reads a command or query for a state machine. It is JSON unless the option says otherwise. `-` reads it
/// from stdin.
fn read_text(what: &str, text: String, bytes: bool) -> Result<Bytes, Failure> {
    let json = match read_value(text, true, bytes)? {
        InputValue::Bytes(data) => return Ok(data.into()),
        InputValue::Json(text) => text,
    };
    match from_json(&json) {
        Ok(_) => Ok(json.trim().to_owned().into()),
        Err(error) => Err(Failure::usage(format!("{what} {error}: {json}"))),
    }
}

/// Decodes text that has a byte-order mark. Other data is text if it is UTF-8, and otherwise bytes.
fn read_data(data: Vec<u8>, json: bool) -> Result<InputValue, Failure> {
    let data = match text::marked(&data) {
        Some(text) => text.into_owned().into_bytes(),
        None => data,
    };
    match (String::from_utf8(data), json) {
        (Ok(text), true) => Ok(InputValue::Json(text)),
        (Ok(text), false) => Ok(InputValue::Json(string_to_json(&text))),
        (Err(_), true) => Err(Failure::usage("the value is not JSON: it is not UTF-8")),
        (Err(error), false) => Ok(InputValue::Bytes(error.into_bytes())),
    }
}

pub(super) fn read_stdin() -> Result<Vec<u8>, Failure> {
    let mut data = Vec::new();
    let limit = MAX_VALUE_BYTES as u64;
    let read = std::io::stdin().lock().take(limit + 1).read_to_end(&mut data);
    read.map_err(|error| Failure::usage(format!("cannot read the value from stdin: {error}")))?;
    if data.len() as u64 > limit {
        return Err(Failure::usage(format!("the value has more than {limit} bytes: no node accepts that")));
    }
    Ok(data)
}

pub(super) fn not_found(key: &str) -> Failure {
    Failure::new(EXIT_FAILURE, format!("key {key:?} not found"))
}

/// Writes a result to stdout.
pub(super) fn print(result: &[u8]) -> Result<(), Failure> {
    let mut stdout = std::io::stdout().lock();
    // Programs get every byte.
    let result = if stdout.is_terminal() { &*escape::for_terminal(result) } else { result };
    stdout.write_all(result)?;
    Ok(stdout.flush()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_a_string_unless_json_is_asked_for() {
        assert_eq!(read_value("1.0".into(), false, false).unwrap(), InputValue::Json("\"1.0\"".into()));
        assert_eq!(read_value("1.0".into(), true, false).unwrap(), InputValue::Json("1.0".into()));
        assert_eq!(read_value("1.0".into(), false, true).unwrap(), InputValue::Bytes(b"1.0".into()));
    }

    #[test]
    fn marked_text_is_text_and_all_else_as_it_is() {
        for data in [&b"\xef\xbb\xbf[1]"[..], b"\xff\xfe[\x001\0]\0", b"[1]"] {
            assert_eq!(read_data(data.into(), true).unwrap(), InputValue::Json("[1]".into()));
            assert_eq!(read_data(data.into(), false).unwrap(), InputValue::Json("\"[1]\"".into()));
        }
        for data in [&b"\xff\xfb\x90"[..], b"\xff\xfe\0\0\x01\0"] {
            assert_eq!(read_data(data.into(), false).unwrap(), InputValue::Bytes(data.into()));
        }
    }
}

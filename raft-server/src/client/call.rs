//! Carries out one command of the client, and prints the result on stdout.

use std::io::{IsTerminal, Read, Write};
use std::time::Duration;

use raft_node::client::{Client, Request};
use raft_node::config::MAX_VALUE_BYTES;
use raft_node::machine::Bytes;
use raft_node::text;
use raft_node::value::{from_json, string_to_json};

use super::args::{Change, ClientCommand, Health, MembersAction, Options, Output};
use super::{change, demo, history, members, record, show, status, tokens, written};
use crate::failure::{Failure, NO, UNAVAILABLE};

/// The kind of stdout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Screen {
    /// Any file, pipe or terminal. Results are written unchanged.
    Plain,
    /// A terminal with a prompt. The prompt must start on a new line.
    Prompted,
}

/// Carries out one command.
///
/// # Errors
/// When the key does not exist, the command is invalid, or the cluster does not answer.
pub(super) async fn carry_out(
    client: &Client,
    command: ClientCommand,
    options: Options,
    screen: Screen,
) -> Result<(), Failure> {
    let output = options.output();
    match command {
        ClientCommand::Set { key, value, change } => {
            let value = read_value(value, change.json, change.bytes)?;
            print(&set(client, &key, value, change, output).await?)
        }
        ClientCommand::Get { key, details: true, .. } => {
            let row = client.row(&key).await?;
            print(&show::line(row.as_deref().unwrap_or("null")))?;
            row.map(|_| ()).ok_or_else(|| not_found(&key))
        }
        ClientCommand::Get { key, raw, .. } => get(client, &key, raw, output, screen).await,
        ClientCommand::Delete { prefix, all, .. } if all || prefix.is_some() => {
            let answer = change::delete_all(client, &prefix.unwrap_or_default()).await?;
            print(&show::fields(&answer, output, &["count", "revision"]))
        }
        ClientCommand::Delete { key, .. } => {
            let key = key.unwrap_or_default();
            let deleted = client.delete(&key).await?;
            print(&show::deleted(&key, deleted, output))?;
            if deleted.deleted { Ok(()) } else { Err(not_found(&key)) }
        }
        ClientCommand::Together(command) => change::carry_out(client, command, output).await,
        ClientCommand::Keys { prefix } => {
            print(&show::keys(&client.keys(&prefix.unwrap_or_default()).await?, output))
        }
        ClientCommand::Propose { command, on, bytes } => {
            let answer = client.propose_on(on.as_deref(), read_text("the command", command, bytes)?).await?;
            print(&show::answer(answer, output))
        }
        ClientCommand::Query { question, on, bytes } => {
            let answer = client.query_on(on.as_deref(), read_text("the question", question, bytes)?).await?;
            print(&show::answer(answer, output))
        }
        ClientCommand::Status => status(client, output).await,
        ClientCommand::Probe { health } => probe(client, health).await,
        ClientCommand::Why => print(&show::why(&client.why().await?, output)),
        ClientCommand::History { all } => print(&history::show(&client.histories().await?, all, output)?),
        ClientCommand::Transfer { node } => {
            print(&show::transferred(&client.transfer(node.as_deref()).await?, output))
        }
        ClientCommand::Snapshot => {
            let client = client.with_timeout(options.timeout_or(LONG_TIMEOUT));
            print(&show::snapshot(client.snapshot().await?, output))
        }
        ClientCommand::Members { change: None | Some(MembersAction::List) } => {
            print(&show::members(&client.members().await?, output))
        }
        ClientCommand::Members { change: Some(MembersAction::Change(change)) } => {
            let client = client.with_timeout(options.timeout_or(LONG_TIMEOUT));
            print(&members::change(&client, change, output).await?)
        }
        ClientCommand::Tokens { command } => tokens::carry_out(client, command, output).await,
        ClientCommand::Record { file } => print(&record::fetch(client, file, output).await?),
        ClientCommand::Demo => match output {
            Output::Text => demo::run(client, options.timeout()).await,
            Output::Json => Err(Failure::usage("the demo prints only text: it has no --output json")),
        },
    }
}

/// Prints the status of every node.
async fn status(client: &Client, output: Output) -> Result<(), Failure> {
    let views = client.status_of_all().await;
    let others = status::of_other_members(client, &views).await;
    print(&show::status(&views, &others, output))?;
    match views.iter().any(|view| view.status.is_ok()) {
        true => Ok(()),
        false => Err(Failure::new(UNAVAILABLE, "no endpoint could be reached")),
    }
}

/// Asks the node for its health, and prints the answer.
async fn probe(client: &Client, health: Health) -> Result<(), Failure> {
    let path = if health == Health::Live { "/livez" } else { "/readyz" };
    print(&show::line(client.request(Request::Get { path }).await?))
}

/// Reads a key and prints its value.
async fn get(client: &Client, key: &str, raw: bool, output: Output, screen: Screen) -> Result<(), Failure> {
    if raw && output == Output::Json {
        return Err(Failure::usage("--raw prints only the value: it cannot be used with --output json"));
    }
    let item = client.get(key).await?;
    let mut text = match &item {
        Some(item) if raw => show::raw(&item.value),
        item => show::item(key, item.as_ref(), output),
    };
    if screen == Screen::Prompted && text.last().is_some_and(|last| *last != b'\n') {
        text.push(b'\n');
    }
    print(&text)?;
    item.map(|_| ()).ok_or_else(|| not_found(key))
}

/// Sets a key, and returns the result for stdout.
async fn set(
    client: &Client,
    key: &str,
    value: Given,
    change: Change,
    output: Output,
) -> Result<Vec<u8>, Failure> {
    if !change.is_plain() {
        let answer = change::set(client, key, value, change).await?;
        return Ok(show::fields(&answer, output, show::WRITTEN));
    }
    let written = match value {
        Given::Json(text) => client.set(key, &text).await?,
        Given::Bytes(data) => client.set_bytes(key, data).await?,
    };
    Ok(show::written(key, written.revision.0, output))
}

/// The default time limit for membership changes and snapshots. They can take long, because a new member has
/// to catch up and the store may be large.
const LONG_TIMEOUT: Duration = Duration::from_secs(60);

/// A value from the command line or stdin.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Given {
    Json(String),
    Bytes(Vec<u8>),
}

impl Given {
    /// Interprets an argument, which is a string unless the options say otherwise.
    pub(super) fn of(text: String, json: bool, bytes: bool) -> Given {
        match (json, bytes) {
            (_, true) => Given::Bytes(text.into_bytes()),
            (true, false) => Given::Json(text),
            (false, false) => Given::Json(string_to_json(&text)),
        }
    }
}

/// Reads VALUE. `-` reads it from stdin, where anything that is not UTF-8 counts as bytes.
fn read_value(value: String, json: bool, bytes: bool) -> Result<Given, Failure> {
    match (value.as_str(), bytes) {
        ("-", true) => read_stdin().map(Given::Bytes),
        ("-", false) => read_data(read_stdin()?, json),
        _ => Ok(Given::of(value, json, bytes)),
    }
}

/// Reads a command or question for a state machine. It is JSON unless the option says otherwise. `-` reads it
/// from stdin.
fn read_text(what: &str, text: String, bytes: bool) -> Result<Bytes, Failure> {
    let json = match read_value(text, true, bytes)? {
        Given::Bytes(data) => return Ok(data.into()),
        Given::Json(text) => text,
    };
    match from_json(&json) {
        Ok(_) => Ok(json.trim().to_owned().into()),
        Err(error) => Err(Failure::usage(format!("{what} {error}: {json}"))),
    }
}

/// Decodes text that has a byte-order mark. Other data is text if it is UTF-8, and otherwise bytes.
fn read_data(data: Vec<u8>, json: bool) -> Result<Given, Failure> {
    let data = match text::marked(&data) {
        Some(text) => text.into_owned().into_bytes(),
        None => data,
    };
    match (String::from_utf8(data), json) {
        (Ok(text), true) => Ok(Given::Json(text)),
        (Ok(text), false) => Ok(Given::Json(string_to_json(&text))),
        (Err(_), true) => Err(Failure::usage("the value is not JSON: it is not UTF-8")),
        (Err(error), false) => Ok(Given::Bytes(error.into_bytes())),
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

fn not_found(key: &str) -> Failure {
    Failure::new(NO, format!("key {key:?} not found"))
}

/// Writes a result to stdout.
pub(super) fn print(result: &[u8]) -> Result<(), Failure> {
    let mut stdout = std::io::stdout().lock();
    // Programs get every byte.
    let result = if stdout.is_terminal() { &*written::for_terminal(result) } else { result };
    stdout.write_all(result)?;
    Ok(stdout.flush()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_a_string_unless_json_is_asked_for() {
        assert_eq!(read_value("1.0".into(), false, false).unwrap(), Given::Json("\"1.0\"".into()));
        assert_eq!(read_value("1.0".into(), true, false).unwrap(), Given::Json("1.0".into()));
        assert_eq!(read_value("1.0".into(), false, true).unwrap(), Given::Bytes(b"1.0".into()));
    }

    #[test]
    fn marked_text_is_text_and_all_else_as_it_is() {
        for data in [&b"\xef\xbb\xbf[1]"[..], b"\xff\xfe[\x001\0]\0", b"[1]"] {
            assert_eq!(read_data(data.into(), true).unwrap(), Given::Json("[1]".into()));
            assert_eq!(read_data(data.into(), false).unwrap(), Given::Json("\"[1]\"".into()));
        }
        for data in [&b"\xff\xfb\x90"[..], b"\xff\xfe\0\0\x01\0"] {
            assert_eq!(read_data(data.into(), false).unwrap(), Given::Bytes(data.into()));
        }
    }
}

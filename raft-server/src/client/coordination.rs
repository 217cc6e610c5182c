//! Executes the coordination commands. Those that read or print the JSON of the HTTP API send raw requests.

use std::time::Duration;

use raft_node::operations::ResultKind;
use raft_node::store::{self, Keys, LeaseId, Request, Store};
use serde_json::Value;

use super::args::{CoordinationCommand, LeaseCommand, OutputFormat, SetOptions};
use super::execute::{InputValue, print, read_stdin};
use super::{format, lock, watch};
use crate::failure::Failure;

/// Executes a coordination command.
pub(super) async fn execute(
    store: &Store,
    command: CoordinationCommand,
    output: OutputFormat,
) -> Result<(), Failure> {
    match command {
        CoordinationCommand::KeyOperation(update) => {
            let response = post(store, &update.path, &update.body.to_string()).await?;
            print(&match update.gives {
                ResultKind::Written => format::fields(&response, output, format::WRITE_RESULT_FIELDS),
                ResultKind::Number => format::number(&response, output),
            })
        }
        CoordinationCommand::Txn { file } => print(&format::line(transact(store, &file).await?)),
        CoordinationCommand::Lease { command } => print(&format::line(lease(store, command).await?)),
        CoordinationCommand::Lock { name, hold } => lock::hold(store, &name, Value::Null, hold).await,
        CoordinationCommand::Elect { name, value, hold } => {
            lock::hold(store, &name, value.into(), hold).await
        }
        CoordinationCommand::Watch { prefix, key, since, command } => {
            let keys = key.map_or_else(
                || Keys::starting_with(prefix.unwrap_or_default().as_bytes()),
                |key| Keys::One(key.into()),
            );
            watch::run(store, keys, since, &command, output).await
        }
    }
}

impl SetOptions {
    /// Returns the conditions and the lease of the write, or `None` if it has neither.
    pub(super) fn parse(self) -> Result<Option<store::SetOptions>, Failure> {
        let SetOptions { json, bytes, if_absent, if_revision, if_value, ttl, lease } = self;
        let mut options = if_absent.then(|| store::SetOptions::default().if_absent());
        if let Some(revision) = if_revision {
            options = Some(options.unwrap_or_default().if_revision(store::Revision(revision)));
        }
        if let Some(value) = if_value {
            let value = InputValue::of(value, json, bytes).parse("--if-value")?;
            options = Some(options.unwrap_or_default().if_value(value));
        }
        Ok(match (ttl, lease) {
            (Some(ttl), _) => Some(options.unwrap_or_default().ttl(ttl)),
            (_, Some(lease)) => Some(options.unwrap_or_default().lease(LeaseId(lease))),
            (None, None) => options,
        })
    }
}

async fn post(store: &Store, path: &str, body: &str) -> Result<String, Failure> {
    Ok(store.request(Request::Post { path, json: body }).await?)
}

/// Runs the transaction in a file; `-` is stdin.
async fn transact(store: &Store, file: &std::path::Path) -> Result<String, Failure> {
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
    post(store, "/api/txn", &text).await
}

/// Executes a command on leases.
async fn lease(store: &Store, command: LeaseCommand) -> Result<String, Failure> {
    let lasts = |id: u64, ttl: Duration| format!(r#"{{"lease":{id},"ttl_ms":{}}}"#, ttl.as_millis());
    Ok(match command {
        LeaseCommand::Grant { ttl, id: None } => lasts(store.grant_lease(ttl).await?.0, ttl),
        LeaseCommand::Grant { ttl, id: Some(id) } => {
            lasts(store.grant_lease_with_id(LeaseId(id), ttl).await?.0, ttl)
        }
        LeaseCommand::Keep { id } => lasts(id, store.renew_lease(LeaseId(id)).await?),
        LeaseCommand::Revoke { id } => {
            format!(r#"{{"success":true,"lease":{id},"count":{}}}"#, store.revoke_lease(LeaseId(id)).await?)
        }
        LeaseCommand::List { id } => {
            let path = id.map_or_else(|| "/api/leases".to_owned(), |id| format!("/api/leases/{id}"));
            store.request(Request::Get { path: &path }).await?
        }
    })
}

//! `client lease` and `client ttl`.

use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

use raft_node::kv::Refusal;
use raft_node::store::{KeyValue, LeaseId, LeaseInfo, Range, Store, Value};
use serde_json::json;

use super::args::{LeaseArg, LeaseCommand, OutputFormat};
use super::format;
use super::selection::not_found;
use super::stdio::print;
use crate::failure::Failure;
use crate::text_table::format_table;

/// Executes a command on leases. Without `--output`, only a terminal gets text: released scripts parse JSON.
pub(super) async fn execute(
    store: &Store,
    command: LeaseCommand,
    output: Option<OutputFormat>,
) -> Result<(), Failure> {
    let default = if std::io::stdout().is_terminal() { OutputFormat::Text } else { OutputFormat::Json };
    let output = output.unwrap_or(default);
    let with_ttl = |action: &str, LeaseId(id), ttl: Duration| {
        let text = format!("lease {id} {action}, TTL {}", humantime::format_duration(ttl));
        format::either(output, text, format!(r#"{{"lease":{id},"ttl_ms":{}}}"#, ttl.as_millis()))
    };
    print(&match command {
        LeaseCommand::Grant { ttl, id: None } => with_ttl("granted", store.grant_lease(ttl).await?, ttl),
        LeaseCommand::Grant { ttl, id: Some(id) } => {
            with_ttl("granted", store.grant_lease_with_id(LeaseId(id), ttl).await?, ttl)
        }
        LeaseCommand::Keep { id } => {
            let id = resolve(store, id).await?;
            with_ttl("renewed", id, store.renew_lease(id).await?)
        }
        LeaseCommand::Revoke { id } => {
            let LeaseId(id) = resolve(store, id).await?;
            let count = store.revoke_lease(LeaseId(id)).await?;
            let json = format!(r#"{{"success":true,"lease":{id},"count":{count}}}"#);
            format::either(output, format!("lease {id} revoked, {} deleted", format::key_count(count)), json)
        }
        LeaseCommand::List { id: Some(id) } => {
            let id = resolve(store, id).await?;
            let info = store.lease_info(id).await?.ok_or_else(|| Failure::usage(Refusal::NoSuchLease(id)))?;
            let keys: Vec<_> =
                info.keys.iter().map(|key| format::as_json(&Value::Bytes(key.clone()))).collect();
            let json = format!(r#"{{{},"keys":[{}]}}"#, json_fields(&info), keys.join(","));
            let keys = if keys.is_empty() { "none".to_owned() } else { keys.join(", ") };
            format::either(output, format!("{}\nKeys: {keys}", table(&[info])), json)
        }
        LeaseCommand::List { id: None } => {
            let leases = store.list_leases().await?;
            let objects: Vec<_> = leases.iter().map(|info| format!("{{{}}}", json_fields(info))).collect();
            let json = format!(r#"{{"leases":[{}],"more":false}}"#, objects.join(","));
            format::either(output, table(&leases).trim_end(), json)
        }
    })
}

fn json_fields(LeaseInfo { lease, ttl_ms, remaining_ms, .. }: &LeaseInfo) -> String {
    format!(r#""lease":{},"ttl_ms":{ttl_ms},"remaining_ms":{remaining_ms}"#, lease.0)
}

fn table(leases: &[LeaseInfo]) -> String {
    let row = |info: &LeaseInfo| [info.lease.0.to_string(), seconds(info.ttl_ms), seconds(info.remaining_ms)];
    format_table(["LEASE", "TTL", "REMAINING"], leases.iter().map(row))
}

/// Formats a TTL as `--ttl` accepts it.
fn seconds(ms: u64) -> String {
    format!("{}s", ms.div_ceil(1000))
}

/// An ambiguous ID is decimal, unless only its hexadecimal reading names a lease.
pub(super) async fn resolve(store: &Store, lease: LeaseArg) -> Result<LeaseId, Failure> {
    let decimal = LeaseId(lease.id);
    let Some(hexadecimal) = lease.hexadecimal.map(LeaseId) else { return Ok(decimal) };
    match store.lease_info(hexadecimal).await {
        Ok(Some(_)) if store.lease_info(decimal).await?.is_none() => Ok(hexadecimal),
        Err(failure) if failure.code.is_transient() => Err(failure.into()),
        _ => Ok(decimal),
    }
}

/// Reads one key, and its lease if it has one. That takes two requests, between which another write of the
/// key can end the lease. It then reads both again.
pub(super) async fn entry_with_lease(
    store: &Store,
    key: Range,
) -> Result<Option<(KeyValue, Option<LeaseInfo>)>, Failure> {
    let began = Instant::now();
    loop {
        let Some(entry) = store.range(key.clone()).await?.items.pop() else { return Ok(None) };
        let Some(lease) = entry.lease else { return Ok(Some((entry, None))) };
        if let Some(info) = store.lease_info(lease).await? {
            return Ok(Some((entry, Some(info))));
        }
        if began.elapsed() > store.timeout() {
            let name = format::key_word(&entry.key);
            return Err(Failure::unavailable(format!(
                "cannot read the TTL of {name}, because writes keep replacing it: retry with a longer \
                 --timeout"
            )));
        }
    }
}

/// Prints the remaining TTL of a key.
pub(super) async fn print_ttl(store: &Store, key: &str, output: OutputFormat) -> Result<(), Failure> {
    let (_, lease) =
        entry_with_lease(store, Range::new(key).keys_only()).await?.ok_or_else(|| not_found(key))?;
    let Some(info) = lease else {
        let json = json!({ "key": key, "lease": null, "ttl_ms": null, "remaining_ms": null });
        return print(&format::either(output, "none", json));
    };
    let json = format!(r#"{{"key":{},{}}}"#, json!(key), json_fields(&info));
    print(&format::either(output, seconds(info.remaining_ms), json))
}

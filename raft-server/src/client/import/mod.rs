//! `client import`: sets the keys in a file, after the cluster has validated all of them.

mod records;

use std::path::Path;

use raft_node::client::{Client, ProxyRequest};
use raft_node::store::{Op, Store, Txn};
use serde_json::json;

use super::args::OutputFormat;
use super::format;
use super::stdio::{print, read_document};
use crate::failure::Failure;
use crate::progress::Progress;
use records::Record;

/// The size of a transaction. A node with the default limits accepts it, also in Base64.
const BATCH_BYTES: usize = 1 << 20;
/// The approximate size of an operation in a request, without its key and value.
const OPERATION_BYTES: usize = 64;
/// What the store's quota counts for a key, besides the key and its value.
const QUOTA_OVERHEAD: usize = 8;

/// Imports a file. A file that fits in one transaction is imported atomically.
pub(super) async fn run(client: &Client, file: &Path, output: OutputFormat) -> Result<(), Failure> {
    let store = &client.store();
    let unchanged = |failure: Failure| failure.with_note("nothing was imported");
    let records = records::parse(&read_document(file)?).map_err(Failure::usage).map_err(unchanged)?;
    let total = records.len();
    let batches = validate(store, &records).await.map_err(unchanged)?;
    if batches.len() > 1 {
        check_quota(client, &records).await.map_err(unchanged)?;
    }
    let mut progress = Progress::new();
    let mut done = 0;
    for batch in batches {
        store.txn(batch.iter().map(operation).fold(Txn::new(), Txn::then)).await.map_err(|failure| {
            Failure::from(failure)
                .with_note(format!("{done} of {total} keys were imported before: run the command again"))
        })?;
        done += batch.len();
        progress.show(format_args!("imported {done} of {total} keys"));
    }
    drop(progress);
    let text = format!("imported {}", format::key_count(total as u64));
    print(&format::either(output, text, json!({ "success": true, "count": total })))
}

fn operation(Record { key, value, ttl, .. }: &Record) -> Op {
    match ttl {
        Some(ttl) => Op::set_with_ttl(key, value.clone(), *ttl),
        None => Op::set(key, value.clone()),
    }
}

fn size(records: &[Record], overhead: usize) -> usize {
    records.iter().map(|record| record.key.len() + record.value.len() + overhead).sum()
}

/// Splits the records into batches that the cluster accepts, or finds the first record that it rejects.
async fn validate<'a>(store: &Store, records: &'a [Record]) -> Result<Vec<&'a [Record]>, Failure> {
    let mut progress = Progress::new();
    let mut accepted = Vec::new();
    let mut done = 0;
    let mut pending = vec![records];
    while let Some(batch) = pending.pop().filter(|batch| !batch.is_empty()) {
        if batch.len() == 1 || size(batch, OPERATION_BYTES) <= BATCH_BYTES {
            // Without conditions, `else` never runs, but its sizes and permissions are checked.
            let dry_run = batch.iter().map(operation).fold(Txn::new(), Txn::otherwise);
            match (store.txn(dry_run).await, batch) {
                (Ok(_), _) => {
                    accepted.push(batch);
                    done += batch.len();
                    progress.show(format_args!("validated {done} of {} keys", records.len()));
                    continue;
                }
                (Err(failure), _) if failure.code.is_transient() => return Err(failure.into()),
                (Err(failure), [record]) => return Err(Failure::usage(format!("{record}: {failure}"))),
                (Err(_), _) => {}
            }
        }
        let (first, second) = batch.split_at(batch.len() / 2);
        pending.extend([second, first]);
    }
    Ok(accepted)
}

/// Checks that all batches together fit in the store, if the token may read the limits in the metrics.
async fn check_quota(client: &Client, records: &[Record]) -> Result<(), Failure> {
    let store = client.store();
    let request = ProxyRequest {
        method: hyper::Method::GET,
        target: "/metrics".to_owned(),
        content_type: None,
        body: Vec::new().into(),
        write: None,
        timeout: None,
    };
    let Ok(response) = client.relay(request).await else { return Ok(()) };
    let metrics = String::from_utf8_lossy(&response.body);
    let excess = |limit: &str, added: usize| {
        let sample = |metric: &str| {
            let name = format!("{metric}{{limit=\"{limit}\"}} ");
            metrics.lines().find_map(|line| line.strip_prefix(&name)?.parse::<usize>().ok())
        };
        Some(added.saturating_sub(sample("raft_limit")?.saturating_sub(sample("raft_limit_used")?)))
    };
    let mut keys = excess("keys", records.len()).unwrap_or(0);
    let mut bytes = excess("store_bytes", size(records, QUOTA_OVERHEAD)).unwrap_or(0);
    // Existing keys are replaced.
    for record in records {
        if keys + bytes > 0
            && let Some(old) = store.entry(&record.key).await?.and_then(|entry| entry.value)
        {
            keys = keys.saturating_sub(1);
            bytes = bytes.saturating_sub(record.key.len() + old.len() + QUOTA_OVERHEAD);
        }
    }
    match (keys, bytes) {
        (0, 0) => Ok(()),
        (0, _) => Err(Failure::usage(format!("the store would exceed --max-store-mib by {bytes} bytes"))),
        _ => Err(Failure::usage(format!("the store would exceed --max-keys by {keys}"))),
    }
}

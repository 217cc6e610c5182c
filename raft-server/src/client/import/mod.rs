//! `client import`: sets the keys in a file, after the cluster has validated all of them.

mod current;
mod summary;
mod writer;

use std::io::{Cursor, Read as _};
use std::path::Path;

use raft_common::export_format::{self, Record, size};
use raft_common::system::text_stream;
use raft_node::client::Client;
use raft_node::config::MAX_VALUE_BYTES;
use raft_node::core::kv::KEY_OVERHEAD;
use raft_node::core::snapshot::{MAX_HEADER_BYTES, Reader, SnapshotError};
use raft_node::machine::Bytes;
use raft_node::store::{Consistency, Store, Txn};
use raft_node::{FailureCode, FailureReason};

use super::args::{ImportArgs, OutputFormat};
use super::stdio::{open, print, unreadable};
use crate::failure::Failure;
use crate::progress::Progress;
use crate::quota::Quota;
use summary::Summary;

/// The size of a transaction. A node with the default limits accepts it, also in Base64.
const BATCH_BYTES: usize = 1 << 20;
/// The approximate size of an operation in a request, without its key and value.
const OPERATION_BYTES: usize = 64;

/// Imports a file. A file that fits in one transaction is imported atomically.
pub(super) async fn run(client: &Client, args: &ImportArgs, output: OutputFormat) -> Result<(), Failure> {
    let store = &client.store().with_consistency(Consistency::Linearizable);
    let unchanged = |failure: Failure| failure.with_note("nothing was imported");
    let records = read_records(&args.file).map_err(unchanged)?;
    let mut progress = Progress::new();
    // The quota comes first: in a nearly full store, validation would split the file into tiny batches.
    check_quota(client, store, &records, args.if_absent).await.map_err(unchanged)?;
    let batches = validate(store, &records, &mut progress).await.map_err(unchanged)?;
    let mut summary = Summary::default();
    let written = write_all(store, &batches, args, &mut summary, progress).await;
    summary.report(args.dry_run);
    written?;
    print(&summary.result(records.len(), args, output))
}

fn read_records(file: &Path) -> Result<Vec<Record>, Failure> {
    let (name, mut source) = open(file)?;
    let mut start = Vec::new();
    let read = source.by_ref().take(MAX_HEADER_BYTES as u64).read_to_end(&mut start);
    read.map_err(|error| unreadable(&name, &error))?;
    if is_backup(&start) {
        return Err(Failure::usage(
            "this is a backup: to read its keys, use client export --from-backup FILE",
        ));
    }
    let mut text =
        text_stream::open(Cursor::new(start).chain(source)).map_err(|error| unreadable(&name, &error))?;
    export_format::read(&mut text, MAX_VALUE_BYTES).map_err(Failure::usage)
}

fn is_backup(start: &[u8]) -> bool {
    let mut reader = Reader::new(String::new());
    reader.feed(Bytes::copy_from_slice(start));
    !matches!(reader.header(), Ok(None) | Err(SnapshotError::Damaged { .. }))
}

async fn write_all<'a>(
    store: &Store,
    batches: &[&'a [Record]],
    args: &ImportArgs,
    summary: &mut Summary<'a>,
    mut progress: Progress,
) -> Result<(), Failure> {
    let total: usize = batches.iter().map(|batch| batch.len()).sum();
    let verb = if args.dry_run { "compared" } else { "imported" };
    let mut done = 0;
    let mut pending: Vec<_> = batches.iter().rev().copied().collect();
    while let Some(batch) = pending.pop() {
        let written = match args {
            ImportArgs { dry_run: true, .. } => writer::preview(store, batch, args.if_absent).await.map(Some),
            ImportArgs { if_absent: true, .. } => writer::write_absent(store, batch).await,
            _ => writer::write(store, batch).await.map(Some),
        };
        let written = written.map_err(|failure| {
            let advice = if failure.code.is_transient() { ": run the command again" } else { "" };
            Failure::from(failure).with_note(format!("{done} of {total} keys were {verb} before{advice}"))
        })?;
        let Some(written) = written else {
            let (first, second) = batch.split_at(batch.len() / 2);
            pending.extend([second, first]);
            continue;
        };
        summary.add(written);
        done += batch.len();
        progress.show(format_args!("{verb} {done} of {total} keys"));
    }
    Ok(())
}

/// Splits the records into batches that the cluster accepts, or finds the first record that it rejects.
async fn validate<'a>(
    store: &Store,
    records: &'a [Record],
    progress: &mut Progress,
) -> Result<Vec<&'a [Record]>, Failure> {
    let mut accepted = Vec::new();
    let mut done = 0;
    let mut pending = vec![records];
    while let Some(batch) = pending.pop().filter(|batch| !batch.is_empty()) {
        if batch.len() == 1 || size(batch, OPERATION_BYTES) <= BATCH_BYTES {
            // Without conditions, `else` never runs, but its sizes and permissions are checked.
            let dry_run =
                batch.iter().map(|record| record.operation().into()).fold(Txn::new(), Txn::otherwise);
            match (store.txn(dry_run).await, batch) {
                (Ok(_), _) => {
                    accepted.push(batch);
                    done += batch.len();
                    progress.show(format_args!("validated {done} of {} keys", records.len()));
                    continue;
                }
                (Err(failure), _) if failure.code.is_transient() => return Err(failure.into()),
                (Err(failure), [record]) => {
                    let refusal = Failure::usage(format!("{record}: {failure}"));
                    return Err(refusal.caused_by(failure.code, failure.reason));
                }
                (Err(_), _) => {}
            }
        }
        let (first, second) = batch.split_at(batch.len() / 2);
        pending.extend([second, first]);
    }
    Ok(accepted)
}

/// Checks that all records together fit in the store. If the quota or the keys cannot be read, the validation
/// or the writes report why.
async fn check_quota(
    client: &Client,
    store: &Store,
    records: &[Record],
    if_absent: bool,
) -> Result<(), Failure> {
    let Some(quota) = Quota::read(client).await.map_err(raft_node::Failure::from)? else { return Ok(()) };
    let excess = |max: Option<usize>, used, added: usize| {
        max.map_or(0, |max| added.saturating_sub(max.saturating_sub(used)))
    };
    let mut keys = excess(quota.max_keys, quota.keys, records.len());
    let mut bytes = excess(quota.max_bytes, quota.bytes, size(records, KEY_OVERHEAD as usize));
    if keys + bytes == 0 {
        return Ok(());
    }
    let current = match current::read(store, records, !if_absent).await {
        Err(failure) if !failure.code.is_transient() => return Ok(()),
        current => current?,
    };
    // Existing keys are replaced or skipped.
    for (record, old) in records.iter().zip(current) {
        let Some(old) = old else { continue };
        keys = keys.saturating_sub(1);
        let value_bytes = if if_absent { record.value.len() } else { old.value_bytes };
        bytes = bytes.saturating_sub(record.key.len() + value_bytes + KEY_OVERHEAD as usize);
    }
    let message = match (keys, bytes) {
        (0, 0) => return Ok(()),
        (0, _) => format!("the store would exceed --max-store-mib by {bytes} bytes"),
        _ => format!("the store would exceed --max-keys by {keys}"),
    };
    Err(Failure::usage(message).caused_by(FailureCode::TooLarge, Some(FailureReason::StoreFull)))
}

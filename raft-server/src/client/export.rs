//! `client export`: prints the keys of a cluster or a backup as a JSON array, with one record per line.

use std::collections::HashMap;
use std::io::IsTerminal as _;
use std::path::Path;

use raft_common::api::rows::{push_key, push_number};
use raft_common::api::value::{BytesAs, push_json};
use raft_node::FailureCode;
use raft_node::offline::read_backup_keys;
use raft_node::store::{self, KeyValue, Keys, LeaseId, Range, Store};

use super::args::RevisionArg;
use super::format;
use super::selection::Pages;
use super::stdio::{check_backup_source, warn, write_stdout};
use super::value_type::resembles_bytes;
use crate::failure::Failure;
use crate::progress::Progress;

/// So many leases are read individually. Listing all of them is slow if the store has far more.
const MAX_SINGLE_READS: usize = 16;
/// The output is written once it has this size.
const BUFFER_BYTES: usize = 64 << 10;

/// Exports the keys with a prefix, all at one revision.
pub(super) async fn from_cluster(store: &Store, prefix: &str, at: RevisionArg) -> Result<(), Failure> {
    let mut pages = Pages::consistent(at.apply(Range::new(store::prefix(prefix))));
    let mut leases = LeaseCache::default();
    let mut records = RecordWriter::new();
    let mut without_lease = 0;
    while let Some(page) = pages.next(store).await.map_err(explain_compaction)? {
        for item in &page.items {
            match item.lease {
                None => records.add(item, None)?,
                Some(lease) => match leases.remaining_ms(store, lease).await? {
                    // The history has no TTLs. Without one, an import would keep the key for ever.
                    None => without_lease += 1,
                    ttl_ms => records.add(item, ttl_ms)?,
                },
            }
        }
    }
    records.finish()?;
    if without_lease > 0 && at.revision.is_some() {
        let keys = format::key_count(without_lease);
        warn(format!(
            "left out {keys} whose TTL or lease has ended since that revision, as a TTL does when its key is \
             deleted: only --from-backup can export them"
        ));
    }
    Ok(())
}

fn explain_compaction(failure: raft_node::Failure) -> Failure {
    if failure.code != FailureCode::Compacted {
        return failure.into();
    }
    Failure::usage(
        "the export is incomplete, because its revision is compacted: the node's history no longer reaches \
         back that far. Export the keys from a backup, with --from-backup FILE",
    )
}

/// Exports the keys with a prefix from a backup. Prints nothing unless the whole backup is intact.
pub(super) fn from_backup(backup: &Path, prefix: &str) -> Result<(), Failure> {
    check_backup_source(backup)?;
    let keys = read_backup_keys(backup, Keys::starting_with(prefix.as_bytes())).map_err(Failure::general)?;
    let mut records = RecordWriter::new();
    for (item, ttl) in keys.items() {
        records.add(&item, ttl.map(|ttl| ttl.as_millis() as u64))?;
    }
    records.finish()
}

/// Prints the array. After a failure it is not closed, so `import` rejects it.
struct RecordWriter {
    json: Vec<u8>,
    count: u64,
    progress: Option<Progress>,
}

impl RecordWriter {
    fn new() -> RecordWriter {
        let progress = (!std::io::stdout().is_terminal()).then(Progress::new);
        RecordWriter { json: b"[".to_vec(), count: 0, progress }
    }

    /// `ttl_ms` is the remaining time of the key's lease, if it has one.
    fn add(&mut self, item: &KeyValue, ttl_ms: Option<u64>) -> Result<(), Failure> {
        let json = &mut self.json;
        json.extend_from_slice(if self.count == 0 { b"\n{" } else { b",\n{" });
        push_key(json, &item.key);
        if let Some(value) = &item.value {
            json.extend_from_slice(b",\"value\":");
            push_json(json, value, BytesAs::Base64);
            if resembles_bytes(value) {
                json.extend_from_slice(br#","type":"json""#);
            }
        }
        if let (Some(ttl_ms), Some(lease)) = (ttl_ms, item.lease) {
            json.extend_from_slice(br#","ttl_ms":"#);
            push_number(json, ttl_ms.max(1));
            // The ID is a string, because many tools round large numbers.
            json.extend_from_slice(br#","lease":""#);
            push_number(json, lease.0);
            json.push(b'"');
        }
        json.push(b'}');
        self.count += 1;
        if json.len() < BUFFER_BYTES {
            return Ok(());
        }
        if let Some(progress) = &mut self.progress {
            progress.show(format_args!("exported {} keys", self.count));
        }
        self.flush()
    }

    fn finish(mut self) -> Result<(), Failure> {
        self.json.extend_from_slice(b"\n]\n");
        self.flush()
    }

    fn flush(&mut self) -> Result<(), Failure> {
        write_stdout(&self.json).map_err(|error| Failure::cannot_write("the export", &error))?;
        self.json.clear();
        Ok(())
    }
}

/// Looks up the leases of many keys, without a request for each.
#[derive(Debug, Default)]
struct LeaseCache {
    remaining_ms: HashMap<u64, Option<u64>>,
    has_listed: bool,
}

impl LeaseCache {
    /// Returns `None` if the lease has ended.
    async fn remaining_ms(&mut self, store: &Store, lease: LeaseId) -> Result<Option<u64>, Failure> {
        let known = &mut self.remaining_ms;
        if !self.has_listed && !known.contains_key(&lease.0) {
            if known.len() < MAX_SINGLE_READS {
                known.insert(lease.0, store.lease_info(lease).await?.map(|info| info.remaining_ms));
            } else {
                let all = store.list_leases().await?;
                known.extend(all.iter().map(|info| (info.lease.0, Some(info.remaining_ms))));
                self.has_listed = true;
            }
        }
        Ok(known.get(&lease.0).copied().flatten())
    }
}

//! `client export`: prints the keys of a cluster or a backup as a JSON array. Values keep their exact text.

mod delays;
mod lifetimes;

use std::io::IsTerminal as _;
use std::path::Path;

use raft_common::api::rows::{push_key, push_number};
use raft_common::api::value::{BytesAs, push_json};
use raft_node::FailureCode;
use raft_node::offline::read_backup_keys;
use raft_node::store::{self, KeyValue, Keys, LeaseId, Range, Revision, Store};

use super::args::RevisionArg;
use super::format;
use super::selection::Pages;
use super::stdio::{check_backup_source, warn, write_stdout};
use super::value_type::resembles_bytes;
use crate::failure::Failure;
use crate::progress::Progress;
use delays::{Delay, Delays};
use lifetimes::{Lifetime, Lifetimes};

/// The output is written once it has this size.
const BUFFER_BYTES: usize = 64 << 10;

/// Exports the keys with a prefix, all at one revision.
pub(super) async fn from_cluster(store: &Store, prefix: &str, at: RevisionArg) -> Result<(), Failure> {
    let range = Range::new(store::prefix(prefix));
    let mut pages = Pages::consistent(at.apply(range.clone()));
    let mut lifetimes = Lifetimes::new(store, range);
    let mut export = ClusterExport {
        records: RecordWriter::new(),
        delays: at.revision.map(|revision| Delays::new(store, prefix, Revision(revision))),
        omitted: Omitted::default(),
        failed_jobs: 0,
    };
    while let Some(page) = pages.next(store).await.map_err(explain_compaction)? {
        for (item, lifetime) in page.items.iter().zip(lifetimes.of_next_page(&page.items).await?) {
            export.add(item, lifetime).await?;
        }
    }
    let ClusterExport { mut records, delays, omitted, failed_jobs } = export;
    for attempts in delays.into_iter().flat_map(Delays::into_attempts) {
        records.add(&attempts, None)?;
    }
    let is_empty = records.count == 0;
    records.finish()?;
    if failed_jobs > 0 {
        let jobs = if failed_jobs == 1 { "job" } else { "jobs" };
        warn(format!(
            "exported {failed_jobs} delayed {jobs} as failed, because no due time is stored: after the \
             import, client queue retry makes a job due"
        ));
    }
    match omitted.message(at) {
        // An undo would restore nothing.
        Some(message) if is_empty && at.revision.is_some() => return Err(Failure::general(message)),
        Some(message) => warn(message),
        None => {}
    }
    Ok(())
}

/// Decides which records the keys of a cluster become.
struct ClusterExport<'a> {
    records: RecordWriter,
    /// `None` at the latest revision, where a delay that has ended is over.
    delays: Option<Delays<'a>>,
    omitted: Omitted,
    /// The number of delayed jobs that were exported as failed ones.
    failed_jobs: u64,
}

impl ClusterExport<'_> {
    async fn add(&mut self, item: &KeyValue, lifetime: Lifetime) -> Result<(), Failure> {
        let failed_job = self.delays.as_mut().and_then(|delays| delays.failed_job_for(item));
        let lease = match lifetime {
            Lifetime::Unlimited => None,
            Lifetime::Leased { lease, remaining_ms } => Some((lease, remaining_ms)),
            Lifetime::Unknown => {
                self.omitted.unknown += 1;
                return Ok(());
            }
            Lifetime::Ended => return self.add_ended(item).await,
        };
        let Some(delays) = &mut self.delays else { return self.records.add(item, lease) };
        let is_held = lease.is_none() && delays.hold_attempts(item);
        if is_held {
            return Ok(());
        }
        let attempts = delays.take_attempts(item);
        if let Some(keys) = failed_job {
            self.failed_jobs += 1;
            return keys.iter().try_for_each(|key| self.records.add(key, lease));
        }
        if let Some(attempts) = attempts {
            self.records.add(&attempts, None)?;
        }
        self.records.add(item, lease)
    }

    async fn add_ended(&mut self, item: &KeyValue) -> Result<(), Failure> {
        let delay = match &mut self.delays {
            Some(delays) => delays.of_claim(item).await.map_err(explain_compaction)?,
            None => None,
        };
        match delay {
            Some(Delay::Remaining { ttl_ms }) => self.records.add(item, item.lease.zip(Some(ttl_ms)))?,
            Some(Delay::Over | Delay::Unknown) => {}
            None => self.omitted.ended += 1,
        }
        Ok(())
    }
}

/// Counts the keys that an export leaves out, by their [`Lifetime`].
#[derive(Default)]
struct Omitted {
    unknown: u64,
    ended: u64,
}

impl Omitted {
    /// An export of the latest revision does not report the keys that have ended while it ran.
    fn message(&self, at: RevisionArg) -> Option<String> {
        let (count, reason) = match at.revision {
            None => (self.unknown, "whose TTL is unknown, because a write during the export has removed it"),
            Some(_) => (
                self.unknown + self.ended,
                "whose TTL or lease has ended since that revision, as a TTL does when its key is deleted: \
                 only --from-backup can export them",
            ),
        };
        (count > 0).then(|| format!("left out {} {reason}", format::key_count(count)))
    }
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
        records.add(&item, item.lease.zip(ttl.map(|ttl| ttl.as_millis() as u64)))?;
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

    /// `lease` is the lease to export, with its remaining milliseconds.
    fn add(&mut self, item: &KeyValue, lease: Option<(LeaseId, u64)>) -> Result<(), Failure> {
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
        if let Some((lease, ttl_ms)) = lease {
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

//! Keeps the delays of jobs in the export of an earlier revision.
//!
//! A delay is the TTL of the job's claim, which ends when that key is deleted. Without the claim, an import
//! would make the job due at once. So its TTL comes from the time in `NAME/due/ID`.

use std::collections::HashSet;
use std::time::{SystemTime, UNIX_EPOCH};

use raft_common::api::job_queue::{ERRORS, is_delay};
use raft_node::kv::job_keys::{CLAIMS, DUE, FAILED, ITEMS, job_key, split_id};
use raft_node::kv::{MAX_TTL, Value};
use raft_node::machine::Bytes;
use raft_node::store::{KeyValue, Keys, Range, Revision, Store};

/// The error of a job whose delay is unknown, as JSON.
const UNKNOWN_DELAY: &str = "\"The job was restored from an export, and the end of its delay is unknown, \
                             because no due time was stored. Retry the job when it should run.\"";
/// One request reads so many due times.
const DUE_KEYS_PER_READ: u32 = 1000;

/// What is left of a delay whose lease has ended.
pub(super) enum Delay {
    Remaining {
        ttl_ms: u64,
    },
    Over,
    /// The job becomes a failed one.
    Unknown,
}

/// A job's queue and ID.
#[derive(Clone, Copy)]
pub(super) struct JobName<'a> {
    queue: &'a [u8],
    id: &'a [u8],
}

impl<'a> JobName<'a> {
    fn in_folder(key: &'a [u8], folder: &str) -> Option<JobName<'a>> {
        let (start, id) = split_id(key)?;
        Some(JobName { queue: start.strip_suffix(folder.as_bytes())?, id })
    }

    fn key(self, folder: &str) -> Bytes {
        job_key(self.queue, folder, self.id)
    }
}

/// Follows an export, in which the claims of a queue come before its items.
pub(super) struct Delays<'a> {
    store: &'a Store,
    prefix: &'a str,
    revision: Revision,
    /// The due times that were read last, and the range that they cover.
    due_times: Vec<KeyValue>,
    covered: Option<Keys>,
    /// The items that are still to come, and whose delay is unknown.
    unknown: HashSet<Bytes>,
}

impl<'a> Delays<'a> {
    pub(super) fn new(store: &'a Store, prefix: &'a str, revision: Revision) -> Delays<'a> {
        Delays { store, prefix, revision, due_times: Vec::new(), covered: None, unknown: HashSet::new() }
    }

    /// Takes a key whose lease has ended. Returns `None` unless it delays a job of a queue whose keys are all
    /// exported.
    pub(super) async fn of_claim(&mut self, claim: &KeyValue) -> Result<Option<Delay>, raft_node::Failure> {
        let Some(job) = JobName::in_folder(&claim.key, CLAIMS) else { return Ok(None) };
        if !claim.value.as_ref().is_some_and(is_delay) || self.prefix.len() > job.queue.len() + 1 {
            return Ok(None);
        }
        let delay = self.due_time(job).await?.map_or(Delay::Unknown, |due| delay_until(due, claim));
        if matches!(delay, Delay::Unknown) {
            self.unknown.insert(job.key(ITEMS));
        }
        Ok(Some(delay))
    }

    /// If this is the item of a job whose delay is unknown, returns the keys of a failed job to replace it.
    pub(super) fn failed_job_for(&mut self, item: &KeyValue) -> Option<[KeyValue; 2]> {
        self.unknown.take(&item.key)?;
        let job = JobName::in_folder(&item.key, ITEMS)?;
        let error = Some(Value::Json(Bytes::from_static(UNKNOWN_DELAY.as_bytes())));
        Some([
            KeyValue { key: job.key(ERRORS), value: error, ..item.clone() },
            KeyValue { key: job.key(FAILED), ..item.clone() },
        ])
    }

    async fn due_time(&mut self, job: JobName<'_>) -> Result<Option<&KeyValue>, raft_node::Failure> {
        let key = job.key(DUE);
        if !self.covered.as_ref().is_some_and(|covered| covered.contains(&key)) {
            // An ID begins with a digit, and the colon follows those.
            let rest = Keys::Range { from: key.clone(), to: Some(job_key(job.queue, DUE, b":")) };
            let range = Range::new(rest.clone()).at_revision(self.revision).limit(DUE_KEYS_PER_READ);
            let page = self.store.range(range).await?;
            self.covered = match page.items.last().filter(|_| page.more) {
                Some(last) => Some(Keys::Range { from: key.clone(), to: Some(last.key.clone()) }),
                None => Some(rest),
            };
            self.due_times = page.items;
        }
        let position = self.due_times.binary_search_by(|due| due.key.cmp(&key));
        Ok(position.ok().map(|position| &self.due_times[position]))
    }
}

fn delay_until(due: &KeyValue, claim: &KeyValue) -> Delay {
    let Some(Value::Json(text)) = &due.value else { return Delay::Unknown };
    let Ok(due_ms) = serde_json::from_slice::<u64>(text) else { return Delay::Unknown };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    match due_ms.saturating_sub(now.as_millis() as u64) {
        // The time is that of an earlier delay. A release writes none in a full store, nor does 0.13.0.
        0 if due.revision < claim.revision => Delay::Unknown,
        0 => Delay::Over,
        ttl_ms => Delay::Remaining { ttl_ms: ttl_ms.min(MAX_TTL.as_millis() as u64) },
    }
}

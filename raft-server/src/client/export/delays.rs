//! Keeps the delays of jobs in the export of an earlier revision.
//!
//! A delay is the TTL of the job's claim, which ends when that key is deleted. Without the claim, an import
//! would make the job due at once. So its TTL comes from the time in `NAME/due/ID`.

use std::collections::{BTreeMap, HashSet};
use std::time::{SystemTime, UNIX_EPOCH};

use raft_common::api::job_queue::{ERRORS, is_delay};
use raft_node::kv::job_keys::{ATTEMPTS, CLAIMS, DUE, FAILED, ITEMS, job_key, split_id};
use raft_node::kv::{MAX_TTL, Value};
use raft_node::machine::Bytes;
use raft_node::store::{KeyValue, Keys, Range, Revision, Store};

/// The error of a job whose delay is unknown, as JSON.
const UNKNOWN_DELAY: &str = "\"The job was restored from an export, and the end of its delay is unknown, \
                             because no due time was stored. Retry the job when it should run.\"";
/// One request reads so many keys of a folder.
const KEYS_PER_READ: u32 = 1000;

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

/// Looks up the keys of jobs in one folder. It reads ahead, so ascending IDs take few requests.
struct FolderReader<'a> {
    store: &'a Store,
    folder: &'static str,
    /// Without one, it reads the latest keys, and no values.
    revision: Option<Revision>,
    /// The keys that were read last, and the range that they cover.
    entries: Vec<KeyValue>,
    covered: Option<Keys>,
}

impl<'a> FolderReader<'a> {
    fn new(store: &'a Store, folder: &'static str, revision: Option<Revision>) -> FolderReader<'a> {
        FolderReader { store, folder, revision, entries: Vec::new(), covered: None }
    }

    async fn get(&mut self, job: JobName<'_>) -> Result<Option<&KeyValue>, raft_node::Failure> {
        let key = job.key(self.folder);
        if !self.covered.as_ref().is_some_and(|covered| covered.contains(&key)) {
            // An ID begins with a digit, and the colon follows those.
            let rest = Keys::Range { from: key.clone(), to: Some(job_key(job.queue, self.folder, b":")) };
            let range = Range::new(rest.clone()).limit(KEYS_PER_READ);
            let range = match self.revision {
                Some(revision) => range.at_revision(revision),
                None => range.keys_only(),
            };
            let page = self.store.range(range).await?;
            self.covered = match page.items.last().filter(|_| page.more) {
                Some(last) => Some(Keys::Range { from: key.clone(), to: Some(last.key.clone()) }),
                None => Some(rest),
            };
            self.entries = page.items;
        }
        let position = self.entries.binary_search_by(|entry| entry.key.cmp(&key));
        Ok(position.ok().map(|position| &self.entries[position]))
    }
}

/// Follows an export, in which a queue's attempts come before its claims, and those before its items.
pub(super) struct Delays<'a> {
    prefix: &'a str,
    due_times: FolderReader<'a>,
    current_items: FolderReader<'a>,
    /// The items that are still to come, and whose delay is unknown.
    unknown: HashSet<Bytes>,
    /// The attempts that are held back, by the key of their item. A failed job has none.
    attempts: BTreeMap<Bytes, KeyValue>,
}

impl<'a> Delays<'a> {
    pub(super) fn new(store: &'a Store, prefix: &'a str, revision: Revision) -> Delays<'a> {
        Delays {
            prefix,
            due_times: FolderReader::new(store, DUE, Some(revision)),
            current_items: FolderReader::new(store, ITEMS, None),
            unknown: HashSet::new(),
            attempts: BTreeMap::new(),
        }
    }

    /// Returns the job of a key in this folder, if all keys of its queue are exported.
    fn job_of<'k>(&self, key: &'k [u8], folder: &str) -> Option<JobName<'k>> {
        JobName::in_folder(key, folder).filter(|job| self.prefix.len() <= job.queue.len() + 1)
    }

    /// Takes a key whose lease has ended. Returns `None` unless it delays a job of a queue whose keys are all
    /// exported.
    pub(super) async fn of_claim(&mut self, claim: &KeyValue) -> Result<Option<Delay>, raft_node::Failure> {
        let Some(job) = self.job_of(&claim.key, CLAIMS) else { return Ok(None) };
        if !claim.value.as_ref().is_some_and(is_delay) {
            return Ok(None);
        }
        let delay = self.due_times.get(job).await?.map_or(Delay::Unknown, |due| delay_until(due, claim));
        if matches!(delay, Delay::Unknown) {
            // The job was not deleted, so an import would add a failed copy of it.
            if self.current_items.get(job).await?.is_some() {
                return Ok(Some(Delay::Over));
            }
            self.unknown.insert(job.key(ITEMS));
        }
        Ok(Some(delay))
    }

    /// If this key counts a job's attempts, keeps it until the job's item comes, and returns true.
    pub(super) fn hold_attempts(&mut self, entry: &KeyValue) -> bool {
        let Some(job) = self.job_of(&entry.key, ATTEMPTS) else { return false };
        self.attempts.insert(job.key(ITEMS), entry.clone());
        true
    }

    /// Returns the attempts that were held back for this item.
    pub(super) fn take_attempts(&mut self, item: &KeyValue) -> Option<KeyValue> {
        self.attempts.remove(&item.key)
    }

    /// Returns the attempts whose item never came.
    pub(super) fn into_attempts(self) -> impl Iterator<Item = KeyValue> {
        self.attempts.into_values()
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

//! Reads queues from their keys. It shares no code with the store's index, and checks that index.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft_core::kv::{
    JobCounts, KeyValue, Keys, Listing, ListingContent, ListingResult, Query, QueryAnswer, Store, Value,
};
use raft_core::state_machine::StateMachine as _;

/// The second queue has its keys among the items of the first.
pub(super) const QUEUES: [&str; 2] = ["q", "q/items"];

pub(super) const DELAYED: Value = Value::Json(Bytes::from_static(b"\"delayed\""));

/// A job, whether or not it exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct JobName {
    pub(super) queue: &'static str,
    pub(super) id: String,
}

impl JobName {
    pub(super) fn numbered(queue: &'static str, number: u64) -> JobName {
        JobName { queue, id: format!("{number:020}") }
    }

    pub(super) fn of(queue: &'static str, id: &[u8]) -> JobName {
        JobName { queue, id: String::from_utf8_lossy(id).into_owned() }
    }

    pub(super) fn key(&self, folder: &str) -> Bytes {
        format!("{}/{folder}/{}", self.queue, self.id).into()
    }
}

/// Returns the queue with this name.
pub(super) fn queue_named(name: &[u8]) -> &'static str {
    QUEUES.into_iter().find(|queue| queue.as_bytes() == name).expect("clients use no others")
}

/// A copy of all keys of a store.
#[derive(Clone, Debug, Default)]
pub(super) struct StoredKeys(pub(super) BTreeMap<Bytes, KeyValue>);

impl StoredKeys {
    pub(super) fn of(store: &Store) -> StoredKeys {
        let listing =
            Listing { keys: Keys::all(), descending: false, limit: u32::MAX, show: ListingContent::Values };
        let answer = QueryAnswer::decode(&store.query(&Query::Range { listing, revision: None }.encode()));
        let QueryAnswer::Listed(ListingResult::Page { page, .. }) = answer else { panic!("not a page") };
        StoredKeys(page.items.into_iter().map(|item| (item.key.clone(), item)).collect())
    }

    pub(super) fn get(&self, job: &JobName, folder: &str) -> Option<&KeyValue> {
        self.0.get(&job.key(folder))
    }

    pub(super) fn value(&self, job: &JobName, folder: &str) -> Option<&Value> {
        self.get(job, folder)?.value.as_ref()
    }

    /// The number at a key, or zero.
    pub(super) fn number(&self, key: &[u8]) -> u64 {
        let number = self.0.get(key).and_then(|item| item.value.as_ref()?.whole_number());
        number.unwrap_or(0).max(0).cast_unsigned()
    }

    /// The jobs that have a key in a folder, in order.
    pub(super) fn jobs(&self, queue: &'static str, folder: &str) -> Vec<JobName> {
        let prefix = format!("{queue}/{folder}/");
        let is_id = |id: &&[u8]| {
            (20..=64).contains(&id.len()) && id[..20].iter().all(u8::is_ascii_digit) && !id.contains(&b'/')
        };
        let ids = self.0.keys().filter_map(|key| key.strip_prefix(prefix.as_bytes()));
        ids.filter(is_id).map(|id| JobName::of(queue, id)).collect()
    }

    pub(super) fn waiting(&self, queue: &'static str) -> Vec<JobName> {
        self.jobs(queue, "items").into_iter().filter(|job| self.get(job, "claims").is_none()).collect()
    }

    /// Checks that a store's index agrees with these keys.
    pub(super) fn check_index(&self, store: &Store, whose: &str) {
        for queue in QUEUES {
            let waiting = self.waiting(queue);
            let indexed: Vec<_> =
                store.waiting_jobs(queue.as_bytes(), &[]).map(|id| JobName::of(queue, id)).collect();
            assert_eq!(indexed, waiting, "Job Index: {whose} has other waiting jobs than its keys");
            let jobs = self.jobs(queue, "items");
            let delayed = jobs.iter().filter(|job| self.value(job, "claims") == Some(&DELAYED)).count();
            let counts = JobCounts {
                waiting: waiting.len() as u64,
                running: (jobs.len() - waiting.len() - delayed) as u64,
                delayed: delayed as u64,
            };
            assert_eq!(store.job_counts(queue.as_bytes()), counts, "Job Index: {whose} miscounts {queue}");
        }
    }
}

/// Checks that a store's index agrees with its keys.
pub(crate) fn check_index(store: &Store, whose: &str) {
    StoredKeys::of(store).check_index(store, whose);
}

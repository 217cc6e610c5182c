//! Lists, retries and discards the failed jobs of a queue.

use std::collections::BTreeMap;

use raft_common::api::job_queue::{
    ERRORS, FAILED_BYTES_PER_WRITE, FAILED_JOBS_PER_WRITE, failed_job_removal, is_failed_job,
};
use raft_common::api::requests::transaction_body;
use raft_common::failure::{Failure, FailureCode};
use raft_core::kv::job_keys::{FAILED, is_job_id};
use raft_core::kv::{Condition, OperationResult, Transaction};

use super::access::QueueAccess;
use super::transactions::run_all;
use super::{Queue, parse_id};
use crate::store::{KeyValue, KeyValueExt as _, Range, prefix};

/// A job that has reached `max_attempts`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailedJob {
    /// The ID that it had in the queue.
    pub id: String,
    /// Its key, with the value that was put.
    pub entry: KeyValue,
    /// The error of its last attempt. There is none if its consumer crashed, or the store was full.
    pub error: Option<String>,
}

/// Returns the text of a failed job's key in [`ERRORS`], unless that is stale.
pub(super) fn error_of(job: &KeyValue, error: Option<KeyValue>) -> Option<String> {
    error.filter(|error| error.revision == job.revision)?.decode().ok()
}

impl Queue {
    /// Returns the failed jobs.
    pub async fn failed(&self) -> Result<Vec<FailedJob>, Failure> {
        let jobs = self.list_failed().await?;
        let mut errors = BTreeMap::from_iter(self.list(ERRORS).await?);
        let with_error = |(id, entry): (String, KeyValue)| {
            let error = error_of(&entry, errors.remove(&id));
            FailedJob { id, entry, error }
        };
        let jobs = jobs.into_iter().map(with_error).collect();
        // The caller only wants to read, so a failure of this cleanup is ignored.
        let _ = self.delete_errors(errors.into_keys().collect()).await;
        Ok(jobs)
    }

    /// Returns a failed job to its position in the queue, with its attempts reset. Returns false if there is
    /// no failed job with this ID.
    pub async fn retry_failed(&self, id: &str) -> Result<bool, Failure> {
        Ok(self.resolve_failed(vec![(id.to_owned(), None)], true).await? > 0)
    }

    /// Deletes a failed job. Returns false if there is none with this ID.
    pub async fn discard_failed(&self, id: &str) -> Result<bool, Failure> {
        Ok(self.resolve_failed(vec![(id.to_owned(), None)], false).await? > 0)
    }

    /// Retries all failed jobs, and returns their number.
    pub async fn retry_all_failed(&self) -> Result<u64, Failure> {
        self.resolve_all_failed(true).await
    }

    /// Deletes all failed jobs, and returns their number.
    pub async fn discard_all_failed(&self) -> Result<u64, Failure> {
        self.resolve_all_failed(false).await
    }

    /// Reads the keys in a folder, with the rest of their names.
    async fn list(&self, folder: &str) -> Result<Vec<(String, KeyValue)>, Failure> {
        self.check()?;
        let folder = format!("{}{folder}", self.name());
        let entries = self.store.range(Range::new(prefix(&folder))).await?.items;
        let id_of = |entry: &KeyValue| String::from_utf8_lossy(&entry.key[folder.len()..]).into_owned();
        Ok(entries.into_iter().map(|entry| (id_of(&entry), entry)).collect())
    }

    async fn list_failed(&self) -> Result<Vec<(String, KeyValue)>, Failure> {
        let mut jobs = self.list(FAILED).await?;
        jobs.retain(|(id, _)| is_failed_job(id.as_bytes()));
        Ok(jobs)
    }

    /// Deletes the errors of jobs that were deleted by hand. Other keys in that folder belong to the program.
    async fn delete_errors(&self, mut ids: Vec<String>) -> Result<(), Failure> {
        ids.retain(|id| is_job_id(id.as_bytes()));
        for batch in ids.chunks(FAILED_JOBS_PER_WRITE) {
            let txn = run_all(batch.iter().map(|id| {
                let keys = self.keys(id);
                Transaction::new(vec![Condition::absent(keys.of(FAILED))], keys.delete([ERRORS]), Vec::new())
            }));
            self.transact(&txn, None).await?;
        }
        Ok(())
    }
}

/// Retries or discards those of these failed jobs that are unchanged, and counts them.
pub async fn resolve_failed_jobs(
    queue: &impl QueueAccess,
    jobs: Vec<(String, KeyValue)>,
    retry: bool,
) -> Result<u64, Failure> {
    let mut resolved = 0;
    let mut batch = Vec::new();
    let mut bytes = 0;
    for (id, entry) in jobs {
        let txn =
            failed_job_removal(queue.queue_name(), &id, entry.revision.0, entry.value.filter(|_| retry));
        let size = transaction_body(&txn)?.len();
        if batch.len() == FAILED_JOBS_PER_WRITE || bytes + size > FAILED_BYTES_PER_WRITE {
            resolved += count_successes(queue, std::mem::take(&mut batch)).await?;
            bytes = 0;
        }
        bytes += size;
        batch.push(txn);
    }
    Ok(resolved + count_successes(queue, batch).await?)
}

/// Runs independent transactions, with one write if possible, and counts those whose conditions held.
async fn count_successes(queue: &impl QueueAccess, batch: Vec<Transaction>) -> Result<u64, Failure> {
    if batch.len() > 1 {
        let all = run_all(batch.clone());
        match queue.run(&all).await {
            // In a full store, only the deletes of an outer transaction make space for its writes.
            Err(failure) if failure.code == FailureCode::TooLarge => {}
            written => return Ok(count_outer_successes(&written?.0.results)),
        }
    }
    let mut successes = 0;
    for txn in &batch {
        successes += u64::from(queue.run(txn).await?.0.succeeded);
    }
    Ok(successes)
}

/// Counts the nested transactions whose conditions held, but not those within them.
fn count_outer_successes(results: &[OperationResult]) -> u64 {
    let mut successes = 0;
    let mut inner_results = 0_u32;
    for result in results {
        let is_outer = inner_results == 0;
        inner_results = inner_results.saturating_sub(1);
        if let OperationResult::Transacted { succeeded, operations } = result {
            inner_results += operations;
            successes += u64::from(is_outer && *succeeded);
        }
    }
    successes
}

/// For the bindings.
#[doc(hidden)]
impl Queue {
    /// Retries or discards the failed jobs with these IDs, and counts them. One that is given with a revision
    /// must still have it.
    pub async fn resolve_failed(
        &self,
        jobs: Vec<(String, Option<u64>)>,
        retry: bool,
    ) -> Result<u64, Failure> {
        self.check()?;
        let mut entries = Vec::new();
        for (id, revision) in jobs {
            let id = parse_id(&id).unwrap_or(id);
            if id.is_empty() || !is_failed_job(id.as_bytes()) {
                let message =
                    format!("{id:?} is not the ID of a failed job: pass one that failed() has returned");
                return Err(Failure::bad_request(message));
            }
            let entry = self.store.entry(self.keys(&id).of(FAILED)).await?;
            let entry = entry.filter(|entry| revision.is_none_or(|revision| entry.revision.0 == revision));
            entries.extend(entry.map(|entry| (id, entry)));
        }
        resolve_failed_jobs(self, entries, retry).await
    }

    /// Retries or discards all failed jobs, and counts them.
    pub async fn resolve_all_failed(&self, retry: bool) -> Result<u64, Failure> {
        let jobs = self.failed().await?.into_iter().map(|job| (job.id, job.entry)).collect();
        resolve_failed_jobs(self, jobs, retry).await
    }
}

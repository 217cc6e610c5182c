//! Lists, retries and discards the failed jobs of a queue.

use std::collections::BTreeMap;

use raft_common::api::job_queue::{
    ERRORS, FAILED_BYTES_PER_WRITE, FAILED_JOBS_PER_WRITE, is_failed_job, resolve_failed_job,
};
use raft_common::failure::{Failure, FailureCode};
use raft_core::kv::job_keys::{FAILED, is_job_id};
use raft_core::kv::{Condition, Transaction};

use super::transactions::run_all;
use super::write::TransactionResponse;
use super::{Queue, parse_id};
use crate::client::backend::responses;
use crate::store::{KeyValue, KeyValueExt as _, Range, Request, prefix};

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

    /// Retries or discards the jobs that are unchanged, and counts them.
    async fn resolve(&self, jobs: Vec<(String, KeyValue)>, retry: bool) -> Result<u64, Failure> {
        let mut resolved = 0;
        let mut batch = Vec::new();
        let mut bytes = 0;
        for (id, entry) in jobs {
            let body = resolve_failed_job(self.name(), &id, entry.revision.0, entry.value.filter(|_| retry))?;
            if batch.len() == FAILED_JOBS_PER_WRITE || bytes + body.len() > FAILED_BYTES_PER_WRITE {
                resolved += self.count_successes(&std::mem::take(&mut batch)).await?;
                bytes = 0;
            }
            bytes += body.len();
            batch.push(body);
        }
        Ok(resolved + self.count_successes(&batch).await?)
    }

    /// Runs independent transactions, with one write if possible, and counts those whose conditions held.
    async fn count_successes(&self, bodies: &[String]) -> Result<u64, Failure> {
        if bodies.len() > 1 {
            let json = format!(r#"{{"then":[{{"txn":{}}}]}}"#, bodies.join(r#"},{"txn":"#));
            match self.store.request(Request::Post { path: "/api/txn", json: &json }).await {
                // In a full store, only the deletes of an outer transaction make space for its writes.
                Err(failure) if failure.code == FailureCode::TooLarge => {}
                response => {
                    let results: Vec<TransactionResponse> = responses::field(&response?.into(), "results")?;
                    return Ok(results.iter().filter(|result| result.succeeded).count() as u64);
                }
            }
        }
        let mut successes = 0;
        for json in bodies {
            let response = self.store.request(Request::Post { path: "/api/txn", json }).await?;
            successes += u64::from(responses::parse::<TransactionResponse>(response.as_bytes())?.succeeded);
        }
        Ok(successes)
    }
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
        self.resolve(entries, retry).await
    }

    /// Retries or discards all failed jobs, and counts them.
    pub async fn resolve_all_failed(&self, retry: bool) -> Result<u64, Failure> {
        let jobs = self.failed().await?.into_iter().map(|job| (job.id, job.entry)).collect();
        self.resolve(jobs, retry).await
    }
}

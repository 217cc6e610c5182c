//! Adds a job only if there is none with its key, or none in the current period.

use std::time::{Duration, SystemTime};

use raft_common::api::job_queue::{HASH_DIGITS, PERIODS, UNIQUE, unique_id};
use raft_common::failure::{Failure, FailureCode};
use raft_core::kv::job_keys::{FAILED, ITEMS, MAX_NAME_LEN, is_job_id};
use raft_core::kv::{Condition, ListingContent, MAX_TTL, NewJob, Operand, Operation, Transaction};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::Queue;
use super::put::store_job;
use super::transactions::{equals, text};
use crate::store::{IntoValue as _, Json, KeyValue, KeyValueExt as _};

/// For how much longer than its period a record lasts. The producers' clocks may differ by so much.
const MAX_CLOCK_SKEW: Duration = Duration::from_hours(1);
/// A put must not replace a job in these folders.
const VALUE_FOLDERS: [&str; 2] = [ITEMS, FAILED];

/// The first 128 bits of the SHA-256 of a job's key. Unlike the key, it fits into an ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyHash([u8; HASH_DIGITS / 2]);

impl KeyHash {
    pub(super) fn of(key: &str) -> KeyHash {
        KeyHash(*digest(&SHA256, key.as_bytes()).as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
    }

    fn to_hex(self) -> String {
        format!("{:0HASH_DIGITS$x}", u128::from_be_bytes(self.0))
    }
}

/// The value of a key in [`PERIODS`].
#[derive(Serialize, Deserialize)]
struct PeriodRecord {
    id: String,
    /// In Unix time.
    start_ms: u64,
}

impl Queue {
    /// Returns the ID of the job with this key, after adding it if there is none.
    pub(super) async fn put_unique(&self, job: &NewJob, key: KeyHash) -> Result<String, Failure> {
        let hash = self.checked_hash(key)?;
        let keys = self.keys(&hash);
        loop {
            let record = self.read_record(UNIQUE, &hash).await?;
            let mut conditions = vec![self.is_unchanged(UNIQUE, &hash, record.as_ref())];
            let known = record.and_then(|record| record.decode::<String>().ok());
            if let Some(id) = known.filter(|id| is_job_id(id.as_bytes())) {
                let (stored, _) = self.read_keys(&id, VALUE_FOLDERS, ListingContent::Keys).await?;
                if stored.iter().any(Option::is_some) {
                    return Ok(id);
                }
                // An import may bring it back meanwhile.
                conditions.extend(self.is_free(&id));
            }
            let id = unique_id(&self.reserve_id(job.priority).await?, &hash);
            if self.add_if(conditions, &id, job, keys.set(UNIQUE, text(&id), None)).await? {
                return Ok(id);
            }
        }
    }

    /// Returns the ID of the current period's job, after adding it if there was none.
    pub(super) async fn put_periodic(
        &self,
        job: &NewJob,
        key: KeyHash,
        period: Duration,
    ) -> Result<String, Failure> {
        let hash = self.checked_hash(key)?;
        if !(Duration::from_millis(1)..=MAX_TTL).contains(&period) {
            let message = format!("the period is {period:?}: it must be from 1 ms to 10 years");
            return Err(Failure::bad_request(message));
        }
        let now_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        let start_ms = now_ms - now_ms % period.as_millis() as u64;
        // The record expires, so that unused keys leave nothing, and a wrong clock does not block one for ever.
        let ttl_ms = (period + MAX_CLOCK_SKEW).min(MAX_TTL).as_millis() as u64;
        loop {
            let record = self.read_record(PERIODS, &hash).await?;
            let conditions = vec![self.is_unchanged(PERIODS, &hash, record.as_ref())];
            let latest = record.and_then(|record| record.decode::<PeriodRecord>().ok());
            if let Some(latest) = latest.filter(|latest| latest.start_ms >= start_ms) {
                return Ok(latest.id);
            }
            let record = PeriodRecord { id: self.reserve_id(job.priority).await?, start_ms };
            let set_record = self.keys(&hash).set(PERIODS, Json(&record).into_value()?, Some(ttl_ms));
            if self.add_if(conditions, &record.id, job, set_record).await? {
                return Ok(record.id);
            }
        }
    }

    /// Returns the hash in hexadecimal digits, if the key and the queue's name are valid.
    fn checked_hash(&self, key: KeyHash) -> Result<String, Failure> {
        if key == KeyHash::of("") {
            return Err(Failure::bad_request(
                "the key of a unique job is empty: pass one such as \"order/7\"",
            ));
        }
        let hash = key.to_hex();
        let length = self.name().len();
        let limit = MAX_NAME_LEN - unique_id("", &hash).len();
        if length > limit {
            let message =
                format!("the queue's name has {length} bytes: with unique jobs, it may have {limit}");
            return Err(Failure::new(FailureCode::TooLarge, message));
        }
        Ok(hash)
    }

    async fn read_record(&self, folder: &str, hash: &str) -> Result<Option<KeyValue>, Failure> {
        let ([record], _) = self.read_keys(hash, [folder], ListingContent::Values).await?;
        Ok(record)
    }

    fn is_unchanged(&self, folder: &str, hash: &str, record: Option<&KeyValue>) -> Condition {
        let key = self.keys(hash).of(folder);
        match record {
            Some(record) => equals(key, Operand::Revision(record.revision.0)),
            None => Condition::absent(key),
        }
    }

    /// Returns conditions that hold if there is no queued or failed job with this ID.
    pub(super) fn is_free(&self, id: &str) -> [Condition; 2] {
        VALUE_FOLDERS.map(|folder| Condition::absent(self.keys(id).of(folder)))
    }

    async fn add_if(
        &self,
        mut conditions: Vec<Condition>,
        id: &str,
        job: &NewJob,
        set_record: Operation,
    ) -> Result<bool, Failure> {
        conditions.extend(self.is_free(id));
        let mut then = store_job(self.keys(id), job);
        then.push(set_record);
        Ok(self.transact(&Transaction::new(conditions, then, Vec::new()), None).await?.0.succeeded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_of_a_key_is_the_start_of_its_sha_256() {
        assert_eq!(KeyHash::of("abc").to_hex(), "ba7816bf8f01cfea414140de5dae2223");
    }
}

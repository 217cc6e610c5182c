//! Adds a job only if there is none with its key, or none in the current period.

use std::time::{Duration, SystemTime};

use raft_common::api::job_queue::{HASH_DIGITS, PERIODS, UNIQUE, unique_id};
use raft_common::failure::{Failure, FailureCode};
use raft_core::kv::job_keys::{MAX_NAME_LEN, is_job_id};
use raft_core::kv::{Condition, ListingContent, MAX_TTL, NewJob, Operand, Operation, Transaction};
use ring::digest::{SHA256, digest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::access::QueueAccess;
use super::info::read_keys;
use super::put::{PutOptions, store_job};
use super::transactions::{JobKeys, VALUE_FOLDERS, checked_millis, equals, text};
use crate::store::{IntoValue as _, Json, KeyValueExt as _, Value};

/// For how much longer than its period a record lasts. The producers' clocks may differ by so much.
const MAX_CLOCK_SKEW: Duration = Duration::from_hours(1);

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

/// As [`Queue::put_with`](super::Queue::put_with), for options with a unique key.
pub async fn put_unique(
    queue: &impl QueueAccess,
    value: Value,
    options: PutOptions,
) -> Result<String, Failure> {
    let Some(key) = options.unique.filter(|key| *key != KeyHash::of("")) else {
        return Err(Failure::bad_request("the key of a unique job is empty: pass one such as \"order/7\""));
    };
    let hash = key.to_hex();
    let length = queue.queue_name().len();
    let limit = MAX_NAME_LEN - unique_id("", &hash).len();
    if length > limit {
        let message = format!("the queue's name has {length} bytes: with unique jobs, it may have {limit}");
        return Err(Failure::new(FailureCode::TooLarge, message));
    }
    let put = UniquePut { queue, hash, job: options.without_key().job(value)? };
    match options.period {
        Some(period) => put.once_in(period).await,
        None => put.unless_stored().await,
    }
}

/// A put reads the record of its key, and writes the job and a new record if the old one is unchanged.
struct UniquePut<'a, Q> {
    queue: &'a Q,
    hash: String,
    job: NewJob,
}

impl<Q: QueueAccess> UniquePut<'_, Q> {
    async fn unless_stored(&self) -> Result<String, Failure> {
        loop {
            let (known, is_unchanged) = self.read_record::<String>(UNIQUE).await?;
            let mut conditions = vec![is_unchanged];
            if let Some(id) = known.filter(|id| is_job_id(id.as_bytes())) {
                let (stored, _) = read_keys(self.queue, &id, VALUE_FOLDERS, ListingContent::Keys).await?;
                if stored.iter().any(Option::is_some) {
                    return Ok(id);
                }
                // An import may bring it back meanwhile.
                conditions.extend(self.keys(&id).are_free());
            }
            let id = unique_id(&self.queue.new_id(self.job.priority).await?, &self.hash);
            if self.add_if(conditions, &id, self.keys(&self.hash).set(UNIQUE, text(&id), None)).await? {
                return Ok(id);
            }
        }
    }

    async fn once_in(&self, period: Duration) -> Result<String, Failure> {
        let period_ms = checked_millis("the period", period)?;
        let now_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        let start_ms = now_ms - now_ms % period_ms;
        // So an unused key leaves nothing, and a wrong clock does not block one for ever.
        let ttl_ms = (period + MAX_CLOCK_SKEW).min(MAX_TTL).as_millis() as u64;
        loop {
            let (latest, is_unchanged) = self.read_record::<PeriodRecord>(PERIODS).await?;
            if let Some(latest) = latest.filter(|latest| latest.start_ms >= start_ms) {
                return Ok(latest.id);
            }
            let record = PeriodRecord { id: self.queue.new_id(self.job.priority).await?, start_ms };
            let set_record = self.keys(&self.hash).set(PERIODS, Json(&record).into_value()?, Some(ttl_ms));
            if self.add_if(vec![is_unchanged], &record.id, set_record).await? {
                return Ok(record.id);
            }
        }
    }

    fn keys<'a>(&'a self, id: &'a str) -> JobKeys<'a> {
        JobKeys { queue: self.queue.queue_name(), id }
    }

    /// Returns the record, unless it is missing or invalid, and the condition that it is unchanged.
    async fn read_record<T: DeserializeOwned>(
        &self,
        folder: &'static str,
    ) -> Result<(Option<T>, Condition), Failure> {
        let ([record], _) = read_keys(self.queue, &self.hash, [folder], ListingContent::Values).await?;
        let key = self.keys(&self.hash).of(folder);
        Ok(match record {
            Some(record) => (record.decode().ok(), equals(key, Operand::Revision(record.revision.0))),
            None => (None, Condition::absent(key)),
        })
    }

    async fn add_if(
        &self,
        mut conditions: Vec<Condition>,
        id: &str,
        set_record: Operation,
    ) -> Result<bool, Failure> {
        conditions.extend(self.keys(id).are_free());
        let mut then = store_job(self.keys(id), &self.job);
        then.push(set_record);
        Ok(self.queue.run(&Transaction::new(conditions, then, Vec::new())).await?.0.succeeded)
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

//! Numbers new jobs, and expands them into operations.
//!
//! The numbers come from the generator of lease ids (`lease_ids.rs`), because no delete or import lowers it,
//! and a restore raises it. They are also above the queue's counter, from which clients number their jobs if
//! they do not use this request. If that counter is ahead, the generator remembers the numbers taken from it.

use alloc::string::ToString as _;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;

use super::extended_transaction::{NewJob, QueueRequest};
use super::job_keys::{
    CLAIMS, DELAYED, DUE, FAILED, ID_DIGITS, ITEMS, MAX_PRIORITY, PRIORITY_UNIT, job_id, job_key, number_of,
};
use super::keys::Keys;
use super::lease_ids::LeaseIds;
use super::operation::{Attach, Operation, Refusal};
use super::store::Store;
use super::value::Value;
use super::work::ScanBudget;
use crate::types::LogIndex;

/// The highest number of a job. With any priority, its ID fits into a counter.
const MAX_NUMBER: u64 = i64::MAX as u64 - MAX_PRIORITY as u64 * PRIORITY_UNIT;
/// A put must not overwrite a job in these folders.
const VALUE_FOLDERS: [&str; 2] = [ITEMS, FAILED];

/// What a put does.
#[derive(Debug, Default)]
pub(super) struct ExpandedPut {
    pub(super) operations: Vec<Operation>,
    pub(super) ids: Vec<u64>,
    /// The generator after it has given the numbers.
    pub(super) generator: Option<LeaseIds>,
}

/// A key that a put writes for a job.
struct JobWrite {
    folder: &'static str,
    value: Value,
    lease: Attach,
}

impl NewJob {
    fn writes(&self) -> impl Iterator<Item = JobWrite> {
        let item = self.value.clone().map(|value| JobWrite { folder: ITEMS, value, lease: Attach::Nothing });
        let delay = self.delay.filter(|_| item.is_some()).map(|delay| {
            let hidden = Value::Json(Bytes::from_static(DELAYED));
            let due = Value::Json(delay.due_unix_ms.to_string().into());
            [
                JobWrite { folder: CLAIMS, value: hidden, lease: Attach::New { ttl_ms: delay.ttl_ms } },
                JobWrite { folder: DUE, value: due, lease: Attach::Nothing },
            ]
        });
        delay.into_iter().flatten().chain(item)
    }

    fn id(&self, number: u64) -> u64 {
        number + u64::from(self.priority) * PRIORITY_UNIT
    }
}

impl QueueRequest {
    /// The bytes of the keys and values that its new jobs take. The request has the queue's name only once,
    /// so it can be much shorter.
    #[must_use]
    pub fn put_bytes(&self) -> usize {
        self.put_sizes().sum()
    }

    /// The size of each key that its new jobs add, with its value.
    pub(super) fn put_sizes(&self) -> impl Iterator<Item = usize> {
        let writes = self.put.iter().flat_map(NewJob::writes);
        writes.map(|write| self.name.len() + write.folder.len() + ID_DIGITS + write.value.len())
    }
}

impl Store {
    /// The range of the job numbers and lease ids that the store has generated.
    #[doc(hidden)]
    #[must_use]
    pub fn generated_numbers(&self) -> Range<u64> {
        self.leases.ids.as_ref().map_or(0..0, LeaseIds::generated)
    }

    /// Chooses the IDs and the operations of a put. It changes nothing.
    pub(super) fn expand_put(
        &self,
        index: LogIndex,
        queue: &QueueRequest,
        budget: &mut ScanBudget<'_>,
    ) -> Result<ExpandedPut, Refusal> {
        if queue.put.is_empty() {
            return Ok(ExpandedPut::default());
        }
        let counter = queue.counter_key();
        let counted = self.incremented(&counter, 0)?;
        let mut last = u64::try_from(counted).unwrap_or(0);
        let mut generator = self.leases.ids.clone().unwrap_or_default();
        let mut put = ExpandedPut::default();
        for job in &queue.put {
            // As much as a transaction pays for the item, and for the claim that delays it.
            budget.search()?;
            if job.delay.is_some() {
                budget.search()?;
            }
            let generated = generator.generate(index, |_| false);
            last = if generated > last { generated } else { generator.take_from(last + 1) };
            if last <= MAX_NUMBER && self.has_job(&queue.name, job.id(last)) {
                // The earlier jobs of this put are not stored yet.
                let chosen = put.ids.iter().copied().max().unwrap_or(0);
                last = generator.take_from(self.highest_id(&queue.name, budget)?.max(chosen) + 1);
            }
            if last > MAX_NUMBER {
                return Err(Refusal::OutOfRange(counter));
            }
            put.ids.push(job.id(last));
            let id = job_id(job.id(last));
            for JobWrite { folder, value, lease } in job.writes() {
                put.operations.push(Operation::set(
                    job_key(&queue.name, folder, id.as_bytes()),
                    value,
                    lease,
                ));
            }
        }
        // Unlike a set, an increment keeps the counter's lease, if it has one.
        let by =
            last.cast_signed().checked_sub(counted).ok_or_else(|| Refusal::OutOfRange(counter.clone()))?;
        put.operations.push(Operation::Increment { key: counter, by });
        put.generator = Some(generator);
        Ok(put)
    }

    fn has_job(&self, queue: &[u8], id: u64) -> bool {
        let id = job_id(id);
        VALUE_FOLDERS.iter().any(|folder| self.stored(&job_key(queue, folder, id.as_bytes())).is_some())
    }

    /// The highest ID of a stored or failed job, among those that a put can choose.
    fn highest_id(&self, queue: &[u8], budget: &mut ScanBudget<'_>) -> Result<u64, Refusal> {
        let mut highest = 0;
        for folder in VALUE_FOLDERS {
            let key = |id| job_key(queue, folder, job_id(id).as_bytes());
            let keys = Keys::Range { from: key(0), to: Some(key(i64::MAX as u64 + 1)) };
            for stored in self.select(&keys).rev() {
                budget.compare(0)?;
                if let Some(id) = number_of(&stored.key()[queue.len() + folder.len()..]) {
                    highest = highest.max(id);
                    break;
                }
            }
        }
        Ok(highest)
    }
}

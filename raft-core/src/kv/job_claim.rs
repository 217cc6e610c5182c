//! Chooses the jobs that a claim takes, and expands it into operations.

use alloc::collections::BTreeSet;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use bytes::Bytes;

use super::extended_transaction::{Claim, ClaimedJob, QueueRequest};
use super::job_keys::{ATTEMPTS, CLAIMED, CLAIMS, DUE, FAILED, ITEMS, job_key, renamed_id};
use super::keys::Keys;
use super::operation::{Attach, Effect, Operation};
use super::store::Store;
use super::value::Value;
use super::work::RESULT_WORK;
use crate::types::LogIndex;

/// A claim visits no further job once the values have this many bytes.
const MAX_BYTES: usize = 1 << 20;

/// What a claim does.
#[derive(Debug, Default)]
pub(super) struct ExpandedClaim {
    pub(super) operations: Vec<Operation>,
    /// Their leases are only known when the operations have run.
    pub(super) claimed: Vec<ClaimedJob>,
    pub(super) failed: Vec<Bytes>,
}

impl Store {
    /// Chooses the jobs and operations of a claim that follows the `given` operations. It changes nothing.
    pub(super) fn expand_claim<'a>(
        &self,
        index: LogIndex,
        queue: &QueueRequest,
        given: impl Iterator<Item = &'a Operation>,
    ) -> ExpandedClaim {
        let mut expanded = ExpandedClaim::default();
        let Some(claim) = queue.claim else { return expanded };
        let Some(changed) = changed_keys(&queue.name, given) else { return expanded };
        let mut bytes = 0;
        for id in self.waiting_jobs(&queue.name, &[]).take(Claim::MAX_JOBS) {
            if expanded.claimed.len() >= claim.limit as usize || bytes >= MAX_BYTES {
                break;
            }
            self.work.add(RESULT_WORK);
            let keys = [ITEMS, CLAIMS, ATTEMPTS, FAILED, DUE].map(|folder| job_key(&queue.name, folder, id));
            if keys.iter().any(|key| changed.contains(key)) {
                break;
            }
            let [item_key, claim_key, attempts_key, mut failed_key, due_key] = keys;
            let Some(item) = self.stored(&item_key) else { break };
            let value = item.item().value;
            let attempt = self.deliveries(&attempts_key) + 1;
            let has_failed = claim.max_attempts.is_some_and(|max| attempt > u64::from(max));
            let is_alone = claim.max_attempts.is_some() && attempt > 1 && !has_failed;
            if is_alone && !expanded.claimed.is_empty() {
                break;
            }
            let is_renamed =
                has_failed && self.stored(&failed_key).is_some_and(|it| it.item().value != value);
            if is_renamed {
                let renamed = renamed_id(&String::from_utf8_lossy(id), index.0);
                failed_key = job_key(&queue.name, FAILED, renamed.as_bytes());
                // The next claim chooses another ID.
                if self.stored(&failed_key).is_some() || changed.contains(&failed_key) {
                    break;
                }
            }
            bytes += value.len();
            let operations = &mut expanded.operations;
            if let Some(ttl_ms) = claim.ttl_ms.filter(|_| !has_failed) {
                let held = Value::Json(Bytes::from_static(CLAIMED));
                let count = Value::Json(attempt.to_string().into());
                operations.push(Operation::set(claim_key, held, Attach::New { ttl_ms }));
                operations.push(Operation::set(attempts_key, count, Attach::Nothing));
            } else {
                operations.extend([item_key, attempts_key].map(Operation::delete));
            }
            if self.stored(&due_key).is_some() {
                operations.push(Operation::delete(due_key));
            }
            let id = Bytes::copy_from_slice(id);
            if has_failed {
                operations.push(Operation::set(failed_key, value, Attach::Nothing));
                expanded.failed.push(id);
            } else {
                expanded.claimed.push(ClaimedJob { id, value, attempt, created: item.created, lease: None });
            }
            if is_alone || is_renamed {
                break;
            }
        }
        expanded
    }

    /// How often a job was delivered. Any value but a positive integer counts as zero, so that it cannot
    /// block the queue.
    fn deliveries(&self, attempts_key: &[u8]) -> u64 {
        let number = self.stored(attempts_key).and_then(|stored| stored.item().value.whole_number());
        number.map_or(0, |number| u64::try_from(number).unwrap_or(0))
    }
}

/// The single keys that operations change. `None` if they delete a range that can have keys of the queue.
fn changed_keys<'a>(
    queue: &[u8],
    operations: impl Iterator<Item = &'a Operation>,
) -> Option<BTreeSet<&'a Bytes>> {
    let mut changed = BTreeSet::new();
    for operation in operations {
        match operation.effect() {
            Effect::Delete { keys: Keys::One(key), .. } => {
                changed.insert(key);
            }
            Effect::Delete { keys: range @ Keys::Range { from, .. }, .. } => {
                let prefix = [queue, b"/"].concat();
                if from.starts_with(&prefix) || range.contains(&prefix) {
                    return None;
                }
            }
            effect => changed.extend(effect.written_key()),
        }
    }
    Some(changed)
}

//! The keys of a job queue, and the rules for failed jobs. Python, the CLI and the dashboard share them.
//! A job's key is the queue's name, one of the folders below, and the job's ID.

use bytes::Bytes;
pub use raft_core::kv::job_keys::{ATTEMPTS, CLAIMS, DUE, FAILED, ID_DIGITS, ITEMS, LAST};
use raft_core::kv::job_keys::{job_key, split_id};
use raft_core::kv::{
    Attach, Block, Comparison, Condition, Keys, LeaseId, Operand, Operation, Set, Transaction, Value,
};

use super::value::string_to_json;

/// The endpoint for extended transactions.
pub const WRITE_PATH: &str = "/api/queues/write";

/// Has the exception of a failed job, if both keys have the same revision. Stored queues can have stale ones:
/// clients before 0.7.0 left the key unchanged when a job failed again.
pub const ERRORS: &str = "/errors/";
/// Has the progress of a running job, if this key has the lease of its claim.
pub const PROGRESS: &str = "/progress/";
/// Has the result of an acknowledged job, with a TTL.
pub const RESULTS: &str = "/results/";
/// Has the ID of a unique job, under the hash of its key. It counts only while that job exists, so one that a
/// consumer of 0.13.0 has left blocks nothing.
pub const UNIQUE: &str = "/unique/";
/// Has the latest job and period of a periodic job, under the hash of its key.
pub const PERIODS: &str = "/periods/";
/// The hexadecimal digits of such a hash.
pub const HASH_DIGITS: usize = 32;
/// The value of a claim that no consumer holds.
pub const DELAYED: &str = "delayed";
/// How the IDs that producers assign begin. If all keys in [`FAILED`] do, their count is that of the jobs.
pub const ID_START: &str = "0000";
/// The most failed jobs that one write retries or discards.
pub const FAILED_JOBS_PER_WRITE: usize = 500;
/// The most bytes of the jobs in such a write, unless it has only one. The whole request then fits nginx's
/// default limit of 1 MiB.
pub const FAILED_BYTES_PER_WRITE: usize = 1_000_000;

/// The folders whose keys end with an ID.
const JOB_FOLDERS: [&str; 8] = [ITEMS, CLAIMS, ATTEMPTS, FAILED, ERRORS, DUE, PROGRESS, RESULTS];

/// Returns the ID of a unique job. It contains the hash, so that whoever removes the job knows its key in
/// [`UNIQUE`] without a read, and other jobs need no operation for it.
#[must_use]
pub fn unique_id(number: &str, hash: &str) -> String {
    format!("{number}-{hash}")
}

/// Returns the key in [`UNIQUE`] for a job, unless it is not unique.
#[must_use]
pub fn unique_key(queue: &str, id: &str) -> Option<Bytes> {
    let hash = id.get(ID_DIGITS..)?.strip_prefix('-')?;
    let is_hash = hash.len() == HASH_DIGITS && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hash.then(|| job_key(queue.as_bytes(), UNIQUE, hash.as_bytes()))
}

/// Makes the first branch of a transaction that removes a job also delete its key in [`UNIQUE`]. After an
/// undo or an import, that key may belong to another job.
pub fn delete_unique_key(removal: &mut Transaction, queue: &str, id: &str) {
    let Some(key) = unique_key(queue, id) else { return };
    let operand = Operand::Value(Value::Json(string_to_json(id).into()));
    let is_own = Condition { keys: Keys::One(key.clone()), is: Comparison::Equal, operand };
    let delete = Operation::Delete { keys: Keys::One(key), previous: false };
    let position = removal.blocks.len() as u32;
    removal.blocks[0].then.push(Operation::Transact(position));
    removal.blocks.push(Block { conditions: vec![is_own], then: vec![delete], otherwise: Vec::new() });
}

/// Whether the rest of a key in [`FAILED`] is the ID of a job. A queue that is named `NAME/failed` also has
/// its keys there.
#[must_use]
pub fn is_failed_job(id: &[u8]) -> bool {
    let mut folders = JOB_FOLDERS.iter().chain(&[UNIQUE, PERIODS, "/waiters/", "/producers/"]);
    let is_named = |segment: &[u8], part: &str| segment == part.trim_matches('/').as_bytes();
    let mut segments = id.rsplit(|byte| *byte == b'/');
    let name = segments.next().unwrap_or_default();
    let folder = segments.next().unwrap_or_default();
    let is_in_folder = !name.is_empty() && folders.any(|part| is_named(folder, part));
    !is_in_folder && !is_named(name, LAST)
}

/// Whether the value of a key in [`CLAIMS`] is [`DELAYED`].
#[must_use]
pub fn is_delay(claim: &Value) -> bool {
    let Value::Json(text) = claim else { return false };
    text.strip_prefix(b"\"").and_then(|text| text.strip_suffix(b"\"")) == Some(DELAYED.as_bytes())
}

/// Whether a key in [`PROGRESS`] belongs to the running attempt, given its lease and that of the claim.
#[must_use]
pub fn is_current_progress(lease: Option<LeaseId>, claim_lease: Option<LeaseId>) -> bool {
    lease.is_some() && lease == claim_lease
}

/// Whether a put or a failure can have chosen a job's ID, to judge by what follows its number.
#[must_use]
pub fn is_assigned_id(id: &str) -> bool {
    let token = id.get(ID_DIGITS..).and_then(|suffix| suffix.strip_prefix('-'));
    let is_renamed = token.is_some_and(|token| token.parse::<u64>().is_ok());
    id.len() == ID_DIGITS || is_renamed || unique_key("", id).is_some()
}

/// Splits the key of a job into the queue's name, the folder and the ID, if that [`is_assigned_id`].
#[must_use]
pub fn split_key(key: &str) -> Option<(&str, &'static str, &str)> {
    let (start, id) = key.split_at(split_id(key.as_bytes())?.0.len());
    let parts = JOB_FOLDERS.into_iter().find_map(|folder| Some((start.strip_suffix(folder)?, folder, id)));
    parts.filter(|_| is_assigned_id(id))
}

/// Returns the transaction that removes a failed job, if it still has this revision. With `retry_value`, the
/// job returns to its position in the queue.
#[must_use]
pub fn failed_job_removal(queue: &str, id: &str, revision: u64, retry_value: Option<Value>) -> Transaction {
    let key = |folder| Bytes::from(format!("{queue}{folder}{id}"));
    let equals = |folder, operand| Condition { keys: Keys::One(key(folder)), is: Comparison::Equal, operand };
    let delete = |folder| Operation::Delete { keys: Keys::One(key(folder)), previous: false };
    let mut conditions = vec![equals(FAILED, Operand::Revision(revision))];
    let mut then = vec![delete(FAILED), delete(ERRORS)];
    let is_discarded = retry_value.is_none();
    if let Some(value) = retry_value {
        // If the queue's counter was deleted, another job may have the same ID.
        conditions.push(equals(ITEMS, Operand::Version(0)));
        let set = Set { key: key(ITEMS), value: Some(value), lease: Attach::Nothing, previous: false };
        then.push(Operation::Set(set));
    }
    let mut transaction = Transaction::new(conditions, then, Vec::new());
    if is_discarded {
        delete_unique_key(&mut transaction, queue, id);
    }
    transaction
}

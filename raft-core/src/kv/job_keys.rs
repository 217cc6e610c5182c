//! The keys of a job queue. A job's key is the queue's name, one of the folders below, and the job's ID.
//!
//! Claims depend on which keys are jobs, so these rules are part of the log's format.

use alloc::format;
use alloc::string::String;

use bytes::Bytes;

use super::value::Key;

/// Has the value of a job until it is acknowledged or has failed.
pub const ITEMS: &str = "/items/";
/// Hides a job from consumers while it is running or delayed. The key has a TTL, so redelivery needs no
/// process that cleans up, and keeps the job's position.
pub const CLAIMS: &str = "/claims/";
/// Counts a job's deliveries.
pub const ATTEMPTS: &str = "/attempts/";
/// Has the value of a failed job.
pub const FAILED: &str = "/failed/";
/// Has the end of a job's delay in Unix milliseconds, for an export of a revision whose leases have ended.
pub const DUE: &str = "/due/";
/// After the queue's name, the key with the number of the latest job.
pub const LAST: &str = "/last";

/// The JSON value of a claim that no consumer holds.
pub(super) const DELAYED: &[u8] = b"\"delayed\"";
/// The JSON value of a claim that the store has made for a consumer.
pub(super) const CLAIMED: &[u8] = b"\"claimed\"";

/// An ID begins with a number, padded with zeros to this length, so that IDs sort like numbers.
pub const ID_DIGITS: usize = 20;
/// The maximum length of an ID, in bytes.
pub const MAX_ID_LEN: usize = 64;
/// The maximum length of a queue's name in bytes. It leaves space for each folder with an ID of the store.
pub const MAX_NAME_LEN: usize = Key::MAX_LEN - ATTEMPTS.len() - ID_DIGITS;
/// A new job's ID is its number plus its priority times this. A number can be higher than this unit, so an ID
/// does not tell the priority.
pub const PRIORITY_UNIT: u64 = 100_000_000_000_000;
/// The priority that is delivered last.
pub const MAX_PRIORITY: u8 = 9;

/// Whether the rest of a key in a folder is an ID. It has no slash, so no key of a nested queue is a job.
#[must_use]
pub fn is_job_id(id: &[u8]) -> bool {
    let Some((digits, rest)) = id.split_at_checked(ID_DIGITS) else { return false };
    id.len() <= MAX_ID_LEN && digits.iter().all(u8::is_ascii_digit) && !rest.contains(&b'/')
}

/// Formats a number as an ID.
#[must_use]
pub fn job_id(number: u64) -> String {
    format!("{number:0ID_DIGITS$}")
}

/// Returns the ID of a job that fails while another failed job has its own, as after an import. `token` is
/// the revision of its claim.
#[must_use]
pub fn renamed_id(id: &str, token: u64) -> String {
    format!("{id:.ID_DIGITS$}-{token}")
}

/// Returns the key of a job in a folder.
#[must_use]
pub fn job_key(queue: &[u8], folder: &str, id: &[u8]) -> Bytes {
    [queue, folder.as_bytes(), id].concat().into()
}

/// Splits a key that ends with an ID into the queue's name with the folder, and the ID.
#[must_use]
pub fn split_id(key: &[u8]) -> Option<(&[u8], &[u8])> {
    let tail = key.len().saturating_sub(MAX_ID_LEN + 1);
    let slash = tail + key[tail..].iter().rposition(|byte| *byte == b'/')?;
    let (folder, id) = key.split_at(slash + 1);
    is_job_id(id).then_some((folder, id))
}

/// Rules out most keys that are no item and no claim, much faster than [`split_id`]. Every write calls it.
#[inline]
pub(super) fn may_be_job_key(key: &[u8]) -> bool {
    // For any length of an ID, its digits include the eight bytes at one of these distances from its end.
    const DISTANCES: [usize; 4] = [20, 33, 46, 59];
    const HIGH_BITS: u64 = u64::from_ne_bytes([0xf0; 8]);
    const ZEROS: u64 = u64::from_ne_bytes([b'0'; 8]);
    for distance in DISTANCES {
        if key.len() < ITEMS.len() + distance {
            return false;
        }
        let bytes = key[key.len() - distance..].first_chunk();
        if bytes.is_some_and(|bytes| u64::from_ne_bytes(*bytes) & HIGH_BITS == ZEROS) {
            return true;
        }
    }
    false
}

/// Returns the number with which an ID begins. `None` if it is no ID, or the number exceeds 64 bits.
pub(super) fn number_of(id: &[u8]) -> Option<u64> {
    let digits = id.get(..ID_DIGITS).filter(|_| is_job_id(id))?;
    str::from_utf8(digits).ok()?.parse().ok()
}

//! Emulates a queue's requests with plain transactions, for cluster versions from 3 to 9. It also polls and
//! counts for nodes of 0.13.0, which lack those endpoints.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use raft_common::api::job_queue::{DELAYED, is_failed_job};
use raft_common::backend::OnTimeout;
use raft_common::failure::{Failure, FailureCode};
use raft_common::job_waits::{Consumer, MAX_LEFT_TO_IDLE};
use raft_core::kv::job_keys::{
    ATTEMPTS, CLAIMS, DUE, FAILED, ID_DIGITS, ITEMS, LAST, PRIORITY_UNIT, is_job_id, job_id,
};
use raft_core::kv::{
    Branch, Claim, Comparison, Condition, Listing, ListingContent, NewJob, Operand, Operation,
    OperationResult, Transaction,
};
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::put::store_job;
use super::settle::{Delivery, Release};
use super::transactions::{JobKeys, empty, first_match, is_empty, nest, run_all, text};
use super::wait::{Found, Read};
use super::write::{Outcome, QueueWrite, TakenJob};
use super::{Queue, QueueCounts};
use crate::client::backend::responses;
use crate::client::encoded;
use crate::store::{Compare, KeyValue, KeyValueExt as _, Keys, Op, Range, Store, Txn, Value, prefix};

/// The shortest interval between two polls.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The longest one. A search's duration includes the stalls of a node, and retries.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// In between, the interval is this multiple of a search's duration, which grows with the delayed jobs.
const POLL_INTERVAL_FACTOR: u32 = 10;
/// The most jobs that a node lists at once.
const MAX_LISTED: usize = 50;
/// A claim of one job tries this many, because other consumers may take the first ones.
const CANDIDATES: usize = 12;
/// The value of an acknowledged claim, which queues that 0.5.0 stored can still have.
const DONE: &str = "done";

/// As [`Queue::write`].
pub(super) async fn write(
    queue: &Queue,
    txn: &Transaction,
    write: &QueueWrite,
    on_timeout: Option<OnTimeout<'_>>,
) -> Result<Outcome, Failure> {
    match write {
        QueueWrite::Put(jobs, branch) => put(queue, txn, jobs, *branch).await,
        QueueWrite::Claim(request) if is_empty(txn) => claim(queue, *request, on_timeout).await,
        QueueWrite::Claim(_) | QueueWrite::Count => {
            let (result, _) = queue.transact(txn, on_timeout).await?;
            Ok(Outcome { succeeded: result.succeeded, ..Outcome::default() })
        }
    }
}

/// Increments the counter, and writes the jobs if their IDs are free. Otherwise, as after an import, it
/// continues above the IDs that exist.
async fn put(queue: &Queue, txn: &Transaction, jobs: &[NewJob], branch: Branch) -> Result<Outcome, Failure> {
    let counter = format!("{}{LAST}", queue.name());
    let count = jobs.len() as u64;
    let priorities: BTreeSet<u64> = jobs.iter().map(|job| u64::from(job.priority) * PRIORITY_UNIT).collect();
    let mut skipped = 0;
    loop {
        let by = (skipped + count) as i64;
        // Only Celery's puts have a transaction.
        let last = if is_empty(txn) {
            queue.store.increment(&counter, by).await?
        } else {
            increment_from_clock(&queue.store, &counter, by).await?
        };
        let invalid = || Failure::bad_request(format!("{counter} is {last}: it must not be negative"));
        let first =
            u64::try_from(last).ok().and_then(|last| last.checked_sub(count)).ok_or_else(invalid)? + 1;
        let id_of = |(number, job): (u64, &NewJob)| job_id(u64::from(job.priority) * PRIORITY_UNIT + number);
        let ids: Vec<String> = (first..).zip(jobs).map(id_of).collect();

        let mut given = txn.clone();
        let root = &mut given.blocks[0];
        let operations = if branch == Branch::Then { &mut root.then } else { &mut root.otherwise };
        operations.extend(std::iter::zip(&ids, jobs).flat_map(|(id, job)| store_job(queue.keys(id), job)));
        let checked = if_ids_are_free(queue, given, &priorities, first..first + count);
        let (result, _) = queue.transact(&checked, None).await?;
        if let Some(OperationResult::Transacted { succeeded, .. }) = result.results.first() {
            let ids = if *succeeded == (branch == Branch::Then) { ids } else { Vec::new() };
            return Ok(Outcome { succeeded: *succeeded, ids, ..Outcome::default() });
        }
        let offsets = priorities.iter().flat_map(|offset| [offset; 2]);
        let highest = std::iter::zip(&result.results, offsets).filter_map(|(result, offset)| {
            let OperationResult::Got(page) = result else { return None };
            number_of(page.items.first()?)?.checked_sub(*offset)
        });
        skipped = highest.max().unwrap_or(0).saturating_sub(first + count - 1);
    }
}

/// Raises a counter to the Unix time in milliseconds, and increments it. So new tasks do not get the IDs of
/// deleted ones, which an undo would then skip. Other queues need a plain count to be listed while empty.
async fn increment_from_clock(store: &Store, counter: &str, by: i64) -> Result<i64, Failure> {
    let clock = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64;
    let is_ahead = Compare::value(counter, Comparison::Greater, clock);
    let txn =
        Txn::new().when(is_ahead).then(Op::increment(counter, by)).otherwise(Op::set(counter, clock + by));
    match store.txn(txn).await?.results[..] {
        [OperationResult::Incremented { value, .. }] => Ok(value),
        _ => Ok(clock + by),
    }
}

/// Runs `then` if no item or failed job has these numbers. Otherwise reads the last key of each of these two
/// folders, for each priority's offset.
fn if_ids_are_free(
    queue: &Queue,
    then: Transaction,
    offsets: &BTreeSet<u64>,
    numbers: std::ops::Range<u64>,
) -> Transaction {
    let mut txn = empty();
    let nested = nest(&mut txn, then);
    let root = &mut txn.blocks[0];
    root.then.push(nested);
    for offset in offsets {
        for folder in [ITEMS, FAILED] {
            let key = |number| queue.keys(&job_id(offset + number)).of(folder);
            let below = |end| Keys::Range { from: key(numbers.start), to: Some(key(end)) };
            let keys = below(numbers.end);
            root.conditions.push(Condition { keys, is: Comparison::Equal, operand: Operand::Version(0) });
            let keys = below(numbers.end.max(PRIORITY_UNIT));
            let last = Listing { keys, descending: true, limit: 1, show: ListingContent::Keys };
            root.otherwise.push(Operation::Get(last));
        }
    }
    txn
}

/// Returns the rest of a key after its last slash.
fn id_of(entry: &KeyValue) -> &[u8] {
    entry.key.rsplit(|byte| *byte == b'/').next().unwrap_or_default()
}

fn number_of(entry: &KeyValue) -> Option<u64> {
    str::from_utf8(id_of(entry).get(..ID_DIGITS)?).ok()?.parse().ok()
}

#[derive(Deserialize)]
struct JobPage {
    jobs: Vec<ListedJob>,
    after: Option<String>,
}

#[derive(Deserialize)]
struct ListedJob {
    id: String,
}

/// The first waiting jobs.
#[derive(Default)]
struct Candidates {
    ids: Vec<String>,
    ignored_key: Option<String>,
}

async fn search(queue: &Queue, limit: usize) -> Result<Candidates, Failure> {
    let name = queue.name();
    let store = &queue.store;
    let first_page = format!("/api/queues/jobs?queue={}&state=waiting&limit={limit}", encoded(name));
    let mut path = first_page.clone();
    let mut found = Candidates::default();
    loop {
        let body = store.backend.read_json(&path, Duration::ZERO, store.options).await?;
        let page: JobPage = responses::parse(&body)?;
        for ListedJob { id } in page.jobs {
            if is_job_id(id.as_bytes()) {
                found.ids.push(id);
            } else if !id.contains('/') {
                found.ignored_key.get_or_insert_with(|| format!("{name}{ITEMS}{id}"));
            }
        }
        // An ID begins with a digit, and ':' follows the digits.
        match page.after.filter(|after| found.ids.is_empty() && after.as_str() < ":") {
            Some(after) => path = format!("{first_page}&after={}", encoded(&after)),
            None => return Ok(found),
        }
    }
}

/// As `GET /api/queues/wait`. The number of jobs is a lower bound.
pub(super) async fn poll(queue: &Queue, read: Read) -> Result<Found, Failure> {
    let began = Instant::now();
    let mut found = search(queue, CANDIDATES).await?;
    let interval = poll_interval(began.elapsed());
    match read {
        Read::Wait(_) if found.ids.is_empty() => sleep(interval).await,
        Read::Wait(Consumer::Busy) if found.ids.len() as u64 <= MAX_LEFT_TO_IDLE => {
            sleep(interval).await;
            let later = search(queue, CANDIDATES).await?;
            found.ids.retain(|id| later.ids.contains(id));
        }
        Read::Wait(_) | Read::Count | Read::Check => {}
    }
    Ok(Found { waiting: found.ids.len() as u64, ignored_key: found.ignored_key })
}

fn poll_interval(search: Duration) -> Duration {
    (search * POLL_INTERVAL_FACTOR).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)
}

async fn claim(queue: &Queue, request: Claim, on_timeout: Option<OnTimeout<'_>>) -> Result<Outcome, Failure> {
    let ids = search(queue, MAX_LISTED.min(request.limit as usize - 1 + CANDIDATES)).await?.ids;
    if ids.is_empty() {
        return Ok(Outcome { waiting: Some(0), ..Outcome::default() });
    }
    let (result, revision) = match queue.transact(&claim_transaction(queue, &ids, request), on_timeout).await
    {
        // The quota charges a claim for the candidate that needs the most space. If the first job was claimed
        // before, its key for the attempts exists, and it may still fit.
        Err(failure) if failure.code == FailureCode::TooLarge => {
            queue.transact(&claim_transaction(queue, &ids[..1], request), on_timeout).await?
        }
        written => written?,
    };
    let taken = taken_jobs(result.results, &ids, revision.0);
    let last_tried = taken.last().map_or(&ids[ids.len().min(CANDIDATES) - 1], |(job, _)| &job.id);
    let waiting = ids.iter().filter(|id| *id > last_tried).count() as u64;
    let mut outcome = Outcome { succeeded: true, waiting: Some(waiting), ..Outcome::default() };
    for (job, has_value) in taken {
        let is_exhausted = request.max_attempts.is_some_and(|max| job.attempt > u64::from(max));
        let delivery = Delivery::new(queue, job);
        // If one of these writes fails, the claim expires. The other jobs must still be delivered.
        if !has_value {
            let _ = delivery.release(&Release::Uncounted { delay: None }).await;
        } else if !is_exhausted {
            outcome.taken.push(delivery.job);
        } else if delivery.fail(None).await == Ok(true) {
            outcome.failed.push(delivery.job.id);
        }
    }
    Ok(outcome)
}

/// Consumers must be able to drain a full store, so nodes accept a transaction of this form above the quota:
/// see `raft-node/src/node/claim_reserve.rs`.
fn claim_transaction(queue: &Queue, ids: &[String], request: Claim) -> Transaction {
    let branch = |id: &String| claim_branch(queue.keys(id), request);
    let one = first_match(ids.iter().take(CANDIDATES).map(branch));
    let batch = &ids[..ids.len().min(request.limit as usize)];
    if batch.len() == 1 {
        return one;
    }
    let mut txn = run_all(batch.iter().map(|id| first_match([branch(id)])));
    if request.max_attempts.is_some() {
        // A job that may have crashed its consumer is claimed alone, so that it uses no attempts of others.
        let otherwise = nest(&mut txn, one);
        let root = &mut txn.blocks[0];
        root.conditions = batch.iter().map(|id| Condition::absent(queue.keys(id).of(ATTEMPTS))).collect();
        root.otherwise.push(otherwise);
    }
    txn
}

/// [`taken_jobs`] reads the results of these operations.
fn claim_branch(keys: JobKeys<'_>, request: Claim) -> (Vec<Condition>, Vec<Operation>) {
    let is_waiting = vec![Condition::present(keys.of(ITEMS)), Condition::absent(keys.of(CLAIMS))];
    let mut operations = keys.delete([DUE]);
    match request.ttl_ms {
        Some(ttl_ms) => {
            let item = Keys::One(keys.of(ITEMS));
            operations.extend([
                keys.set(CLAIMS, text("claimed"), Some(ttl_ms)),
                Operation::Increment { key: keys.of(ATTEMPTS), by: 1 },
                Operation::Get(Listing {
                    keys: item,
                    descending: false,
                    limit: 1,
                    show: ListingContent::Values,
                }),
            ]);
        }
        None => {
            let remove = |folder| Operation::Delete { keys: Keys::One(keys.of(folder)), previous: true };
            operations.extend([remove(ATTEMPTS), remove(ITEMS)]);
        }
    }
    (is_waiting, operations)
}

/// Returns the jobs that a claim has taken, and whether the response had space for the value of each.
fn taken_jobs(results: Vec<OperationResult>, ids: &[String], token: u64) -> Vec<(TakenJob, bool)> {
    let mut jobs = Vec::new();
    let mut branches = 0;
    let mut attempt = 1;
    let mut lease = None;
    for result in results {
        let item = match result {
            OperationResult::Transacted { .. } => {
                branches += 1;
                continue;
            }
            OperationResult::Set { written, .. } => {
                lease = written.lease;
                continue;
            }
            OperationResult::Incremented { value, .. } => {
                attempt = value.max(1) as u64;
                continue;
            }
            OperationResult::Got(mut page) => page.items.pop(),
            OperationResult::Deleted { mut previous, .. } => match previous.pop() {
                Some(entry) if !is_item(&entry) => {
                    attempt = entry.decode::<u64>().unwrap_or(0).saturating_add(1);
                    continue;
                }
                Some(item) => Some(item),
                None => continue,
            },
        };
        // Only a batch can exceed the response's limit. It has one branch for each ID.
        let id = item
            .as_ref()
            .map_or_else(|| ids[branches - 1].clone(), |item| String::from_utf8_lossy(id_of(item)).into());
        let created = item.as_ref().map_or(0, |item| item.created.0);
        let value = item.and_then(|item| item.value);
        let has_value = value.is_some();
        let value = value.unwrap_or(Value::Bytes(Default::default()));
        jobs.push((TakenJob { id, value, attempt, token, created, lease }, has_value));
    }
    jobs
}

fn is_item(entry: &KeyValue) -> bool {
    entry.key[..entry.key.len() - id_of(entry).len()].ends_with(ITEMS.as_bytes())
}

/// As `GET /api/queues/counts`. It lists the claims and the failed jobs, at one revision.
pub(super) async fn counts(queue: &Queue) -> Result<QueueCounts, Failure> {
    let store = &queue.store;
    let name = queue.name();
    let with_ids = |folder| Range::new(format!("{name}{folder}0")..format!("{name}{folder}:"));
    let claims = store.range(with_ids(CLAIMS)).await?;
    let count = |state| claims.items.iter().filter(|claim| claim.value == Some(text(state))).count() as u64;
    let delayed = count(DELAYED);
    let running = claims.count - delayed - count(DONE);
    let items = store.range(with_ids(ITEMS).count_only().at_revision(claims.revision)).await?.count;
    let folder = format!("{name}{FAILED}");
    let keys = store.range(Range::new(prefix(&folder)).keys_only().at_revision(claims.revision)).await?.items;
    let failed = keys.iter().filter(|entry| is_failed_job(&entry.key[folder.len()..])).count() as u64;
    Ok(QueueCounts { waiting: items.saturating_sub(running + delayed), running, delayed, failed })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_poll_interval_follows_the_duration_of_a_search_but_not_of_a_stall() {
        let intervals = [1, 67, 3000].map(|ms| poll_interval(Duration::from_millis(ms)).as_millis());
        assert_eq!(intervals, [200, 670, 2000]);
    }
}

//! Applies the log to a further store, and compares the keys before and after each command with its response:
//!
//! - No job is lost, overwritten or held twice, and no number is given twice, not even after a restore.
//! - A claim takes the first waiting jobs, and counts their attempts.
//! - The lock has one holder, and a refused request changes nothing.

use std::collections::BTreeSet;

use bytes::Bytes;
use raft_core::kv::{
    Answer, Branch, Claim, Command, Effect, ExtendedResult, ExtendedTransaction, Grant, LeaseId, NewJob,
    Operation, OperationResult, QueueRequest, Reply, Request, Response, Store, Transaction, raise_revision,
};
use raft_core::state_machine::{Committed, StateMachine as _};
use raft_core::types::{Level, LogIndex};

use super::keys::{DELAYED, JobName, QUEUES, StoredKeys, queue_named};
use super::workload::{LOCK, encode, number, of_queue, run};

const PRIORITY_UNIT: u64 = 100_000_000_000_000;

/// The log index at which a restored backup continues: a time in microseconds since 1970.
const RESTORED_INDEX: LogIndex = LogIndex(4_000_000_000_000_000);

/// The state after some commands.
#[derive(Default)]
pub(crate) struct LogCheck {
    store: Store,
    level: Level,
    keys: StoredKeys,
    /// The numbers that the store has given to jobs.
    numbers: BTreeSet<u64>,
    /// The lease of the client that has last got the lock.
    lock_holder: Option<LeaseId>,
    /// The number of jobs that the store has delivered.
    pub(crate) delivered: u64,
}

/// The keys before and after one command.
struct Step<'a> {
    before: &'a StoredKeys,
    after: &'a StoredKeys,
    /// The client's own operations that ran.
    given: Vec<&'a Operation>,
}

impl LogCheck {
    pub(crate) fn raise_level(&mut self, level: Level) {
        self.level = level;
        self.store.level_raised(level);
    }

    /// Applies and checks a command. Returns its response.
    pub(crate) fn apply(&mut self, index: LogIndex, command: &Bytes) -> Bytes {
        let digest = self.store.digest();
        let response = self.store.apply(&[Committed { index, command }]).remove(0);
        let before = std::mem::replace(&mut self.keys, StoredKeys::of(&self.store));
        let after = self.keys.clone();
        if let Some(Request::Extended(request)) = Request::decode(command) {
            assert!(self.level >= Level::QUEUES, "Level: {request:?} ran at level {}", self.level);
            match Response::decode(&response).expect("the response to a request") {
                Response { revision, reply: Reply::Extended(result) } => {
                    let given = operations(&request.transaction, result.transaction.succeeded);
                    let step = Step { before: &before, after: &after, given };
                    self.check_extended(&step, &request, &result, revision);
                }
                Response { reply: Reply::Answer(Answer::Refused(refusal)), .. } => {
                    assert!(request.grant.is_some(), "Job Requests: {request:?} is refused: {refusal}");
                    assert_eq!(
                        self.store.digest(),
                        digest,
                        "Job Requests: the refusal at {index} has an effect"
                    );
                }
                other => panic!("Job Requests: {request:?} is answered with {other:?}"),
            }
        } else {
            let given = match (Command::decode(command), Answer::decode(&response)) {
                (Some(Command::Transact(transaction)), Answer::Transacted(result)) => {
                    operations(&transaction, result.succeeded).into_iter().cloned().collect()
                }
                _ => Vec::new(),
            };
            Step { before: &before, after: &after, given: given.iter().collect() }.check_jobs_remain(&[]);
        }
        after.check_index(&self.store, "the log's store");
        response
    }

    /// Takes a snapshot, if the cluster version has job numbers.
    pub(crate) fn backup(&mut self) -> Option<Vec<Bytes>> {
        if self.level < Level::QUEUES {
            return None;
        }
        self.store.freeze();
        let pieces = std::iter::from_fn(|| self.store.next_piece()).filter(|it| !it.is_empty()).collect();
        self.store.thaw();
        Some(pieces)
    }

    /// Restores a backup as `raft-server restore` does, and checks a put into each queue.
    pub(crate) fn check_restore(&mut self, backup: &[Bytes]) {
        self.store = Store::new();
        let first = raise_revision(&backup[0], RESTORED_INDEX).expect("the first piece");
        for piece in std::iter::once(&first).chain(&backup[1..]) {
            self.store.restore_piece(piece).expect("the store's own piece");
        }
        self.store.restored().expect("all pieces");
        self.raise_level(self.level);
        self.keys = StoredKeys::of(&self.store);
        for (index, queue) in (RESTORED_INDEX.0 + 1..).zip(QUEUES) {
            let put = vec![NewJob { value: Some(number(0)), priority: 0, delay: None }; 3];
            let request = QueueRequest { name: queue.into(), put, ..QueueRequest::default() };
            self.apply(LogIndex(index), &encode(of_queue(run(vec![]), request)));
        }
    }

    fn check_extended(
        &mut self,
        step: &Step<'_>,
        request: &ExtendedTransaction,
        result: &ExtendedResult,
        revision: LogIndex,
    ) {
        if let Some(grant) = request.grant {
            self.check_lock(step, grant, result);
        }
        let Some(request) = &request.queue else { return step.check_jobs_remain(&[]) };
        let queue = queue_named(&request.name);
        let removed = result.claimed.iter().filter(|job| job.lease.is_none()).map(|job| &job.id);
        let mut removed: Vec<JobName> = removed.map(|id| JobName::of(queue, id)).collect();
        // A claim with a TTL must keep its jobs.
        removed.retain(|_| request.claim.is_some_and(|claim| claim.ttl_ms.is_none()));
        step.check_jobs_remain(&removed);
        let is_chosen = result.transaction.succeeded == (request.put_in == Branch::Then);
        let put = if is_chosen { &request.put[..] } else { &[] };
        assert_eq!(result.ids.len(), put.len(), "Job Requests: {request:?} has {result:?}");
        for (job, id) in put.iter().zip(&result.ids) {
            let number = id - u64::from(job.priority) * PRIORITY_UNIT;
            assert!(self.numbers.insert(number), "Unique Job Ids: {number} is given again at {revision}");
            let counter = step.after.number(format!("{queue}/last").as_bytes());
            assert!(counter >= number, "Unique Job Ids: the counter of {queue} is below {number}");
            step.check_put(&JobName::numbered(queue, *id), job);
        }
        if let Some(claim) = request.claim {
            step.check_claim(queue, claim, result, revision);
            self.delivered += result.claimed.len() as u64;
        }
        let waiting = step.after.waiting(queue).len() as u64;
        assert_eq!(result.waiting, waiting, "Job Index: the response at {revision} miscounts {queue}");
    }

    /// The oldest contender holds the lock.
    fn check_lock(&mut self, step: &Step<'_>, Grant { lease, .. }: Grant, result: &ExtendedResult) {
        let key_of = |lease| Bytes::from(format!("{LOCK}{lease}"));
        assert!(!step.before.0.contains_key(&key_of(lease)), "One Lock Holder: {lease} is granted twice");
        let is_attached = self.store.lease_keys(lease).eq([&key_of(lease)]);
        assert!(is_attached, "One Lock Holder: the key of {lease} does not end with it");
        let [_, OperationResult::Got(contenders)] = &result.transaction.results[..] else {
            panic!("Job Requests: a contender gets {result:?}")
        };
        if contenders.items.iter().min_by_key(|item| item.created).is_some_and(|it| it.lease == Some(lease)) {
            let other = self.lock_holder.replace(lease).filter(|it| step.before.0.contains_key(&key_of(*it)));
            assert_eq!(other, None, "One Lock Holder: {lease} gets the lock too");
        }
    }
}

impl Step<'_> {
    fn is_changed_by_client(&self, key: &Bytes) -> bool {
        self.given.iter().any(|operation| match operation.effect() {
            Effect::Delete { keys, .. } => keys.contains(key),
            effect => effect.written_key() == Some(key),
        })
    }

    /// A job stays as it is, unless it fails, or the client changes it or has `removed` it with a claim.
    fn check_jobs_remain(&self, removed: &[JobName]) {
        for (queue, folder) in QUEUES.into_iter().flat_map(|queue| [(queue, "items"), (queue, "failed")]) {
            for job in self.before.jobs(queue, folder) {
                let before = self.before.get(&job, folder);
                if self.is_changed_by_client(&job.key(folder)) {
                    continue;
                }
                if let after @ Some(_) = self.after.get(&job, folder) {
                    assert_eq!(before, after, "No Job Overwritten: {job:?}");
                    continue;
                }
                let has_failed = self.after.value(&job, "failed") == self.before.value(&job, folder);
                assert!(has_failed || removed.contains(&job), "No Job Lost: {job:?} has disappeared");
            }
        }
    }

    fn check_put(&self, name: &JobName, job: &NewJob) {
        let stored = ["items", "failed"].into_iter().find_map(|folder| self.before.get(name, folder));
        assert_eq!(stored, None, "No Job Overwritten: a new job gets the ID of another");
        assert_eq!(
            self.after.value(name, "items"),
            job.value.as_ref(),
            "No Job Lost: {name:?} is not stored"
        );
        if let Some(delay) = job.delay.filter(|_| job.value.is_some()) {
            let stored = ["claims", "due"].map(|folder| self.after.value(name, folder).cloned());
            assert_eq!(stored, [Some(DELAYED), Some(number(delay.due_unix_ms))], "Job Delays: {name:?}");
        }
    }

    fn check_claim(&self, queue: &'static str, claim: Claim, result: &ExtendedResult, revision: LogIndex) {
        let claimed: Vec<JobName> = result.claimed.iter().map(|job| JobName::of(queue, &job.id)).collect();
        let failed: Vec<JobName> = result.failed.iter().map(|id| JobName::of(queue, id)).collect();
        for (name, job) in claimed.iter().zip(&result.claimed) {
            assert_eq!(self.before.get(name, "claims"), None, "One Job Holder: {name:?} is claimed again");
            let stored = self.after.get(name, "claims").map(|claim| (claim.revision, claim.lease));
            let expected = claim.ttl_ms.map(|_| (revision, job.lease));
            assert_eq!(stored, expected, "One Job Holder: nothing guards {name:?}");
            let is_kept = self.after.get(name, "items").is_some();
            assert_eq!(is_kept, job.lease.is_some(), "One Job Holder: {name:?} has no lease, or no item");
            assert_eq!(self.before.value(name, "items"), Some(&job.value), "No Job Lost: {name:?} differs");
            let counted = self.after.number(&name.key("attempts"));
            let expected = (self.attempt(name), if is_kept { self.attempt(name) } else { 0 });
            assert_eq!((job.attempt, counted), expected, "Job Attempts: {name:?}");
        }
        for name in claimed.iter().chain(&failed) {
            assert_eq!(self.after.get(name, "due"), None, "Job Delays: {name:?} keeps its due time");
        }
        assert_eq!(
            (claimed, failed),
            self.expected_claim(queue, claim),
            "Job Order: {claim:?} at {revision}"
        );
    }

    fn attempt(&self, job: &JobName) -> u64 {
        self.before.number(&job.key("attempts")) + 1
    }

    /// The jobs that a claim must deliver, and those that must fail. No queue reaches the limits of its size.
    fn expected_claim(&self, queue: &'static str, claim: Claim) -> (Vec<JobName>, Vec<JobName>) {
        let mut claimed: Vec<JobName> = Vec::new();
        let mut failed = Vec::new();
        let is_alone = |job: &JobName| claim.max_attempts.is_some() && self.attempt(job) > 1;
        for job in self.before.waiting(queue) {
            let is_full = claimed.len() == claim.limit as usize || claimed.iter().any(is_alone);
            if is_full || self.is_changed_by_client(&job.key("items")) {
                break;
            }
            if claim.max_attempts.is_some_and(|max| self.attempt(&job) > u64::from(max)) {
                failed.push(job);
            } else if is_alone(&job) && !claimed.is_empty() {
                break;
            } else {
                claimed.push(job);
            }
        }
        (claimed, failed)
    }
}

/// The operations of a transaction's branch. Clients change no existing job in a nested transaction.
fn operations(transaction: &Transaction, succeeded: bool) -> Vec<&Operation> {
    let first = &transaction.blocks[0];
    if succeeded { first.then.iter().collect() } else { first.otherwise.iter().collect() }
}

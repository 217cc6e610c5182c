//! Tests of the index of jobs, and of transactions that put, claim and grant.

use super::super::job_keys::{
    MAX_ID_LEN, MAX_NAME_LEN, PRIORITY_UNIT, is_job_id, job_id, may_be_job_key, split_id,
};
use super::super::lease_permissions::limited;
use super::super::work::MAX_SCAN_WORK;
use super::*;

/// A store, with the log index of its last command.
struct Server {
    store: Store,
    index: u64,
}

impl Server {
    fn new() -> Server {
        let mut store = Store::new();
        store.level_raised(Level::LATEST);
        Server { store, index: 0 }
    }

    fn apply(&mut self, command: &Bytes) -> Reply {
        self.index += 1;
        let results = self.store.apply(&[Committed { index: LogIndex(self.index), command }]);
        Response::decode(&results[0]).unwrap().reply
    }

    fn write(&mut self, operations: Vec<Operation>) {
        let reply = self.apply(&Request::Transact(Transaction::new(vec![], operations, vec![])).encode());
        assert_matches!(reply, Reply::Answer(Answer::Transacted(_)));
    }

    fn send(&mut self, request: ExtendedTransaction) -> ExtendedResult {
        match self.apply(&encode(request)) {
            Reply::Extended(result) => *result,
            other => panic!("not executed: {other:?}"),
        }
    }

    /// Sends a request that must change nothing, and returns its answer.
    fn reject(&mut self, request: ExtendedTransaction) -> Answer {
        let digest = self.store.digest();
        let Reply::Answer(answer) = self.apply(&encode(request)) else { panic!("it was executed") };
        assert_eq!(self.store.digest(), digest);
        answer
    }

    fn put(&mut self, count: usize) -> Vec<u64> {
        self.send(put(vec![job("1"); count])).ids
    }

    /// Returns the IDs of the claimed jobs.
    fn claim(&mut self, request: ExtendedTransaction) -> Vec<u64> {
        self.send(request).claimed.iter().map(|job| number(&job.id)).collect()
    }

    fn value(&self, key: &str) -> Option<Value> {
        self.store.stored(key.as_bytes()).map(|stored| stored.item().value)
    }

    fn counts(&self) -> [u64; 3] {
        let JobCounts { waiting, running, delayed } = self.store.job_counts(b"q");
        [waiting, running, delayed]
    }
}

fn encode(request: ExtendedTransaction) -> Bytes {
    Request::Extended(request.into()).encode()
}

fn number(id: &[u8]) -> u64 {
    str::from_utf8(id).unwrap().parse().unwrap()
}

fn key(folder: &str, id: u64) -> String {
    format!("q/{folder}/{}", job_id(id))
}

fn remove(key: &str) -> Operation {
    delete(Keys::One(bytes(key)))
}

fn job(value: &str) -> NewJob {
    NewJob { value: Some(json(value)), priority: 0, delay: None }
}

fn delayed() -> NewJob {
    NewJob { delay: Some(Delay { ttl_ms: 500, due_unix_ms: 1234 }), ..job("1") }
}

fn of_queue(queue: QueueRequest) -> ExtendedTransaction {
    let transaction = Transaction::new(vec![], vec![], vec![]);
    ExtendedTransaction { transaction, grant: None, queue: Some(QueueRequest { name: bytes("q"), ..queue }) }
}

fn put(put: Vec<NewJob>) -> ExtendedTransaction {
    of_queue(QueueRequest { put, ..QueueRequest::default() })
}

fn claim(limit: u32, ttl_ms: Option<u64>, max_attempts: Option<u32>) -> ExtendedTransaction {
    of_queue(QueueRequest { claim: Some(Claim { limit, ttl_ms, max_attempts }), ..QueueRequest::default() })
}

fn after(operations: Vec<Operation>, request: ExtendedTransaction) -> ExtendedTransaction {
    ExtendedTransaction { transaction: Transaction::new(vec![], operations, vec![]), ..request }
}

const TTL: Option<u64> = Some(1000);

#[test]
fn an_id_has_twenty_digits_no_slash_and_at_most_64_bytes() {
    let digits = job_id(7);
    for length in digits.len()..=MAX_ID_LEN + 1 {
        let id = format!("{digits:x<length$}");
        let key = format!("/items/{id}");
        let is_job = may_be_job_key(key.as_bytes()) && split_id(key.as_bytes()).is_some();
        assert_eq!(is_job, length <= MAX_ID_LEN, "{id}");
    }
    for other in [&digits[1..], &format!("{}x", &digits[1..]), &format!("{digits}/x"), ""] {
        assert!(!is_job_id(other.as_bytes()), "{other}");
    }
    assert!(!may_be_job_key(b"sessions/3f2b8c1e-9a4d-4e7f-b6c5-0d1e2f3a4b5c"));
}

#[test]
fn the_index_follows_the_keys_at_every_level_and_through_a_snapshot() {
    for level in [Level::TRANSACTIONS, Level::LATEST] {
        let mut store = Store::new();
        store.level_raised(level);
        let mut keys: Vec<_> = (1..=4).map(|id| set(&key("items", id), "1")).collect();
        keys.push(set(&key("claims", 1), "\"claimed by 0.13.0\""));
        keys.extend([2, 5].map(|id| set(&key("claims", id), "\"delayed\"")));
        keys.extend([set("q/items/last", "1"), set(&key("items/items", 6), "1")]);
        transact(&mut store, 1, vec![], keys);
        for mut store in [store.copied(), store] {
            assert_eq!(store.job_counts(b"q"), JobCounts { waiting: 2, running: 1, delayed: 1 });
            assert_eq!(store.job_counts(b"q/items").waiting, 1);
            transact(&mut store, 2, vec![], vec![remove(&key("claims", 2)), remove(&key("items", 3))]);
            let waiting =
                |after: &str| Vec::from_iter(store.waiting_jobs(b"q", after.as_bytes()).map(number));
            assert_eq!((waiting(""), waiting(&job_id(2))), (vec![2, 4], vec![4]));
            transact(&mut store, 3, vec![], vec![delete(Keys::all())]);
            assert_eq!(format!("{:?}", store.queues), "QueueIndex({})");
        }
    }
}

#[test]
fn numbers_do_not_repeat_after_the_counter_is_deleted_or_lowered() {
    for ahead in [0, 20] {
        let mut server = Server::new();
        let start = server.put(1)[0] + ahead;
        assert!(start > 1 << 32);
        let mut ids = Vec::new();
        for reset in
            [set("q/last", &format!("{start}")), set("q/last", &format!("{start}")), remove("q/last")]
        {
            server.write(vec![reset, delete(Keys::starting_with(b"q/items/"))]);
            let new = server.put(30);
            assert!(new.is_sorted() && new.iter().all(|id| !ids.contains(id)), "{new:?} after {ids:?}");
            assert_eq!(server.value("q/last"), Some(json(&format!("{}", new[29]))));
            ids.extend(new);
            server.store = server.store.copied();
        }
        assert!(ids.iter().all(|id| server.store.generated_numbers().contains(id)));
    }
}

#[test]
fn a_put_continues_above_stored_and_failed_jobs_instead_of_overwriting_one() {
    for (taken, highest) in [("items", "failed"), ("failed", "items")] {
        let mut server = Server::new();
        let next = server.put(10)[9] + 1;
        let foreign = [key(taken, next + 1), key(highest, next + 50), key(highest, u64::MAX)];
        let mut writes: Vec<_> = foreign.iter().map(|key| set(key, "\"kept\"")).collect();
        writes.push(set(&format!("q/{highest}/01 is no ID"), "1"));
        server.write(writes);
        assert_eq!(server.put(3), [next, next + 51, next + 52]);
        assert!(foreign.iter().all(|key| server.value(key) == Some(json("\"kept\""))));
    }
}

#[test]
fn a_put_delays_prioritises_and_reserves() {
    let mut server = Server::new();
    let jobs =
        vec![NewJob { priority: 9, ..job("1") }, delayed(), NewJob { value: None, ..delayed() }, job("2")];
    let result = server.send(put(jobs));
    let first = result.ids[1] - 1;
    assert_eq!(result.ids, [first + 9 * PRIORITY_UNIT, first + 1, first + 2, first + 3]);
    assert_eq!((result.waiting, server.counts(), server.store.keys()), (2, [2, 0, 1], 6));
    assert_eq!(server.value(&key("due", first + 1)), Some(json("1234")));
    assert_eq!(server.claim(claim(9, TTL, None)), [result.ids[3], result.ids[0]]);
}

#[test]
fn a_put_runs_in_its_branch_and_a_claim_in_both() {
    for (put_in, holds) in
        [Branch::Then, Branch::Otherwise].into_iter().flat_map(|it| [(it, true), (it, false)])
    {
        let mut server = Server::new();
        let waiting = server.put(1);
        let claim = Some(Claim { limit: 9, ttl_ms: TTL, max_attempts: None });
        let mut request =
            of_queue(QueueRequest { put: vec![job("1")], put_in, claim, ..QueueRequest::default() });
        let condition = if holds { Condition::absent } else { Condition::present };
        let with_lease = attached("b", "1", Attach::New { ttl_ms: 1 });
        request.transaction = Transaction::new(vec![condition(bytes("a"))], vec![with_lease], vec![get("a")]);
        let result = server.send(request);
        let added = u64::from(holds == (put_in == Branch::Then));
        assert_eq!((result.ids.len() as u64, result.waiting), (added, added));
        assert_eq!((result.transaction.succeeded, result.transaction.results.len()), (holds, 1));
        let stored = server.store.stored(key("claims", waiting[0]).as_bytes()).unwrap();
        assert_eq!((result.claimed.len(), result.claimed[0].lease), (1, stored.lease));
    }
}

#[test]
fn a_rejected_request_changes_nothing() {
    let mut server = Server::new();
    server.put(1);
    let grant = Some(Grant { lease: LeaseId(1 << 40), ttl_ms: 1000 });
    let twice = ExtendedTransaction { grant, ..after(vec![set("q/last", "1")], put(vec![job("1")])) };
    assert_eq!(server.reject(twice), Answer::Refused(Refusal::ChangedTwice(bytes("q/last"))));
    assert_eq!(server.reject(put(vec![NewJob { priority: 10, ..job("1") }])), Answer::Unreadable);
    let too_many = server.reject(put(vec![delayed(); 62_501]));
    assert_eq!(too_many, Answer::Refused(Refusal::TooManyKeys { most: MAX_SCAN_WORK }));
    server.write(vec![set("q/last", "\"text\"")]);
    assert_eq!(server.reject(put(vec![job("1")])), Answer::Refused(Refusal::NoNumber(bytes("q/last"))));
    for counter in [i64::MAX, i64::MIN] {
        server.write(vec![set("q/last", &format!("{counter}"))]);
        assert_eq!(server.reject(put(vec![job("1")])), Answer::Refused(Refusal::OutOfRange(bytes("q/last"))));
    }
}

#[test]
fn a_claim_writes_no_key_that_is_too_long() {
    let mut server = Server::new();
    let named = |length, mut request: ExtendedTransaction| {
        request.queue.as_mut().unwrap().name = bytes(&"q".repeat(length));
        request
    };
    assert_eq!(server.reject(named(MAX_NAME_LEN + 1, put(vec![job("1")]))), Answer::Unreadable);
    let ids = server.send(named(MAX_NAME_LEN, put(vec![job("1")]))).ids;
    assert_eq!(server.claim(named(MAX_NAME_LEN, claim(1, TTL, None))), ids);
    server.write(vec![set(&format!("{}/items/{}x", "q".repeat(MAX_NAME_LEN), job_id(1)), "1")]);
    assert_eq!(server.reject(named(MAX_NAME_LEN, claim(1, TTL, None))), Answer::Unreadable);
}

#[test]
fn every_kind_of_claim_deletes_the_due_time() {
    for (request, left) in [(claim(1, TTL, None), 4), (claim(1, None, None), 1), (claim(1, TTL, Some(0)), 2)]
    {
        let mut server = Server::new();
        let id = server.send(put(vec![delayed()])).ids[0];
        assert_eq!((server.claim(request.clone()), server.store.keys()), (vec![], 4));
        server.write(vec![remove(&key("claims", id))]);
        server.send(request);
        assert_eq!((server.value(&key("due", id)), server.store.keys()), (None, left));
    }
}

#[test]
fn a_redelivered_job_is_claimed_alone_and_fails_after_its_last_attempt() {
    let mut server = Server::new();
    let ids = server.put(5);
    server.write(vec![set(&key("attempts", ids[1]), "1"), set(&key("attempts", ids[2]), "2")]);
    assert_eq!(server.claim(claim(9, TTL, Some(2))), ids[..1]);
    let second = server.send(claim(9, TTL, Some(2))).claimed;
    assert_eq!(Vec::from_iter(second.iter().map(|job| (number(&job.id), job.attempt))), [(ids[1], 2)]);
    let third = server.send(claim(1, TTL, Some(2)));
    assert_eq!((third.failed, number(&third.claimed[0].id)), (vec![bytes(&job_id(ids[2]))], ids[3]));
    let stored = ["items", "attempts", "failed"].map(|folder| server.value(&key(folder, ids[2])));
    assert_eq!((stored, server.counts()), ([None, None, Some(json("1"))], [1, 3, 0]));
    server.write(vec![delete(Keys::starting_with(b"q/claims/"))]);
    assert_eq!(server.claim(claim(9, TTL, None)).len(), 4, "without max_attempts, no job is claimed alone");
}

#[test]
fn a_job_that_fails_in_a_claim_replaces_only_its_copy() {
    let mut server = Server::new();
    let ids = server.put(2);
    for (id, imported) in ids.iter().zip(["1", "2"]) {
        server.write(vec![set(&key("attempts", *id), "1"), set(&key("failed", *id), imported)]);
    }
    let renamed = |revision| format!("{}-{revision}", key("failed", ids[1]));
    let first_claim = server.index + 2;
    server.write(vec![set(&renamed(first_claim), "3")]);
    assert_eq!(server.send(claim(1, TTL, Some(1))).failed, [bytes(&job_id(ids[0]))]);
    assert_eq!(server.send(claim(1, TTL, Some(1))).failed, [bytes(&job_id(ids[1]))]);
    let keys = [key("failed", ids[0]), key("failed", ids[1]), renamed(first_claim), renamed(first_claim + 1)];
    assert_eq!(keys.map(|key| server.value(&key)), ["1", "2", "3", "1"].map(|value| Some(json(value))));
    assert_eq!(server.counts(), [0, 0, 0]);
}

#[test]
fn a_claim_is_bounded_in_jobs_bytes_and_work() {
    let mut server = Server::new();
    server.send(put(vec![delayed(); 2000]));
    server.put(600);
    let before = server.store.work.done();
    assert_eq!(server.claim(claim(1, TTL, None)).len(), 1);
    assert!(server.store.work.done() - before < 100);
    assert_eq!(server.send(claim(1, TTL, Some(0))).failed.len(), Claim::MAX_JOBS);
    assert_eq!(server.claim(claim(u32::MAX, None, None)).len(), Claim::MAX_JOBS);
    let mut server = Server::new();
    server.send(put(vec![job(&"1".repeat(1 << 19)); 3]));
    assert_eq!(server.claim(claim(9, TTL, None)).len(), 2);
}

#[test]
fn a_claim_stops_before_a_job_that_its_transaction_changes() {
    let range = |prefix: &str| delete(Keys::starting_with(prefix.as_bytes()));
    let second = Server::new().put(3)[1];
    for (operation, claimed) in [
        (remove(&key("items", second)), 1),
        (set(&key("claims", second), "\"delayed\""), 1),
        (increment(&key("attempts", second), 1), 1),
        (range("q/attempts/"), 0),
        (range(""), 0),
        (range("q2/"), 3),
    ] {
        let mut server = Server::new();
        let ids = server.put(3);
        assert_eq!(server.claim(after(vec![operation], claim(9, TTL, None))), ids[..claimed]);
    }
}

#[test]
fn a_request_that_pauses_has_the_same_result() {
    let [mut whole, mut paused] = [Server::new(), Server::new()];
    assert_eq!(whole.put(20), paused.put(20));
    let command = encode(after(vec![set("a", "1")], claim(9, TTL, None)));
    paused.store.allow_work(1);
    let mut results = paused.store.submit(&[Committed { index: LogIndex(2), command: &command }]);
    assert_eq!(results, None);
    while results.is_none() {
        paused.store.allow_work(1);
        results = paused.store.answers();
    }
    assert_eq!(Response::decode(&results.unwrap()[0]).unwrap().reply, whole.apply(&command));
    assert_eq!(paused.store.digest(), whole.store.digest());
}

#[test]
fn a_transaction_can_use_the_lease_that_it_grants_once() {
    let mut server = Server::new();
    let lease = LeaseId(1 << 60);
    let lock = ExtendedTransaction {
        transaction: Transaction::new(vec![], vec![attached("a/lock", "1", Attach::Lease(lease))], vec![]),
        grant: Some(Grant { lease, ttl_ms: 1000 }),
        queue: None,
    };
    assert_eq!(server.store.level_of(&encode(lock.clone())), Level::QUEUES);
    assert_matches!(server.apply(&limited(&encode(lock.clone()), &[bytes("a/")])), Reply::Extended(_));
    assert_eq!(Vec::from_iter(server.store.lease_keys(lease)), [&bytes("a/lock")]);
    assert_eq!(server.reject(lock), Answer::Refused(Refusal::LeaseExists(lease)));
    server.write(vec![remove("a/lock")]);
    let by_another = server.apply(&limited(&Request::Revoke { lease }.encode(), &[bytes("b/")]));
    assert_eq!(by_another, Reply::Answer(Answer::Refused(Refusal::LeaseOfOthers(lease))));
}

#[test]
fn the_quota_counts_the_keys_of_a_put_and_not_those_of_a_claim() {
    let mut server = Server::new();
    let id = server.put(1)[0];
    let exceeded = |request, keys, bytes| server.store.outgrown_by(&encode(request), Quota { keys, bytes });
    let full = server.store.bytes();
    assert_eq!(exceeded(claim(9, TTL, Some(1)), 2, full), None);
    assert_eq!(exceeded(put(vec![delayed()]), 4, u64::MAX), Some(ExceededQuota::Keys));
    assert_eq!(exceeded(put(vec![delayed()]), 5, u64::MAX), None);
    assert_eq!(exceeded(put(vec![NewJob { value: None, ..job("1") }]), 2, u64::MAX), None);
    assert_eq!(exceeded(after(vec![remove(&key("items", id))], put(vec![job("1")])), 2, u64::MAX), None);
    // The command has the long name only once.
    let mut many = put(vec![job("1"); 1000]);
    many.queue.as_mut().unwrap().name = bytes(&"q".repeat(4000));
    assert_eq!(exceeded(many, u64::MAX, 4_000_000), Some(ExceededQuota::Bytes));
}

#[test]
fn a_token_needs_the_items_and_each_folder_that_is_written() {
    use crate::access::{Token, TokenRole};
    for (request, needed) in [
        (put(vec![]), &["items/"][..]),
        (put(vec![job("1")]), &["items/", "last"]),
        (put(vec![delayed()]), &["items/", "last", "claims/", "due/"]),
        (claim(1, None, None), &["items/", "attempts/", "due/"]),
        (claim(1, TTL, Some(1)), &["items/", "attempts/", "due/", "claims/", "failed/"]),
        (after(vec![get("q/other")], put(vec![])), &["items/", "other"]),
    ] {
        let request = Request::Extended(request.into());
        let allows = |role, without: &str| {
            let kept = needed.iter().filter(|part| **part != without);
            let prefixes = kept.map(|part| bytes(&format!("q/{part}"))).chain([bytes("z")]).collect();
            Token { role, prefixes, hash: [0; 32] }.allows_request(&request)
        };
        assert!(allows(TokenRole::Write, "") && !allows(TokenRole::Read, ""), "{request:?}");
        assert!(needed.iter().all(|part| !allows(TokenRole::Write, part)), "{request:?}");
    }
}

#[test]
fn a_request_is_described_for_the_log() {
    let grant = Some(Grant { lease: LeaseId(7), ttl_ms: 1000 });
    for (request, text) in [
        (put(vec![job("1"); 2]), "put 2 jobs into q"),
        (claim(1, None, None), "remove up to 1 job from q"),
        (
            ExtendedTransaction { grant, ..after(vec![remove("a")], claim(3, TTL, None)) },
            "grant lease 7 of 1000 ms; delete a; claim up to 3 jobs of q for 1000 ms",
        ),
    ] {
        let payload =
            crate::entry::Payload::Command(crate::entry::Command { session: None, data: encode(request) });
        let entry = crate::entry::Entry { index: LogIndex(1), term: crate::types::Term(1), payload };
        assert_eq!(crate::describe::entry(&entry, entry.term), text);
    }
}

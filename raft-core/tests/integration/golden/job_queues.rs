//! Requests for job queues, for the golden log. Their effects pin which keys are jobs, how jobs are numbered,
//! and what a claim writes. Each has a session, so that the snapshot has its response too.

use bytes::Bytes;
use raft_core::entry::Sequence;
use raft_core::kv::{
    Attach, Branch, Claim, Condition, Delay, ExtendedTransaction, Grant, LeaseId, NewJob, Operation,
    QueueRequest, Request, Set, Transaction,
};

use super::log::{Log, command, json, step};

pub(crate) fn append(log: &mut Log) {
    let requests = [names_of_items(), numbers(), claims()].concat();
    for (position, request) in requests.iter().enumerate() {
        log.entry(3, command(step(&format!("jobs-{position}"), Sequence::Only), request.encode()));
    }
}

/// The claim removes the items that are jobs, and leaves the others.
fn names_of_items() -> Vec<Request> {
    let digits = "00000000000000000001";
    let jobs = [digits.to_owned(), format!("{digits}9"), format!("{digits:x<64}"), "9".repeat(20)];
    let others = [
        digits[1..].to_owned(),
        format!("{}x", &digits[1..]),
        format!("{digits:x<65}"),
        format!("{digits}/x"),
        format!("items/{digits}"),
        "last".to_owned(),
    ];
    let items = jobs.iter().chain(&others).map(|id| set(&format!("names/items/{id}"), "1", Attach::Nothing));
    vec![write(items.collect()), claim("names", Claim { limit: 100, ttl_ms: None, max_attempts: None })]
}

/// The second queue's counter is ahead of the generator, and its second ID is taken.
fn numbers() -> Vec<Request> {
    let job = NewJob { value: Some(json("1")), priority: 0, delay: None };
    let delay = Some(Delay { ttl_ms: 60_000, due_unix_ms: 1_800_000_000_000 });
    let put = vec![
        job.clone(),
        NewJob { priority: 9, ..job.clone() },
        NewJob { delay, ..job.clone() },
        NewJob { value: None, ..job.clone() },
    ];
    let lease = LeaseId(11);
    let lock = vec![set("lock/11", "null", Attach::Lease(lease))];
    let otherwise = ExtendedTransaction {
        transaction: Transaction::new(vec![Condition::present("missing".into())], vec![], lock),
        grant: Some(Grant { lease, ttl_ms: 1000 }),
        queue: Some(QueueRequest { name: "new".into(), put, put_in: Branch::Otherwise, claim: None }),
    };
    let imported = vec![
        set("ahead/last", "3000000000000000", Attach::Nothing),
        set("ahead/failed/00003000000000000002", "2", Attach::Nothing),
        set("ahead/items/00003000000000000007", "7", Attach::Nothing),
    ];
    let ahead = QueueRequest { name: "ahead".into(), put: vec![job; 3], ..QueueRequest::default() };
    vec![Request::Extended(Box::new(otherwise)), write(imported), of_queue(ahead)]
}

/// The first job is delayed, the second one fails, the third is claimed, and the fourth is claimed alone.
fn claims() -> Vec<Request> {
    let key = |folder, id, value| set(&format!("old/{folder}/{id:020}"), value, Attach::Nothing);
    let mut keys: Vec<Operation> = (1..=5).map(|id| key("items", id, "1")).collect();
    keys.extend([key("claims", 1, "\"delayed\""), key("attempts", 2, "2"), key("due", 3, "1")]);
    keys.push(key("attempts", 4, "1"));
    let claim = claim("old", Claim { limit: 9, ttl_ms: Some(30_000), max_attempts: Some(2) });
    vec![write(keys), claim.clone(), claim]
}

fn set(key: &str, value: &str, lease: Attach) -> Operation {
    Operation::Set(Set { key: Bytes::from(key.to_owned()), value: Some(json(value)), lease, previous: false })
}

fn write(operations: Vec<Operation>) -> Request {
    Request::Transact(Transaction::new(vec![], operations, vec![]))
}

fn claim(queue: &'static str, claim: Claim) -> Request {
    of_queue(QueueRequest { name: queue.into(), claim: Some(claim), ..QueueRequest::default() })
}

fn of_queue(queue: QueueRequest) -> Request {
    let transaction = Transaction::new(vec![], vec![], vec![]);
    Request::Extended(Box::new(ExtendedTransaction { transaction, grant: None, queue: Some(queue) }))
}

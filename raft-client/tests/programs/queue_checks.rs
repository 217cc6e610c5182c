//! Checks the behaviour that a queue has with every backend and at every cluster version. The tests of
//! raft-node call `check_all`. As a program, it checks the cluster in `RAFT_ENDPOINTS`, of any release.
#![allow(clippy::unwrap_used, reason = "in a test a panic is the message")]

use std::time::{Duration, SystemTime};

use raft_client::queue::{Job, PutOptions, Queue, QueueOptions, Settlement};
use raft_client::store::{Compare, Op, OperationResult, Range, Store, Txn, Value, ValueExt as _, prefix};
use raft_client::{Client, ClientConfig, Failure, FailureCode};
use raft_core::kv::{Condition, Transaction};

/// A passing check never waits that long, and no claim or delay ends by itself.
const LONG: Duration = Duration::from_mins(1);
const NOW: Duration = Duration::ZERO;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let store = Client::new(ClientConfig::default())?.store();
    check_all(&store.with_timeout(LONG)).await
}

pub(crate) async fn check_all(store: &Store) -> Result<(), Failure> {
    Box::pin(jobs_are_delivered_in_order_and_acknowledged_once(store)).await?;
    Box::pin(a_job_fails_after_its_last_attempt(store)).await?;
    Box::pin(a_delay_is_recorded_until_the_job_is_claimed_or_cancelled(store)).await?;
    Box::pin(a_put_never_overwrites_a_job(store)).await?;
    Box::pin(a_prepared_put_adds_its_job_once(store)).await?;
    Box::pin(a_stream_returns_its_unused_jobs_uncounted(store)).await?;
    Box::pin(a_waiting_consumer_gets_only_jobs_of_its_own_queue(store)).await?;
    Box::pin(tasks_are_put_conditionally_and_settled_together(store)).await
}

fn options() -> QueueOptions {
    QueueOptions::default().ttl(10 * LONG)
}

fn number(value: &Value) -> u64 {
    value.decode().unwrap()
}

async fn claim(queue: &Queue) -> Result<Job, Failure> {
    Ok(queue.claim(LONG).await?.unwrap())
}

/// Returns the numbers of waiting, running, delayed and failed jobs.
async fn counts(queue: &Queue) -> Result<[u64; 4], Failure> {
    let counts = queue.counts().await?;
    Ok([counts.waiting, counts.running, counts.delayed, counts.failed])
}

async fn keys(store: &Store, start: &str) -> Result<u64, Failure> {
    Ok(store.range(Range::new(prefix(start)).count_only()).await?.count)
}

async fn jobs_are_delivered_in_order_and_acknowledged_once(store: &Store) -> Result<(), Failure> {
    let queue = store.queue("a b&c", options());
    let mut ids = queue.put_many([1, 2], PutOptions::default()).await?;
    ids.push(queue.put(b"\xff").await?);
    assert!(ids.is_sorted() && ids[0] != ids[1]);
    let jobs = queue.try_claim(2).await?;
    assert_eq!(
        jobs.iter().map(|job| (job.id(), number(job.value()))).collect::<Vec<_>>(),
        [(&*ids[0], 1), (&*ids[1], 2)]
    );
    assert_eq!(counts(&queue).await?, [1, 2, 0, 0]);
    assert_eq!(queue.get(LONG).await?, Some(Value::Bytes(b"\xff"[..].into())));

    assert!(store.txn(Txn::new().when(jobs[0].guard())).await?.succeeded && jobs[0].is_held());
    assert_eq!(jobs[0].ack([Op::set("", 1)]).await.unwrap_err().code, FailureCode::BadRequest);
    assert!(jobs[0].ack([Op::increment("done", 1)]).await?);
    assert_eq!(jobs[0].ack([]).await.unwrap_err().code, FailureCode::BadRequest);
    assert_eq!(jobs[0].lost().await.code, FailureCode::Interrupted);

    store.delete(&format!("a b&c/claims/{}", ids[1])).await?;
    assert_eq!(jobs[1].lost().await.code, FailureCode::LeaseNotFound);
    let again = claim(&queue).await?;
    assert!(again.attempt() == 2 && again.token() > jobs[1].token());
    assert!(!jobs[1].ack([Op::increment("done", 1)]).await?);
    assert!(again.ack([]).await?);
    assert_eq!(store.get_json("done").await?, Some(1));
    assert_eq!(keys(store, "a b&c/").await?, 1);
    Ok(())
}

async fn a_job_fails_after_its_last_attempt(store: &Store) -> Result<(), Failure> {
    let queue = store.queue("failing", options().max_attempts(Some(2)));
    let ids = queue.put_many([1, 2], PutOptions::default()).await?;
    claim(&queue).await?.postpone(NOW).await?;
    drop(claim(&queue).await?);
    store.jobs_returned().await;
    let alone = queue.try_claim(2).await?;
    assert_eq!(alone.iter().map(Job::attempt).collect::<Vec<_>>(), [2]);
    alone[0].release(Some(&"é".repeat(2000)), None).await?;

    // Its consumers have crashed twice.
    store.set(&format!("failing/attempts/{}", ids[1]), 2).await?;
    assert!(queue.try_claim(1).await?.is_empty());
    assert_eq!(counts(&queue).await?, [0, 0, 0, 2]);
    let failed = queue.failed().await?;
    let seen: Vec<_> = failed.iter().map(|job| (&job.id, job.error.clone())).collect();
    assert_eq!(seen, [(&ids[0], Some("é".repeat(1000))), (&ids[1], None)]);

    assert!(queue.retry_failed(&ids[0]).await? && !queue.retry_failed(&ids[0]).await?);
    assert!(queue.discard_failed(&ids[1]).await?);
    let job = claim(&queue).await?;
    assert_eq!((job.id(), number(job.value()), job.attempt()), (&*ids[0], 1, 1));
    assert!(job.ack([]).await?);
    assert_eq!(keys(store, "failing/").await?, 1);
    Ok(())
}

async fn a_delay_is_recorded_until_the_job_is_claimed_or_cancelled(store: &Store) -> Result<(), Failure> {
    let queue = store.queue("delayed", options());
    let earliest = (SystemTime::UNIX_EPOCH.elapsed().unwrap() + 10 * LONG).as_millis() as u64;
    let late = queue.put_with(1, PutOptions::default().delay(10 * LONG)).await?;
    assert!(store.get_json::<u64>(&format!("delayed/due/{late}")).await?.unwrap() >= earliest);
    let soon = queue.put_with(2, PutOptions::default().delay(Duration::from_nanos(1))).await?;
    let job = claim(&queue).await?;
    assert_eq!((job.id(), keys(store, "delayed/due/").await?), (&*soon, 1));
    assert!(!queue.cancel(&soon).await?);
    assert_eq!(job.postpone(Duration::MAX).await.unwrap_err().code, FailureCode::BadRequest);
    job.release(None, Some(10 * LONG)).await?;
    assert_eq!((counts(&queue).await?, keys(store, "delayed/due/").await?), ([0, 0, 2, 0], 2));
    assert!(queue.cancel(&late).await? && queue.cancel(soon.trim_start_matches('0')).await?);
    assert_eq!(queue.cancel("+1").await.unwrap_err().code, FailureCode::BadRequest);
    assert_eq!(keys(store, "delayed/").await?, 1);
    Ok(())
}

async fn a_put_never_overwrites_a_job(store: &Store) -> Result<(), Failure> {
    let queue = store.queue("restored", options());
    let mut ids = queue.put_many(0..20, PutOptions::default()).await?;
    store.delete("restored/last").await?;
    ids.extend(queue.put_many(20..23, PutOptions::default()).await?);
    assert!(ids.is_sorted_by(|earlier, later| earlier < later));
    let jobs = queue.try_claim(50).await?;
    assert!(jobs.iter().map(|job| number(job.value())).eq(0..23));
    Ok(())
}

async fn a_prepared_put_adds_its_job_once(store: &Store) -> Result<(), Failure> {
    let queue = store.queue("prepared", options());
    let first = queue.prepare_put(1, PutOptions::default()).await?;
    let second = queue.prepare_put(2, PutOptions::default()).await?;
    assert_eq!(counts(&queue).await?, [0; 4]);
    for is_new in [true, false] {
        let txn = Txn::new().when(Compare::absent("never")).then(first.op()).then(Op::delete("never"));
        let response = store.txn(txn).await?;
        assert_eq!(response.results[0], OperationResult::Transacted { succeeded: is_new, operations: 0 });
        assert!(response.results.len() == 2 && !response.lock_lost);
    }
    assert!(claim(&queue).await?.ack([second.op()]).await?);
    assert_eq!(claim(&queue).await?.id(), second.id());
    Ok(())
}

async fn a_stream_returns_its_unused_jobs_uncounted(store: &Store) -> Result<(), Failure> {
    let queue = store.queue("stream", options());
    queue.put_many(0..7, PutOptions::default()).await?;
    let jobs = queue.jobs(3);
    for expected in 0..4 {
        let job = jobs.next().await?;
        assert_eq!(number(job.value()), expected);
        assert!(job.ack([]).await?);
    }
    assert_eq!(counts(&queue).await?, [1, 2, 0, 0]);
    drop(jobs);
    store.jobs_returned().await;
    let rest = queue.try_claim(5).await?;
    assert!(rest.iter().map(|job| (number(job.value()), job.attempt())).eq([(4, 1), (5, 1), (6, 1)]));
    Ok(())
}

async fn a_waiting_consumer_gets_only_jobs_of_its_own_queue(store: &Store) -> Result<(), Failure> {
    let queue = store.queue("shop", options());
    store.queue("shop/items", options()).put(1).await?;
    store.set("shop/items/0-by-hand", 2).await?;
    assert!(queue.claim(Duration::from_millis(20)).await?.is_none());
    assert_eq!(queue.get(NOW).await?, None);
    let put = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        queue.put_many([3, 4], PutOptions::default()).await
    };
    let (first, second, _) = tokio::try_join!(claim(&queue), claim(&queue), put)?;
    assert_eq!(number(first.value()) + number(second.value()), 7);
    Ok(())
}

async fn tasks_are_put_conditionally_and_settled_together(store: &Store) -> Result<(), Failure> {
    let queue = store.queue("tasks", options().max_attempts(None));
    let task = |number: u8| (Value::Json(number.to_string().into()), PutOptions::default().priority(number));
    let never = Transaction::new(vec![Condition::present("never".into())], Vec::new(), Vec::new());
    assert_eq!(queue.put_if(never.clone(), true, vec![task(0)]).await?, None);
    assert!(queue.put_if(never, false, vec![task(4), task(3)]).await?.is_some());
    queue.put_each(vec![task(2), task(1), task(0)]).await?;
    let jobs = queue.try_claim(5).await?;
    assert!(jobs.iter().map(|job| number(job.value())).eq(0..5));
    let settlements = [
        Settlement::MoveToEnd { priority: 9 },
        Settlement::Remove,
        Settlement::Requeue,
        Settlement::Postpone(10 * LONG),
        Settlement::Fail { error: "malformed".into(), hide_if_full: LONG },
    ];
    store.settle_jobs(&jobs.iter().zip(settlements).collect::<Vec<_>>()).await?;
    assert_eq!(counts(&queue).await?, [2, 0, 1, 1]);
    let again = queue.try_claim(5).await?;
    assert!(again.iter().map(|job| (number(job.value()), job.attempt())).eq([(2, 2), (0, 2)]));
    Ok(())
}

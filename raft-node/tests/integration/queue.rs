//! Tests job queues, through clients and nodes, at the latest cluster version and at held ones.

#[expect(dead_code, reason = "its `main` is for other releases")]
#[path = "../../../raft-client/tests/programs/queue_checks.rs"]
mod checks;
mod proxy;

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use raft_node::blocking::{self, Call};
use raft_node::client::{Client, ClientConfig};
use raft_node::machine::Machine;
use raft_node::queue::{Job, PutOptions, Queue, QueueOptions, QueueWarning};
use raft_node::store::{Op, Store, ValueExt as _, prefix};
use raft_node::{Config, FailureCode, Node, NodeBuilder};
use tokio::task::JoinSet;

use crate::common::{Empty, TIMEOUT, client_config, solo, until};
use proxy::Proxy;

/// The latest cluster version, and the last one that needs the fallback.
const VERSIONS: [u32; 2] = [10, 9];

fn options() -> QueueOptions {
    QueueOptions::default().ttl(20 * TIMEOUT)
}

async fn start_with(version: u32, configure: impl FnOnce(&mut Config)) -> Node {
    let mut config = solo("solo");
    config.max_cluster_version = Some(version);
    configure(&mut config);
    let node = NodeBuilder::new(config).start(Machine::store()).unwrap();
    node.ready(TIMEOUT).await.unwrap();
    let client = Client::new(client_config(vec![node.listens_on().to_string()])).unwrap();
    until(async || client.status().await.unwrap().level == version).await;
    node
}

async fn start(version: u32) -> Node {
    start_with(version, |_| {}).await
}

fn connect(address: impl ToString) -> Store {
    Client::new(client_config(vec![address.to_string()])).unwrap().store()
}

async fn revision(store: &Store) -> u64 {
    store.range("any").await.unwrap().revision.0
}

async fn await_counts(queue: &Queue, waiting: u64, running: u64) {
    until(async || queue.counts().await.is_ok_and(|it| (it.waiting, it.running) == (waiting, running))).await;
}

#[tokio::test]
async fn queues_behave_alike_with_each_backend_and_cluster_version() {
    for (version, is_embedded) in [10, 9, 3].into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let node = start(version).await;
        let store = if is_embedded { node.store() } else { connect(node.listens_on()) };
        let checked = tokio::spawn(async move { checks::check_all(&store).await }).await;
        assert_eq!(checked.ok(), Some(Ok(())), "version {version}, embedded: {is_embedded}");
        node.stop().await;
    }
}

#[tokio::test]
async fn a_job_whose_response_is_lost_returns_uncounted() {
    for (version, removes, is_cancelled) in (0..8).map(|n| (VERSIONS[n / 4], n & 1 == 1, n & 2 == 2)) {
        let node = start(version).await;
        let proxy = Proxy::start(node.listens_on()).await;
        let direct = node.store().queue("q", options());
        let store = connect(proxy.address);
        let queue = store.queue("q", options());
        let id = queue.put(1).await.unwrap();
        proxy.lose_responses_to_writes(true);
        let queue = if is_cancelled { queue } else { queue.with_timeout(Duration::from_secs(2)) };
        let take = tokio::spawn(async move {
            if removes { queue.try_get().await.map(drop) } else { queue.try_claim(1).await.map(drop) }
        });
        await_counts(&direct, 0, u64::from(!removes)).await;
        if is_cancelled {
            take.abort();
        } else {
            let expected = if removes { FailureCode::OutcomeUnknown } else { FailureCode::Timeout };
            assert_eq!(take.await.unwrap().unwrap_err().code, expected);
        }
        proxy.lose_responses_to_writes(false);
        let job = direct.claim(TIMEOUT).await.unwrap().unwrap();
        assert_eq!((job.id(), job.attempt()), (&*id, 1));
        node.stop().await;
    }
}

#[tokio::test]
async fn an_acknowledgement_whose_response_is_lost_succeeds_once() {
    for version in VERSIONS {
        let node = start(version).await;
        let proxy = Proxy::start(node.listens_on()).await;
        let queue = connect(proxy.address).queue("q", options());
        queue.put(1).await.unwrap();
        let job = queue.with_timeout(Duration::from_secs(2)).claim(TIMEOUT).await.unwrap().unwrap();
        proxy.lose_responses_to_writes(true);
        let ack = tokio::spawn(async move { job.ack([Op::increment("done", 1)]).await });
        await_counts(&node.store().queue("q", options()), 0, 0).await;
        // The request's timeout must pass.
        tokio::time::sleep(Duration::from_millis(2100)).await;
        proxy.lose_responses_to_writes(false);
        assert_eq!(ack.await.unwrap(), Ok(true));
        assert_eq!(node.store().get_json("done").await, Ok(Some(1)));
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_claims_and_a_crash_of_the_leader_use_no_attempt() {
    const JOBS: u64 = 60;
    let cluster = raft_node::testing::start(3, Empty::default).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let endpoints = cluster.iter().map(|it| it.node().listens_on().to_string()).collect();
    let client = Client::new(client_config(endpoints)).unwrap().store();
    let embedded = cluster[(leader + 1) % 3].store();
    let mut consumers = JoinSet::new();
    for store in [&client, &embedded, &client, &embedded] {
        let queue = store.queue("q", options());
        consumers.spawn(async move {
            for patience in (0..12).cycle().map(|doublings| Duration::from_micros(250 << doublings)) {
                let Ok(claimed) = tokio::time::timeout(patience, queue.claim(Duration::MAX)).await else {
                    continue;
                };
                let job = claimed.unwrap().unwrap();
                assert_eq!(job.attempt(), 1);
                assert_eq!(job.ack([Op::increment("done", 1)]).await, Ok(true));
            }
        });
    }
    let queue = client.queue("q", options());
    for number in 0..JOBS {
        queue.put(number).await.unwrap();
        if number == JOBS / 2 {
            cluster.crash(leader).await;
        }
    }
    tokio::select! {
        () = until(async || client.get_json("done").await == Ok(Some(JOBS))) => {}
        ended = consumers.join_next() => panic!("a consumer has ended: {ended:?}"),
    }
    await_counts(&queue, 0, 0).await;
}

#[tokio::test]
async fn consumers_work_in_a_full_store() {
    for version in VERSIONS {
        let node = start_with(version, |config| config.limits.keys = 8).await;
        let store = connect(node.listens_on());
        let queue = store.queue("q", options().max_attempts(Some(1)));
        let full = loop {
            let Err(failure) = queue.put(1).await else { continue };
            break failure;
        };
        assert_eq!(full.code, FailureCode::TooLarge);
        let retried = store.queue("q", options()).claim(TIMEOUT).await.unwrap().unwrap();
        let failed = queue.claim(TIMEOUT).await.unwrap().unwrap();
        let finished = queue.claim(TIMEOUT).await.unwrap().unwrap();
        assert_eq!(retried.release(None, Some(TIMEOUT)).await, Ok(()));
        assert_eq!(failed.release(Some("no space for this"), None).await, Ok(()));
        assert_eq!(finished.ack([]).await, Ok(true));
        let counts = queue.counts().await.unwrap();
        assert_eq!((counts.running, counts.delayed, counts.failed), (0, 1, 1));
        node.stop().await;
    }
}

#[tokio::test]
async fn jobs_are_released_and_postponed_in_a_store_without_a_free_byte() {
    for version in VERSIONS {
        let node = start_with(version, |config| config.limits.store_mib = 1).await;
        let store = connect(node.listens_on());
        let queue = store.queue("q", options().max_attempts(None));
        queue.put_many(0..6, PutOptions::default()).await.unwrap();
        // A postponement deletes the count of a first attempt, and lowers that of a later one.
        for job in queue.try_claim(4).await.unwrap() {
            job.release(None, None).await.unwrap();
        }
        for size in (0..20).rev().map(|doublings| 1 << doublings) {
            let _ = store.set(&format!("filler/{size}"), "x".repeat(size)).await;
        }
        let jobs = queue.try_claim(6).await.unwrap();
        assert_eq!(store.set("a", 1).await.unwrap_err().code, FailureCode::TooLarge);
        for (pair, delay) in [([0, 4], Duration::ZERO), ([1, 5], TIMEOUT)] {
            for job in pair.map(|position| &jobs[position]) {
                assert_eq!(job.postpone(delay).await, Ok(()), "version {version}, {job:?}");
            }
        }
        assert_eq!(jobs[2].release(None, None).await, Ok(()));
        assert_eq!(jobs[3].release(None, Some(TIMEOUT)).await, Ok(()));
        let counts = queue.counts().await.unwrap();
        assert_eq!((counts.waiting, counts.running, counts.delayed), (3, 0, 3));
        node.stop().await;
    }
}

/// Returns the requests and log entries for each job, if 16 clients work off a backlog while they add to it.
async fn cost_of_a_job(uses_stream: bool) -> (f64, f64) {
    const ROUNDS: u32 = 50;
    let node = start(10).await;
    let proxy = Proxy::start(node.listens_on()).await;
    node.store().queue("q", options()).put_many(0..64, PutOptions::default()).await.unwrap();
    let mut queues = Vec::new();
    for _ in 0..16 {
        let queue = connect(proxy.address).queue("q", options());
        queue.put(0).await.unwrap();
        queue.wait(Duration::ZERO).await.unwrap();
        queues.push(queue);
    }
    let requests = proxy.queue_requests();
    let entries = revision(&node.store()).await;
    let work = |queue: Queue| async move {
        let jobs = queue.jobs(1);
        for round in 0..ROUNDS {
            queue.put(round).await.unwrap();
            let job =
                if uses_stream { jobs.next().await } else { queue.claim(TIMEOUT).await.map(Option::unwrap) };
            assert!(job.unwrap().ack([]).await.unwrap());
        }
    };
    queues.into_iter().map(work).collect::<JoinSet<_>>().join_all().await;
    let per_job = |count: u64| count as f64 / f64::from(16 * ROUNDS);
    let cost = (per_job(proxy.queue_requests() - requests), per_job(revision(&node.store()).await - entries));
    node.stop().await;
    cost
}

#[tokio::test]
async fn a_job_takes_three_requests_or_two_in_a_stream() {
    for (uses_stream, expected) in [(false, 3.0), (true, 2.0)] {
        let (requests, entries) = cost_of_a_job(uses_stream).await;
        assert_eq!((requests.round(), entries.round()), (expected, expected), "{requests}, {entries}");
    }
}

#[tokio::test]
async fn idle_consumers_write_nothing_and_each_job_wakes_one() {
    let node = start(10).await;
    let proxy = Proxy::start(node.listens_on()).await;
    let queue = connect(proxy.address).queue("q", options());
    assert_eq!(queue.wait(Duration::ZERO).await, Ok(0));
    let before = revision(&node.store()).await;
    let mut consumers = JoinSet::new();
    for _ in 0..100 {
        let queue = queue.clone();
        consumers.spawn(async move { queue.claim(Duration::MAX).await.unwrap().unwrap() });
    }
    assert_eq!(queue.wait(Duration::from_millis(300)).await, Ok(0));
    assert_eq!(revision(&node.store()).await, before);
    let mut held = Vec::new();
    for number in 0..10 {
        node.store().queue("q", options()).put(number).await.unwrap();
        held.push(consumers.join_next().await.unwrap().unwrap());
    }
    assert!(proxy.queue_requests() < 50, "{} requests", proxy.queue_requests());
    node.stop().await;
}

#[tokio::test]
async fn a_wait_at_a_hung_endpoint_moves_to_another_one() {
    let node = start(10).await;
    let proxy = Proxy::start(node.listens_on()).await;
    let config = client_config(vec![proxy.address.to_string(), node.listens_on().to_string()]);
    // With this timeout, only a health check can end the attempt in time.
    let config = ClientConfig { timeout: 10 * TIMEOUT, ..config };
    let queue = Client::new(config).unwrap().store().queue("q", options());
    let hang = async {
        until(async || proxy.queue_requests() >= 2).await;
        proxy.hang();
        node.store().queue("q", options()).put(1).await.unwrap();
    };
    let (claimed, ()) = tokio::join!(tokio::time::timeout(TIMEOUT, queue.claim(Duration::MAX)), hang);
    assert_eq!(claimed.unwrap().unwrap().unwrap().attempt(), 1);
    node.stop().await;
}

#[tokio::test]
async fn stopping_a_node_ends_the_waits_of_its_program() {
    let node = start(10).await;
    let queue = node.store().queue("q", options());
    let stop = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        node.stop().await;
    };
    let (claimed, ()) = tokio::join!(tokio::time::timeout(TIMEOUT, queue.claim(Duration::MAX)), stop);
    assert_eq!(claimed.unwrap().unwrap_err().code, FailureCode::ShuttingDown);
}

#[tokio::test]
async fn a_stopping_node_lets_undelivered_jobs_return_uncounted() {
    const JOBS: u32 = 10;
    for removes in [true, false] {
        let cluster = raft_node::testing::start(3, Empty::default).await.unwrap();
        let leader = cluster.leader().await.unwrap();
        let follower = (leader + 1) % 3;
        let remaining = cluster[leader].store().queue("q", options());
        remaining.put_many(0..JOBS, PutOptions::default()).await.unwrap();
        let queue = cluster[follower].store().queue("q", options());
        if removes {
            drop(try_join_all((0..JOBS).map(|_| queue.try_get())).await.unwrap());
        } else {
            remaining.put(JOBS).await.unwrap();
            let stream = queue.jobs(JOBS + 1);
            assert_eq!(stream.next().await.unwrap().ack([]).await, Ok(true));
        }
        cluster.stop(follower).await;
        let jobs = remaining.try_claim(JOBS).await.unwrap();
        let attempts: Vec<_> = jobs.iter().map(Job::attempt).collect();
        assert_eq!(attempts, [1; JOBS as usize], "removes: {removes}");
    }
}

#[tokio::test]
async fn only_the_first_wait_warns_about_an_item_that_is_no_job() {
    let node = start(10).await;
    let warnings = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&warnings);
    let options = options().on_warning(Arc::new(move |warning| seen.lock().unwrap().push(warning)));
    node.store().set("q/items/by-hand", 1).await.unwrap();
    for _ in 0..2 {
        assert_eq!(node.store().queue("q", options.clone()).wait(Duration::ZERO).await, Ok(0));
    }
    assert_eq!(*warnings.lock().unwrap(), [QueueWarning::IgnoredKey("q/items/by-hand".into())]);
    node.stop().await;
}

#[tokio::test]
async fn puts_during_the_first_wait_do_not_make_the_node_search_the_backlog() {
    let node = start(10).await;
    let producer = connect(node.listens_on()).queue("q", options());
    producer.put_many(0..20_000, PutOptions::default()).await.unwrap();
    let queue = node.store().queue("q", options());
    let mut wait = pin!(queue.wait(TIMEOUT));
    // Each read of the store takes at least one poll, and a search takes 20 reads.
    let mut polls = 0;
    let waiting = loop {
        if let Some(waiting) = wait.as_mut().now_or_never() {
            break waiting.unwrap();
        }
        polls += 1;
        assert!(polls < 20, "the node searches the items");
        producer.put(0).await.unwrap();
    };
    assert!(waiting >= 20_000);
    node.stop().await;
}

#[tokio::test]
async fn a_client_follows_the_cluster_version_in_both_directions() {
    let latest = start(10).await;
    let held = start(9).await;
    let proxy = Proxy::start(latest.listens_on()).await;
    let queue = connect(proxy.address).queue("q", options());
    // Without a counter and jobs, the fallback begins at 1.
    let is_generated = async || {
        latest.store().delete_range(prefix("q/")).await.unwrap();
        queue.put(1).await.unwrap().parse::<u64>().unwrap() >= 1 << 32
    };
    assert!(is_generated().await);
    proxy.redirect(held.listens_on());
    // The connections are closed, so that the next write is certainly not sent on one of them.
    queue.counts().await.unwrap();
    assert!(!is_generated().await);
    proxy.redirect(latest.listens_on());
    queue.counts().await.unwrap();
    until(is_generated).await;
    tokio::join!(latest.stop(), held.stop());
}

#[test]
fn a_blocking_consumer_returns_its_jobs_before_their_drop_returns() {
    let node = NodeBuilder::new(solo("solo")).start_blocking(Machine::store(), Call::default()).unwrap();
    let client = blocking::Client::new(client_config(vec![node.inner().listens_on().to_string()])).unwrap();
    for (name, store) in [("embedded", node.store()), ("remote", client.store())] {
        let queue = store.queue(name, options());
        queue.put_many([1, 2, 3], PutOptions::default()).unwrap();
        for job in queue.jobs(3).take(2).map(Result::unwrap) {
            if job.value().decode() == Ok(1) {
                assert_eq!(
                    job.wait_lost(Call { timeout: Some(Duration::ZERO), ..Call::default() }),
                    Ok(false)
                );
                assert_eq!(job.ack([]), Ok(true));
            }
        }
        let jobs = [(); 2].map(|()| queue.claim(TIMEOUT).unwrap().unwrap());
        assert_eq!(jobs.map(|job| (job.value().decode().unwrap(), job.attempt())), [(2, 2), (3, 1)]);
    }
}

//! Suspends, drops and resumes calls at random points, on runtimes that are mostly idle and sometimes end.

use std::pin::Pin;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_node::Failure;
use raft_node::client::Client;
use raft_node::lock::{Lock, LockOptions};
use raft_node::store::{Compare, Op, Store, Txn, Watch, prefix};
use raft_node::testing::{self, Cluster};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

use crate::common::{Empty, TIMEOUT, client_config, wait_until};

/// A leaked lease outlasts the test.
const LONG_TTL: Duration = Duration::from_hours(1);
/// It is renewed every 2.5 seconds.
const HELD_TTL: Duration = Duration::from_secs(19);
const STEPS: usize = 120;
const KINDS: usize = 12;

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        ((mixed ^ (mixed >> 31)) % end as u64) as usize
    }
}

type Call = Pin<Box<dyn Future<Output = Result<(), Failure>>>>;

async fn call(store: Store, kind: usize, key: String) -> Result<(), Failure> {
    let options = LockOptions::default().ttl(LONG_TTL);
    match kind {
        0 => store.get(&key).await.map(drop),
        1 => store.set(&key, 1).await.map(drop),
        2 => store.delete(&key).await.map(drop),
        3 => store.range(prefix("keys/")).await.map(drop),
        4 => store.txn(Txn::new().when(Compare::absent(&key)).then(Op::set(&key, 2))).await.map(drop),
        5 => tokio::try_join!(store.get(&key), store.set(&key, 3), store.get("other")).map(drop),
        6 => {
            let unit = Bytes::from_static(b"null");
            tokio::try_join!(store.propose(None, unit.clone()), store.query(None, unit)).map(drop)
        }
        7 => store.lease(LONG_TTL).await?.release().await,
        8 => store.lock(&key, options).await?.release().await,
        9 => {
            store
                .campaign(&key, "a", options)
                .await?
                .proclaim(raft_node::store::Value::Json("null".into()))
                .await
        }
        10 => {
            let lock = store.lock("held/0", options.timeout(Duration::from_millis(20))).await;
            assert!(lock.is_err(), "the lock has two holders");
            Ok(())
        }
        _ => {
            let mut watch = store.watch(&key).await?;
            store.set(&key, 4).await?;
            watch.next().await.unwrap().map(drop)
        }
    }
}

/// A runtime that runs only during a step, and the calls that are suspended in it.
struct Host {
    runtime: Runtime,
    suspended: Vec<Call>,
}

impl Host {
    fn new() -> Host {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        Host { runtime, suspended: Vec::new() }
    }

    /// Polls a call up to this many times, and keeps it unless it is done.
    fn advance(&mut self, mut call: Call, mut polls: usize) {
        let done = self.runtime.block_on(std::future::poll_fn(|context| {
            let done = call.as_mut().poll(context);
            polls -= 1;
            if done.is_ready() || polls == 0 { done.into() } else { std::task::Poll::Pending }
        }));
        match done {
            std::task::Poll::Pending => self.suspended.push(call),
            // A watch reports the crash of its node.
            std::task::Poll::Ready(done) => {
                assert!(done.as_ref().err().is_none_or(Failure::is_retryable), "{done:?}");
            }
        }
    }

    /// Runs calls that nothing may delay.
    fn complete<T>(&self, work: impl Future<Output = Result<T, Failure>>) -> T {
        self.runtime.block_on(async { timeout(TIMEOUT, work).await }).unwrap().unwrap()
    }
}

fn client(cluster: &Cluster<Empty>) -> Client {
    let endpoints = cluster.iter().map(|it| it.node().listens_on().to_string()).collect();
    Client::new(client_config(endpoints)).unwrap()
}

/// Node 0 never crashes, because the test holds a lock through it.
async fn change_leader(cluster: &mut Cluster<Empty>) -> Result<(), Failure> {
    match cluster.leader().await? {
        0 => drop(client(cluster).transfer(None).await),
        leader => {
            cluster.crash(leader).await;
            cluster.restart(leader).await?;
        }
    }
    cluster.leader().await.map(drop)
}

async fn next_value(watch: &mut Watch) -> Result<u64, Failure> {
    loop {
        match watch.next().await.unwrap() {
            Err(failure) if failure.is_retryable() => {}
            changes => return Ok(changes?.changes[0].now.version),
        }
    }
}

/// Waits until each lock has been renewed, while no runtime of the test is running.
fn await_renewals(locks: &[Lock]) {
    let expiries: Vec<_> = locks.iter().map(|lock| Instant::now() + lock.remaining()).collect();
    for (lock, expiry) in std::iter::zip(locks, expiries) {
        wait_until("it is renewed", || Instant::now() + lock.remaining() > expiry + Duration::from_secs(1));
    }
}

#[test]
fn no_caller_or_runtime_delays_another_call_or_loses_a_lock() {
    let seed = std::env::var("RAFT_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("RAFT_SEED={seed}");
    let mut random = Random(seed);
    let mut hosts = [Host::new(), Host::new(), Host::new()];
    let mut cluster = hosts[0].complete(testing::start(3, Empty::default));
    let mut stores = [client(&cluster).store(), cluster[0].store(), client(&cluster).store()];
    // The first write of each store is suspended. The runtimes of the locks and watches end at once.
    stores.iter().for_each(|store| hosts[0].advance(Box::pin(call(store.clone(), 1, "first".into())), 1));
    let options = LockOptions::default().ttl(HELD_TTL);
    let held = [0, 1].map(|at| Host::new().complete(stores[at].lock(&format!("held/{at}"), options.clone())));
    let mut watches = [0, 0, 0, 0, 1].map(|at| Host::new().complete(stores[at].watch("step")));

    for step in 0..STEPS {
        let (store, host) = (stores[random.below(3)].clone(), &mut hosts[random.below(3)]);
        let chosen = random.below(host.suspended.len().max(1));
        match random.below(20) {
            0 => *host = Host::new(),
            1 => stores[2] = client(&cluster).store(),
            2..5 if !host.suspended.is_empty() => drop(host.suspended.swap_remove(chosen)),
            5..10 if !host.suspended.is_empty() => {
                let resumed = host.suspended.swap_remove(chosen);
                host.advance(resumed, 1 + random.below(8));
            }
            _ => {
                let begun = call(store.clone(), random.below(KINDS), format!("keys/{step}"));
                host.advance(Box::pin(begun), 1 + random.below(4));
            }
        }
        let host = &hosts[random.below(3)];
        if step % 40 == 20 {
            host.complete(change_leader(&mut cluster));
        }
        host.complete(async { tokio::try_join!(store.set("step", step), store.get("step")) });
        host.complete(call(store, random.below(KINDS - 1), format!("others/{step}")));
        for watch in &mut watches {
            assert_eq!(hosts[random.below(3)].complete(next_value(watch)), step as u64 + 1);
        }
    }

    drop(hosts);
    await_renewals(&held);
    let host = Host::new();
    wait_until("no lease is leaked", || host.complete(stores[0].list_leases()).len() == held.len());
    held.iter().for_each(|lock| host.complete(lock.release()));
}

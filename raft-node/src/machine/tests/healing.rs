//! Objects that fail or diverge on some nodes, and heal from the leader's snapshot.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use tempfile::TempDir;

use super::{Sum, TIMEOUT, cluster, patient, until};
use crate::NodeBuilder;
use crate::blocking::tests::{explain_json, status_json};
use crate::blocking::{Administration, Client, FailureCode, Node, Value};
use crate::client::ClientConfig;
use crate::machine::{Committed, Hosted, Machine};
use crate::settings::config::Config;

/// A counter that a test can break.
#[derive(Default)]
struct Counter {
    count: AtomicU64,
    fails: AtomicBool,
    refuses_snapshots: AtomicBool,
    restores: AtomicU64,
    /// A part of the state that no result shows.
    cache: AtomicU64,
    digests: AtomicU64,
}

impl Hosted for Arc<Counter> {
    fn name(&self) -> String {
        "counter".to_owned()
    }

    fn version(&self) -> u32 {
        1
    }

    fn apply(&mut self, batch: &[Committed<'_>]) -> Result<Vec<Bytes>, String> {
        if self.fails.swap(false, SeqCst) {
            return Err("as planned".to_owned());
        }
        Ok(batch.iter().map(|_| (self.count.fetch_add(1, SeqCst) + 1).to_string().into()).collect())
    }

    fn query(&mut self, _: &Bytes) -> Result<Bytes, String> {
        Ok(self.count.load(SeqCst).to_string().into())
    }

    fn snapshot(&mut self) -> Result<Bytes, String> {
        Ok(self.count.load(SeqCst).to_le_bytes().to_vec().into())
    }

    fn digest_of(&self, _: &Bytes) -> Option<u64> {
        self.digests.fetch_add(1, SeqCst);
        Some(self.cache.load(SeqCst))
    }

    fn restore(&mut self, snapshot: &Bytes) -> Result<(), String> {
        self.restores.fetch_add(1, SeqCst);
        self.count.store(u64::from_le_bytes(*snapshot.first_chunk().unwrap()), SeqCst);
        if self.refuses_snapshots.load(SeqCst) { Err("as planned".to_owned()) } else { Ok(()) }
    }

    fn run_version(&mut self, _: u32) -> Result<(), String> {
        Ok(())
    }
}

struct Member {
    config: Config,
    node: Node,
    counter: Arc<Counter>,
    /// A second object, which stays healthy.
    other: Arc<Counter>,
}

impl Member {
    fn start(config: Config) -> Member {
        let [counter, other] = [(); 2].map(|()| Arc::<Counter>::default());
        let hosted = |counter: &Arc<Counter>| Box::new(Arc::clone(counter)) as Box<dyn Hosted>;
        let machine = Machine::store().and(hosted(&counter)).and(hosted(&other)).named("other");
        Member {
            node: NodeBuilder::new(config.clone()).start_blocking(machine, patient()).unwrap(),
            config,
            counter,
            other,
        }
    }

    fn restart(self) -> Member {
        drop(self.node);
        Member::start(self.config)
    }

    fn add(&self) -> Bytes {
        self.node.store().with_timeout(TIMEOUT).propose(Some("counter"), Bytes::new()).unwrap()
    }

    fn wait_for(&self, count: &str) {
        let read = || self.node.store().with_timeout(TIMEOUT).query(Some("counter"), Bytes::new());
        until("it has the count", || read().is_ok_and(|found| found == count));
    }

    fn why(&self) -> String {
        explain_json(&self.node.store())
    }
}

/// Three members that have counted to 1. The first one leads.
fn members(dir: &TempDir) -> Vec<Member> {
    let mut members: Vec<Member> =
        cluster(&["a", "b", "c"], dir.path()).into_iter().map(Member::start).collect();
    members[0].add();
    members.iter().for_each(|member| member.wait_for("1"));
    members.sort_by_cached_key(|it| !status_json(&it.node.store()).contains(r#""state":"leader""#));
    members
}

#[test]
fn only_the_failed_objects_are_restored() {
    for failing in [&[1][..], &[0], &[0, 1]] {
        let dir = tempfile::tempdir().unwrap();
        let mut members = members(&dir);
        failing.iter().for_each(|at| members[*at].counter.fails.store(true, SeqCst));
        assert_eq!(members[2].add(), "2");
        for (at, member) in members.iter().enumerate() {
            member.wait_for("2");
            assert_eq!(member.counter.restores.load(SeqCst), u64::from(failing.contains(&at)));
            assert_eq!(member.other.restores.load(SeqCst), 0);
        }
        assert_eq!(members.remove(failing[0]).restart().add(), "3");
    }
}

#[test]
fn only_the_diverged_object_is_restored() {
    for wrong in [1, 0] {
        let dir = tempfile::tempdir().unwrap();
        let members = members(&dir);
        members[wrong].counter.count.store(100, SeqCst);
        members[2].add();
        members.iter().for_each(|member| member.wait_for("2"));
        assert_eq!(members[wrong].add(), "3");
        for member in &members {
            until("it is well", || member.why().contains(r#""ok":true"#));
            assert_eq!(member.other.restores.load(SeqCst), 0);
        }
    }
}

#[test]
fn healing_is_retried_while_the_node_counts_towards_the_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = members(&dir);
    members.pop();
    let Member { node, counter, .. } = &members[1];
    counter.fails.store(true, SeqCst);
    counter.refuses_snapshots.store(true, SeqCst);
    members[0].add();
    until("it backs off", || members[1].why().contains("The next one is in"));
    node.store().with_timeout(TIMEOUT).set("key", Value::Json("1".into())).unwrap();
    assert!(node.store().with_timeout(TIMEOUT).get("key").unwrap().is_some());
    counter.refuses_snapshots.store(false, SeqCst);
    members[1].wait_for("2");
}

#[test]
fn a_call_waits_while_its_replica_heals_and_is_applied_once() {
    for failing in [1, 0] {
        let dir = tempfile::tempdir().unwrap();
        let members = members(&dir);
        let member = &members[failing];
        member.counter.fails.store(true, SeqCst);
        assert_eq!(member.add(), "2");
        assert_eq!(
            member.node.store().with_timeout(TIMEOUT).query(Some("counter"), Bytes::new()).unwrap(),
            "2"
        );
        assert_eq!(member.counter.restores.load(SeqCst), 1);
    }
}

#[test]
fn calls_fail_before_their_timeout_if_no_replica_is_healthy() {
    let dir = tempfile::tempdir().unwrap();
    let members = members(&dir);
    members.iter().for_each(|member| member.counter.fails.store(true, SeqCst));
    let (began, on) = (std::time::Instant::now(), Some("counter"));
    assert!(
        members[1].node.store().with_timeout(TIMEOUT).propose(on, Bytes::new()).unwrap_err().maybe_happened()
    );
    let endpoints = members.iter().map(|member| member.config.advertised()).collect();
    let client = Client::new(ClientConfig { endpoints, ..ClientConfig::default() }).unwrap();
    let read = client.store().with_timeout(TIMEOUT).query(on, Bytes::new());
    let write = client.store().with_timeout(TIMEOUT).propose(on, Bytes::new());
    for failure in [read, write, members[0].node.store().with_timeout(TIMEOUT).query(on, Bytes::new())]
        .map(Result::unwrap_err)
    {
        assert!(failure.code == FailureCode::Failed && failure.message.contains("as planned"), "{failure}");
    }
    assert!(began.elapsed() < patient().timeout.unwrap());
}

#[test]
fn a_difference_in_memory_is_only_reported() {
    let dir = tempfile::tempdir().unwrap();
    let members = members(&dir);
    members[2].counter.cache.store(1, SeqCst);
    members[0].node.snapshot(patient()).unwrap();
    members.iter().for_each(|member| until("it is reported", || member.why().contains("cached_property")));
    assert_eq!(members[2].add(), "2");
    members[2].wait_for("2");
    assert_eq!(members[2].counter.restores.load(SeqCst), 0);
}

#[test]
fn a_snapshot_without_peers_is_not_hashed() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::start(cluster(&["a"], dir.path()).remove(0));
    member.add();
    member.node.snapshot(patient()).unwrap();
    assert_eq!(member.counter.digests.load(SeqCst), 0);
}

#[tokio::test]
async fn a_halt_is_not_the_fault_of_a_query_in_flight() {
    let sums = crate::testing::start(1, Sum::default).await.unwrap();
    let object = sums[0].node().object(Some("sum")).unwrap();
    for _ in 0..10 {
        // The object halts and heals while the caller is not polled.
        let mut query = std::pin::pin!(sums[0].query(&()));
        let early = query.as_mut().now_or_never();
        object.set_failure(Some("a test".to_owned()));
        std::thread::sleep(Duration::from_millis(10));
        object.set_failure(None);
        if early.is_none() {
            let code = query.await.err().map(|error| error.code);
            assert_matches!(code, None | Some(FailureCode::Failed));
        }
    }
}

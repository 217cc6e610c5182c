use std::collections::HashMap;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use socket2::{Domain, Socket, Type};

use crate::NodeBuilder;
use crate::config::Storage;
use crate::core::types::LogIndex;
use crate::machine::{Bytes, Committed};
use crate::node::{Consistency, Value};
use crate::{App, Config, FailureCode, Replicated, testing};

mod abandoned_writes;
mod elections;
mod large_state;
mod local_reads;
mod shared_gets;

/// Adds numbers, and answers with the sum.
#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl App for Counter {
    const NAME: &'static str = "counter";
    type Command = u64;
    type Answer = u64;
    type Question = ();
    type Reply = u64;

    fn apply(&mut self, add: u64) -> u64 {
        self.0 += add;
        self.0
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

fn alone() -> Config {
    Config { request_timeout: Duration::from_secs(30), ..Config::for_tests("solo".parse().unwrap()) }
}

#[test]
fn every_kind_of_node_gets_the_options_of_its_builder() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let mut builder = crate::NodeBuilder::new(alone());
    builder.set("metrics_address", &address).unwrap();
    for failure in [
        builder.start(Counter(0)).unwrap_err().into(),
        builder.start_blocking(Counter(0), Default::default()).unwrap_err(),
        builder.start_replicated::<Counter>(Counter(0)).err().unwrap(),
        builder.start_blocking_replicated::<Counter>(Counter(0)).err().unwrap(),
    ] {
        assert_eq!(failure.code, FailureCode::Listen, "{failure}");
    }
}

/// Adds 1 until `is_over`. Returns the answers.
async fn count(counter: Replicated<Counter>, is_over: Arc<AtomicBool>) -> Vec<u64> {
    let mut results = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        results.push(counter.propose(&1).await.unwrap());
    }
    results
}

#[tokio::test]
async fn each_proposal_is_applied_once_while_leaders_crash() {
    let mut counters = testing::start(3, Counter::default).await.unwrap();
    let mut results = Vec::new();
    for _ in 0..3 {
        let leader = counters.leader().await.unwrap();
        let follower = counters[(leader + 1) % 3].clone();
        let is_over = Arc::new(AtomicBool::new(false));
        let tasks: Vec<_> = (0..32).map(|_| tokio::spawn(count(follower.clone(), is_over.clone()))).collect();
        while follower.query(&()).await.unwrap() < results.len() as u64 + 100 {}
        counters.crash(leader).await;
        assert_ne!(counters.leader().await.unwrap(), leader);
        is_over.store(true, Ordering::Relaxed);
        results.extend(join_all(tasks).await.into_iter().flat_map(Result::unwrap));
        counters.restart(leader).await.unwrap();
    }
    results.sort_unstable();
    let total = results.len() as u64;
    assert_eq!(results, (1..=total).collect::<Vec<_>>());
    for counter in counters.iter() {
        assert_eq!(counter.query(&()).await, Ok(total));
    }
}

#[tokio::test]
async fn a_store_applies_keys_and_bytes_once_while_the_leader_crashes() {
    let counters = testing::start(3, Counter::default).await.unwrap();
    let leader = counters.leader().await.unwrap();
    let store = counters[(leader + 1) % 3].store();
    let write = async |key: String| {
        for _ in 0..10 {
            store.set(&key, Value::Json("1".into())).await.unwrap();
            store.propose(Some("counter"), "1".into()).await.unwrap();
        }
    };
    let crash = async {
        while store.query(None, "null".into()).await.unwrap() == "0" {}
        counters.crash(leader).await;
    };
    tokio::join!(join_all((0..16).map(|n| write(n.to_string()))), crash);
    assert_eq!(store.query(None, "null".into()).await.unwrap(), "160");
    let listed = store.request(crate::api::Request::Get { path: "/api/keys" }).await.unwrap();
    assert_eq!(listed.matches(r#""version":10"#).count(), 16, "{listed}");
    store.delete("0").await.unwrap();
    assert!(store.get("0").await.unwrap().is_none());
    assert_eq!(store.range(crate::store::prefix("")).await.unwrap().items.len(), 15);
}

/// Answers with the bits of all floats so far.
#[derive(Default, Serialize, Deserialize)]
struct Floats(HashMap<String, u64>);

impl App for Floats {
    const NAME: &'static str = "floats";
    type Command = f64;
    type Answer = HashMap<String, u64>;
    type Question = ();
    type Reply = HashMap<String, u64>;

    fn apply(&mut self, float: f64) -> HashMap<String, u64> {
        self.0.insert(float.to_string(), float.to_bits());
        self.0.clone()
    }

    fn query(&self, (): ()) -> HashMap<String, u64> {
        self.0.clone()
    }
}

#[tokio::test]
async fn nodes_agree_on_floats_and_hash_maps_from_the_start_and_after_a_snapshot() {
    let mut nodes = testing::start(3, Floats::default).await.unwrap();
    let mut expected = HashMap::new();
    for n in 1..=20 {
        let float = f64::from(n) / 7.0 * 0.1;
        expected.insert(float.to_string(), float.to_bits());
        assert_eq!(nodes[0].propose(&float).await.unwrap(), expected);
        if n == 10 {
            nodes[0].node().snapshot(None).await.unwrap();
            let leader = nodes.leader().await.unwrap();
            nodes.restart(leader).await.unwrap();
        }
    }
    for node in nodes.iter() {
        assert_eq!(node.query(&()).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn a_test_cluster_keeps_its_ports_and_data_until_it_is_dropped() {
    let mut counters = testing::start(3, Counter::default).await.unwrap();
    counters[0].propose(&7).await.unwrap();
    counters.stop(1).await;
    counters.crash(2).await;
    let lonely = counters[0].with_timeout(Duration::from_millis(200));
    assert!(lonely.query(&()).await.is_err());
    assert!(lonely.node().ready(Duration::from_millis(50)).await.is_err());
    assert!(lonely.with_consistency(Consistency::Stale).query(&()).await.is_ok());
    assert_eq!(counters[1].propose(&1).await.unwrap_err().code, FailureCode::ShuttingDown);

    let address = counters[1].node().listens_on();
    assert!(TcpStream::connect(address).is_err(), "a stopped node does not listen");
    let other = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    assert!(other.bind(&address.into()).is_err(), "but its port stays taken");

    for number in 0..3 {
        counters.restart(number).await.unwrap();
    }
    assert_eq!(counters[1].query(&()).await, Ok(7));
    let Storage::Directory(data) = counters[0].node().config().storage.clone() else { panic!("on disk") };
    let kept = counters[0].clone();
    drop(counters);
    assert!(!kept.node().is_running() && !data.parent().unwrap().exists());
}

#[tokio::test]
async fn a_cluster_that_cannot_start_says_why() {
    assert_eq!(testing::start(0, Counter::default).await.unwrap_err().code, FailureCode::BadRequest);
    let refused = testing::start_with(1, Counter::default, |config| config.max_value_bytes = 0).await;
    assert!(refused.unwrap_err().message.contains("max_value_bytes"));
}

/// The paused clock advances whenever the test waits for the node's thread.
#[tokio::test(start_paused = true)]
async fn a_node_reports_its_leader_and_metrics_until_the_last_clone_is_dropped() {
    let counter = NodeBuilder::new(alone()).start_replicated::<Counter>(Counter::default()).unwrap();
    let node = counter.node().clone();
    node.ready(Duration::MAX).await.unwrap();
    assert_eq!(counter.propose(&5).await, Ok(5));
    assert!(node.leader().is_leader);
    assert_eq!(node.leader().leader_id.as_ref(), Some(&node.config().node_id));
    let metrics = node.metrics().await;
    for line in ["raft_is_leader 1\n", "raft_limit{limit=\"connections\"}", "raft_http_connections 0\n"] {
        assert!(metrics.contains(line), "{line} is not in {metrics}");
    }
    assert_eq!(
        counter.with_timeout(Duration::ZERO).query(&()).await.unwrap_err().code,
        FailureCode::BadRequest
    );

    let clone = counter.clone();
    drop(counter);
    assert_eq!(clone.query(&()).await, Ok(5));
    drop(clone);
    node.stopped().await.unwrap();
    assert_eq!((node.leader().is_leader, node.leader().leader_id), (false, None));
    assert!(node.metrics().await.contains("raft_is_leader 0\n"));
}

/// Records its largest batch. Omits the result of the command 0.
#[derive(Default, Serialize, Deserialize)]
struct Batches {
    sum: u64,
    #[serde(skip)]
    longest: Arc<AtomicUsize>,
}

impl App for Batches {
    const NAME: &'static str = "batches";
    type Command = u64;
    type Answer = u64;
    type Question = ();
    type Reply = ();

    fn apply(&mut self, add: u64) -> u64 {
        self.sum += add;
        self.sum
    }

    fn apply_batch(&mut self, commands: Vec<u64>) -> impl IntoIterator<Item = u64> {
        self.longest.fetch_max(commands.len(), Ordering::Relaxed);
        commands.into_iter().filter(|add| *add > 0).map(|add| self.apply(add)).collect::<Vec<_>>()
    }

    fn query(&self, (): ()) {}
}

#[tokio::test]
async fn commands_that_are_committed_together_are_one_batch() {
    let longest = Arc::<AtomicUsize>::default();
    let batches = NodeBuilder::new(alone())
        .start_replicated::<Batches>(Batches { sum: 0, longest: longest.clone() })
        .unwrap();
    let results = join_all((0..1000).map(|_| batches.propose(&1))).await;
    let mut results: Vec<u64> = results.into_iter().map(Result::unwrap).collect();
    results.sort_unstable();
    assert_eq!(results, (1..=1000).collect::<Vec<_>>());
    assert!(longest.load(Ordering::Relaxed) > 1);

    assert!(batches.propose(&0).await.unwrap_err().maybe_happened());
    let reason = batches.propose(&1).await.unwrap_err().to_string();
    assert!(reason.contains("gave 0 answers to 1 commands"), "{reason}");
}

#[test]
fn in_the_simulator_a_batch_leaves_out_commands_that_a_node_would_refuse() {
    let commands = ["1", "not JSON", "2"].map(Bytes::from);
    let batch = commands.each_ref().map(|command| Committed { index: LogIndex(1), command });
    assert_eq!(Batches::default().into_state_machine().apply(&batch), ["1", "", "3"]);
}

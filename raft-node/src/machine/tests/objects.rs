//! The store and several objects in one cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value as Json, json};
use tokio::task::JoinSet;

use super::{Sum, TIMEOUT, VersionedCounter, alone, cluster, patient, until};
use crate::NodeBuilder;
use crate::blocking::tests::{explain_json, status_json};
use crate::blocking::{Administration, AppClient, BlockingStore, Call, Client, FailureCode, Node, Value};
use crate::client::ClientConfig;
use crate::machine::{Committed, Machine, StateMachine};
use crate::node::WriteOptions;
use crate::settings::config::Config;

fn status(node: &Node) -> Json {
    serde_json::from_str(&status_json(&node.store())).unwrap()
}

fn set(store: &BlockingStore, number: u32) {
    store.with_timeout(TIMEOUT).set("k", number).unwrap();
}

fn get(node: &Node) -> Value {
    node.store().with_timeout(TIMEOUT).get("k").unwrap().unwrap().value
}

fn add(node: &Node, on: &str) -> Result<Bytes, crate::Failure> {
    node.store().with_timeout(TIMEOUT).propose(Some(on), Bytes::from_static(b"1"))
}

fn client_of(config: &Config) -> ClientConfig {
    ClientConfig { endpoints: vec![config.advertised()], ..ClientConfig::default() }
}

#[test]
fn the_store_and_objects_keep_their_states_through_a_snapshot_and_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let configs = cluster(&["a", "b", "c"], dir.path());
    let start = |config: &Config| {
        let machine = Machine::from(Sum::default())
            .and(VersionedCounter::<1>::default())
            .and(Sum::default())
            .named("more");
        NodeBuilder::new(config.clone()).start_blocking_replicated::<Sum>(machine).unwrap()
    };
    let mut sums: Vec<_> = configs.iter().map(start).collect();
    for round in 1..=2 {
        set(&sums[0].store(), round);
        sums[0].propose(&1, patient()).unwrap().unwrap();
        sums[1].object_named::<Sum>("more").unwrap().propose(&10, patient()).unwrap().unwrap();
        sums[2]
            .object::<VersionedCounter<1>>()
            .unwrap()
            .propose(&super::CommandV1::Add(100), patient())
            .unwrap();
        if round == 1 {
            sums[0].node().snapshot(patient()).unwrap();
        }
    }
    sums.clear();
    sums.extend(configs.iter().map(start));
    for sum in &sums {
        assert_eq!(get(sum.node()), Value::Json("2".into()));
        assert_eq!(sum.query(&(), patient()).unwrap().0, 2);
        assert_eq!(sum.object_named::<Sum>("more").unwrap().query(&(), patient()).unwrap().0, 20);
        assert_eq!(sum.object::<VersionedCounter<1>>().unwrap().query(&(), patient()).unwrap(), 200);
    }
    let more = AppClient::<Sum>::new(client_of(&configs[0])).unwrap().on("more");
    assert_eq!(more.propose(&10, patient()).unwrap(), Ok(30));
    assert_eq!(more.query(&(), patient()).unwrap().0, 30);
    let tally = AppClient::<VersionedCounter<1>>::new(client_of(&configs[0])).unwrap();
    assert_eq!(tally.query(&(), patient()), Ok(200), "a client asks the object of its type");
    tally.propose(&super::CommandV1::Add(1), patient()).unwrap();
    assert_eq!(tally.query(&(), patient()), Ok(201));
    assert_eq!(tally.on("less").query(&(), patient()).unwrap_err().code, FailureCode::OtherStateMachine);
    let shown = status(sums[0].node());
    let names: Vec<&Json> = shown["objects"].as_array().unwrap().iter().map(|it| &it["name"]).collect();
    assert_eq!(names, ["more", "sum", "tally"]);
    assert_eq!((&shown["state_machine"]["name"], &shown["keys"]), (&json!("sum"), &json!(1)));
    let mistaken = sums[0].object_named::<Sum>("tally").map(drop).unwrap_err();
    assert!(mistaken.message.contains("the object tally is not a "), "{mistaken}");
    let unknown = add(sums[0].node(), "less").unwrap_err();
    assert!(unknown.message.ends_with(r#"more, sum, tally: this node has no object "less""#), "{unknown}");
}

#[test]
fn a_running_cluster_gets_an_object_and_keeps_it() {
    let dir = tempfile::tempdir().unwrap();
    let configs = cluster(&["a", "b"], dir.path());
    let with_sum = |config: &Config| {
        NodeBuilder::new(config.clone())
            .start_blocking(Machine::store().and(Sum::default()), patient())
            .unwrap()
    };
    let a = with_sum(&configs[0]);
    let b = NodeBuilder::new(configs[1].clone()).start_blocking(Machine::store(), Call::default()).unwrap();
    set(&a.store(), 1);
    let early = add(&a, "sum").unwrap_err();
    assert_eq!(early.code, FailureCode::OtherStateMachine);
    assert!(early.message.ends_with("runs sum only once all members have it: b lacks it"), "{early}");
    assert!(explain_json(&a.store()).contains("object_unused"));
    a.ready(patient()).unwrap();
    drop(b);
    let b = with_sum(&configs[1]);
    assert_eq!(add(&b, "sum").unwrap(), r#"{"Ok":1}"#);
    let unnamed = a.store().with_timeout(TIMEOUT).propose(None, Bytes::from_static(b"1")).unwrap_err();
    assert!(unnamed.message.ends_with("with the objects sum: name one with `on`"), "{unnamed}");
    b.snapshot(patient()).unwrap();
    until("b has the snapshot", || status(&b)["snapshot_index"] != 0);
    drop(b);
    let why = NodeBuilder::new(configs[1].clone())
        .start_blocking(Machine::store(), Call::default())
        .unwrap_err()
        .message;
    assert!(why.contains("object sum") && why.contains("keep the object in the program"), "{why}");
    let b = with_sum(&configs[1]);
    assert_eq!(add(&b, "sum").unwrap(), r#"{"Ok":2}"#);
    assert_eq!(get(&b), Value::Json("1".into()));
}

#[test]
fn a_new_member_without_an_object_learns_which_it_lacks() {
    let first = Config::for_tests("a".parse().unwrap());
    let first =
        NodeBuilder::new(first).start_blocking(Machine::store().and(Sum::default()), patient()).unwrap();
    add(&first, "sum").unwrap();
    let join = vec![first.inner().config().advertised()];
    let second = Config { join, peers: [].into(), ..Config::for_tests("b".parse().unwrap()) };
    let _second = NodeBuilder::new(second).start_blocking(Machine::store(), Call::default()).unwrap();
    until("the leader says why", || explain_json(&first.store()).contains("it lacks the object sum"));
    assert_eq!(add(&first, "sum").unwrap(), r#"{"Ok":2}"#);
}

#[test]
fn objects_need_names_of_their_own_and_keep_their_kind() {
    let dir = tempfile::tempdir().unwrap();
    let config = alone(dir.path());
    let start = |machine| NodeBuilder::new(config.clone()).start_blocking(machine, patient());
    let sum = || Machine::from(Sum::default());
    let many = (0..256).fold(sum(), |machine, number| machine.and(sum()).named(format!("n{number}")));
    for (machine, why) in [
        (sum().and(sum()), "two objects are named sum"),
        (sum().and(sum()).named("a b"), r#"cannot be named "a b""#),
        (sum().with_version(0), "versions begin with 1"),
        (many, "257 objects"),
    ] {
        let refused = start(machine).unwrap_err();
        assert!(refused.code == FailureCode::Config && refused.message.contains(why), "{refused}");
    }
    set(&start(Machine::store()).unwrap().store(), 1);
    let refused = start(sum()).unwrap_err();
    assert!(refused.message.contains("add it as a shared object"), "{refused}");
}

/// Each command takes 200 ms, or longer while the test blocks it.
#[derive(Clone, Default)]
struct BlockingMachine {
    is_shut: Arc<AtomicBool>,
}

impl StateMachine for BlockingMachine {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        while self.is_shut.load(SeqCst) {
            std::thread::sleep(Duration::from_millis(5));
        }
        let slow = batch.iter().filter(|committed| committed.command == "slow").count();
        std::thread::sleep(Duration::from_millis(200) * slow as u32);
        vec![Bytes::new(); batch.len()]
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }
}

/// Starts a node with the objects `gate` and `sum`.
fn start_with_gate(config: Config, gate: &BlockingMachine) -> Node {
    let machine = Machine::store().and(Machine::new("gate", gate.clone())).and(Sum::default());
    let node = NodeBuilder::new(config).start_blocking(machine, patient()).unwrap();
    add(&node, "gate").unwrap();
    node
}

fn waiting(node: &Node) -> u64 {
    status(node)["objects"][0]["waiting"].as_u64().unwrap()
}

#[test]
fn an_object_that_hangs_uses_up_only_its_own_requests() {
    let gate = BlockingMachine::default();
    let mut config = Config::for_tests("a".parse().unwrap());
    config.limits.requests = 4;
    let node = start_with_gate(config, &gate);
    gate.is_shut.store(true, SeqCst);
    std::thread::scope(|scope| {
        let calls = [(); 4].map(|()| scope.spawn(|| add(&node, "gate")));
        until("its requests are taken", || waiting(&node) == 4);
        let refused = add(&node, "gate").map_err(|failure| failure.code);
        let metrics = node.metrics(patient()).unwrap();
        set(&node.store(), 1);
        let other = add(&node, "sum");
        let ready = node.ready(Call::default());
        gate.is_shut.store(false, SeqCst);
        assert_eq!(refused, Err(FailureCode::Overloaded));
        let one_attempt = r#"raft_limit_refused_total{limit="requests"} 1"#;
        assert!(metrics.lines().any(|line| line == one_attempt), "the call was retried: {metrics}");
        assert!(other.is_ok() && ready.is_ok(), "{other:?} {ready:?}");
        calls.into_iter().for_each(|call| drop(call.join().unwrap().unwrap()));
    });
}

#[test]
fn a_client_reaches_the_store_while_many_of_its_calls_wait_for_an_object() {
    let gate = BlockingMachine::default();
    let node = start_with_gate(Config::for_tests("a".parse().unwrap()), &gate);
    let client = Client::new(client_of(node.inner().config())).unwrap();
    set(&client.store(), 1);
    gate.is_shut.store(true, SeqCst);
    let stored = client.wait(patient(), async |client| {
        // More bytes than a node takes from one connection.
        let mut calls = JoinSet::new();
        for _ in 0..100 {
            let client = client.clone();
            calls.spawn(async move { client.store().propose(Some("gate"), vec![0; 16_000].into()).await });
        }
        while node.inner().status().await.objects[0].waiting < 60 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(client.store().set("k", 2).await)
    });
    gate.is_shut.store(false, SeqCst);
    stored.unwrap().unwrap();
}

#[tokio::test]
async fn a_node_with_a_busy_object_is_healthy() {
    let gate = Machine::new("gate", BlockingMachine::default());
    let node = NodeBuilder::new(Config::for_tests("a".parse().unwrap())).start(gate).unwrap();
    let options = || WriteOptions { timeout: Some(Duration::from_secs(20)), session: None };
    node.as_root().propose_command(None, Bytes::new(), options()).await.unwrap();
    let mut calls = JoinSet::new();
    for _ in 0..12 {
        let node = node.clone();
        calls.spawn(async move {
            node.as_root().propose_command(None, Bytes::from_static(b"slow"), options()).await
        });
    }
    while !calls.is_empty() {
        let _ = tokio::time::timeout(Duration::from_millis(50), calls.join_next()).await;
        assert_eq!(node.explain().await.reasons, []);
    }
    node.stop().await;
}

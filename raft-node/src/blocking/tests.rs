use std::cell::Cell;
use std::net::TcpListener;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_common::api::value::from_json;
use raft_common::call::Requests;
use raft_core::types::NodeId;

use super::*;
use crate::NodeBuilder;
use crate::client::ClientConfig;
use crate::machine::{Committed, Machine, StateMachine};
use crate::settings::config::{Config, Storage, parse_peers};
use crate::store::Range;

/// Returns the configuration of one of `members` nodes. The others do not exist.
fn config(members: usize) -> Config {
    let ports: Vec<u16> = (0..members).map(|_| crate::testing::reserve_port()).collect();
    let peers: Vec<String> =
        ports.iter().enumerate().map(|(n, port)| format!("n{n}=127.0.0.1:{port}")).collect();
    let mut config = Config::new(NodeId::new("n0").unwrap(), ports[0]);
    config.peers = parse_peers(&peers.join(",")).unwrap();
    config.storage = Storage::Ephemeral;
    config
}

fn bytes(text: &'static str) -> Value {
    Value::Bytes(Bytes::from_static(text.as_bytes()))
}

fn start(config: Config) -> Result<Node, Failure> {
    NodeBuilder::new(config).start_blocking(Machine::store(), Call::default())
}

/// The timeout of a node's reports.
const REPORT: Call<'_> =
    Call { timeout: Some(Duration::from_secs(30)), consistency: None, interrupted: None };

pub(crate) fn status_json(store: &BlockingStore) -> String {
    store.call(REPORT, async |store| store.status_json().await).unwrap()
}

pub(crate) fn explain_json(store: &BlockingStore) -> String {
    store.call(REPORT, async |store| store.explain_json().await).unwrap()
}

/// Reads the key `k` with the options of a call, as the Python and C libraries do.
fn get_with(store: &BlockingStore, call: Call<'_>) -> Result<Option<Item>, Failure> {
    store.call(call, async |store| store.get("k").await)
}

/// Writes the key `k` with the options of a call.
fn set_with(store: &BlockingStore, call: Call<'_>) -> Result<Written, Failure> {
    store.call(call, async |store| store.set("k", bytes("x")).await)
}

fn keys(store: &BlockingStore, prefix: &str) -> Vec<Bytes> {
    let range = Range::new(crate::store::prefix(prefix)).keys_only();
    store.range(range).unwrap().items.into_iter().map(|item| item.key).collect()
}

fn uses_the_store(store: &BlockingStore) {
    let first = store.set("a/1", from_json(" {\"x\": 1.0} ").unwrap()).unwrap();
    let second = store.set("b", bytes("\0")).unwrap();
    assert!(first.revision < second.revision);
    let item = store.get("a/1").unwrap().unwrap();
    assert_eq!(
        item,
        Item { value: Value::Json(Bytes::from_static(b"{\"x\": 1.0}")), revision: first.revision }
    );
    assert_eq!(store.get("b").unwrap().unwrap().value, bytes("\0"));
    assert_eq!(store.get("c").unwrap(), None);
    assert_eq!(keys(store, ""), ["a/1", "b"]);
    assert_eq!(keys(store, "a/"), ["a/1"]);
    assert!(store.delete("b").unwrap().deleted);
    assert!(!store.delete("b").unwrap().deleted);
    let status: serde_json::Value = serde_json::from_str(&status_json(store)).unwrap();
    assert_eq!((&status["state"], &status["keys"]), (&"leader".into(), &1.into()));
    let explanation: serde_json::Value = serde_json::from_str(&explain_json(store)).unwrap();
    assert_eq!(explanation["ok"], true);
    store.delete("a/1").unwrap();
}

fn watches_the_store(store: &BlockingStore) {
    let call = Call::default();
    let soon = Call { timeout: Some(Duration::from_millis(20)), ..call };
    let keys = Keys::starting_with(b"w/");
    let watcher = store.watch_with(WatchRequest { keys: keys.clone(), since: None, previous: true }).unwrap();
    assert_eq!(watcher.next(soon).unwrap(), None);
    store.set("w", bytes("x")).unwrap();
    let set = store.set("w/1", Value::Json("null".into())).unwrap();
    let deleted = store.delete("w/1").unwrap();
    let first = watcher.next(call).unwrap().unwrap();
    assert_eq!((first.revision, &first.changes[0].now.key[..]), (set.revision, &b"w/1"[..]));
    assert_eq!(first.changes[0].now.value, Some(Value::Json("null".into())));
    assert_eq!((first.changes[0].deleted, &first.changes[0].previous), (false, &None));
    let second = watcher.next(call).unwrap().unwrap();
    assert_eq!((second.revision, second.changes[0].deleted), (deleted.revision, true));
    assert_eq!(second.changes[0].previous.as_ref().unwrap().value, Some(Value::Json("null".into())));
    assert_eq!(watcher.next(soon).unwrap(), None);
    assert!(watcher.revision() >= second.revision);

    let request = watch_request(&format!("/api/watch?key=w/1&since={}", first.revision)).unwrap();
    let json = store.watch_with(request).unwrap().next_json(call).unwrap().unwrap();
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["revision"], second.revision.0);
    assert_eq!(json["changes"][0]["delete"]["key"], "w/1");

    let future = WatchRequest { keys, since: Some(raft_core::types::LogIndex(1 << 40)), previous: false };
    let refused = store.watch_with(future).unwrap_err();
    assert_eq!(refused.code, FailureCode::BadRequest, "{refused}");
    store.delete("w").unwrap();
}

fn refuses_what_cannot_be_used(store: &BlockingStore) {
    let call = Call::default();
    let zero = Call { timeout: Some(Duration::ZERO), ..call };
    for refused in [
        store.set("", bytes("x")).unwrap_err(),
        store.set(&"k".repeat(5000), bytes("x")).unwrap_err(),
        set_with(store, zero).unwrap_err(),
        store.get("").unwrap_err(),
        get_with(store, zero).unwrap_err(),
        from_json("{").map_err(Failure::from).unwrap_err(),
        from_json("1 2").map_err(Failure::from).unwrap_err(),
        from_json(r#""\ud800""#).map_err(Failure::from).unwrap_err(),
    ] {
        assert_eq!(refused.code, FailureCode::BadRequest, "{refused}");
    }
    let large = Value::Bytes(Bytes::from(vec![0; 2 << 20]));
    assert_eq!(store.set("k", large).unwrap_err().code, FailureCode::TooLarge);
    let long = Call { timeout: Some(Duration::MAX), ..call };
    assert_eq!(get_with(store, long).unwrap(), None);
}

/// Queries need no encoding, except of characters with a meaning.
fn serves_queries(requests: &dyn Requests) {
    let get =
        |query: &str| requests.request(Request::Get { path: &format!("/api/keys?{query}") }, Call::default());
    let set = Request::Post { path: "/api/set", json: r#"{"key": "a \u00e9#+", "value": 1}"# };
    requests.request(set, Call::default()).unwrap();
    for query in ["prefix=a \u{e9}#%2B", "prefix=a%20%C3%A9%23%2b&values=false", "from=a+&count=true"] {
        let result: serde_json::Value = serde_json::from_str(&get(query).unwrap()).unwrap();
        assert_eq!(result["count"], 1, "{query}: {result}");
    }
    for refused in ["consistency=stale", "timeout_ms=5", "prefix=%", &"x".repeat(70_000)] {
        assert_eq!(get(refused).unwrap_err().code, FailureCode::BadRequest);
    }
    let delete = Request::Post { path: "/api/delete", json: r#"{"from": "a "}"# };
    requests.request(delete, Call::default()).unwrap();
}

/// The cluster has one member, `n0`.
fn serves_operators(cluster: &(impl Administration + Requests)) {
    let call = Call::default();
    assert_eq!(cluster.transfer(Some("n0"), call).unwrap(), "n0");
    assert_eq!(cluster.transfer(None, call).unwrap_err().code, FailureCode::Conflict);
    let index = cluster.set_priority("n0", 3, call).unwrap();
    let members: crate::client::Members = serde_json::from_str(&cluster.members(call).unwrap()).unwrap();
    assert_eq!((members.configuration_index, members.members[0].priority), (index, 3));
    assert!(cluster.snapshot(call).unwrap().index >= index);
    assert_eq!(cluster.remove_member("n0", true, call).unwrap_err().code, FailureCode::Conflict);
    let status = cluster.request(Request::Get { path: "/api/status" }, call).unwrap();
    assert!(status.starts_with(r#"{"node_id":"n0","#), "{status}");
    let nowhere = NewMember { node_id: "n1".into(), address: "nowhere".into(), ..NewMember::default() };
    for refused in [
        cluster.add_member(&nowhere, call).map(drop),
        cluster.promote_member("a b", call).map(drop),
        cluster.remove_member("a/b", false, call).map(drop),
        cluster.remove_member("", false, call).map(drop),
        cluster.request(Request::Get { path: "/api/nothing" }, call).map(drop),
        cluster.request(Request::Post { path: "/api/status", json: "{}" }, call).map(drop),
    ] {
        let refused = refused.unwrap_err();
        assert_eq!(refused.code, FailureCode::BadRequest, "{refused}");
    }
}

#[test]
fn a_node_and_a_client_behave_alike() {
    let config = config(1);
    let endpoints = vec![config.advertised()];
    let node = start(config).unwrap();
    let client = Client::new(ClientConfig { endpoints, ..ClientConfig::default() }).unwrap();
    for store in &[node.store(), client.store()] {
        uses_the_store(store);
        watches_the_store(store);
        refuses_what_cannot_be_used(store);
    }
    serves_queries(&node);
    serves_queries(&client);
    serves_operators(&node);
    serves_operators(&client);
    let needs_http = node.request(Request::Get { path: "/api/watch" }, Call::default()).unwrap_err();
    assert_eq!(needs_http.message, "GET /api/watch is not offered as a request: use the call that watches");
    node.stop(Call::default()).unwrap();
    node.stop(Call::default()).unwrap();
    let after = node.store().set("k", bytes("x")).unwrap_err();
    assert_eq!(after.code, FailureCode::ShuttingDown, "{after}");
    let gone = client.store().with_timeout(Duration::from_millis(200)).get("k");
    let gone = gone.unwrap_err();
    assert_eq!(gone.code, FailureCode::Unreachable, "{gone}");
    assert_eq!(gone.endpoints.len(), 1);
}

#[test]
fn without_a_leader_a_call_ends_at_its_deadline() {
    let node = start(config(3)).unwrap();
    let call = Call { timeout: Some(Duration::from_millis(200)), ..Call::default() };
    let begun = Instant::now();
    for failure in [set_with(&node.store(), call).unwrap_err(), get_with(&node.store(), call).unwrap_err()] {
        assert_eq!(failure.code, FailureCode::NoLeader, "{failure}");
        assert!(!failure.maybe_happened());
    }
    assert!(begun.elapsed() >= Duration::from_millis(400));
    assert!(explain_json(&node.store()).contains("peer_unreachable"));
}

#[test]
fn a_call_can_be_interrupted() {
    let node = start(config(3)).unwrap();
    let asked = Cell::new(0);
    let interrupted = || {
        asked.set(asked.get() + 1);
        asked.get() == 3
    };
    let call =
        Call { timeout: Some(Duration::from_mins(1)), interrupted: Some(&interrupted), ..Call::default() };
    assert_eq!(get_with(&node.store(), call).unwrap_err().code, FailureCode::Interrupted);
    assert_eq!(asked.get(), 3);
}

#[test]
fn a_signal_handler_may_stop_the_node_that_a_call_waits_for() {
    let node = start(config(3)).unwrap();
    let handler = || {
        node.stop(Call::default()).unwrap();
        false
    };
    let call = Call { timeout: Some(Duration::from_mins(1)), interrupted: Some(&handler), ..Call::default() };
    assert_eq!(get_with(&node.store(), call).unwrap_err().code, FailureCode::ShuttingDown);
}

#[test]
fn a_node_says_that_its_own_process_has_the_port() {
    let first = config(1);
    let _node = start(first.clone()).unwrap();
    let failure = start(first).unwrap_err();
    assert_eq!(failure.code, FailureCode::Listen);
    assert!(failure.message.contains("this very process"), "{failure}");
}

#[test]
fn a_start_can_be_cancelled() {
    let at_once = || true;
    let hurry = Call { timeout: Some(Duration::from_nanos(1)), ..Call::default() };
    let interrupted = Call { interrupted: Some(&at_once), ..Call::default() };
    for (call, code) in [(hurry, FailureCode::Timeout), (interrupted, FailureCode::Interrupted)] {
        let config = config(1);
        let (given_up, wait) = std::sync::mpsc::channel();
        let slow = config.clone();
        let begin = move || {
            wait.recv().unwrap();
            NodeBuilder::new(slow).start(Machine::store())
        };
        let failure = Node::start_through(begin, call).unwrap_err();
        assert_eq!(failure.code, code, "{failure}");
        given_up.send(()).unwrap();
        // The node that started too late releases the port.
        let deadline = Instant::now() + Duration::from_secs(20);
        let node = loop {
            match start(config.clone()) {
                Ok(node) => break node,
                Err(failure) => assert_eq!(failure.code, FailureCode::Listen, "{failure}"),
            }
            assert!(Instant::now() < deadline);
        };
        node.store().set("k", bytes("x")).unwrap();
    }
}

#[test]
fn inside_an_async_runtime_a_call_is_refused_and_a_drop_does_not_wait() {
    let node = start(config(1)).unwrap();
    let inner = node.inner().clone();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let refused = node.store().get("k").unwrap_err();
        assert_eq!(refused.code, FailureCode::BadRequest, "{refused}");
        node.members(Call::default()).expect("it does not wait");
        drop(node);
        inner.stopped().await.unwrap();
    });
}

/// Ends only when it is told to.
struct Lasting(std::sync::mpsc::Receiver<()>);

impl StateMachine for Lasting {
    fn apply(&mut self, batch: &[Committed<'_>]) -> Vec<Bytes> {
        vec![Bytes::new(); batch.len()]
    }

    fn query(&self, _: &Bytes) -> Bytes {
        Bytes::new()
    }
}

impl Drop for Lasting {
    fn drop(&mut self) {
        let _ = self.0.recv();
    }
}

#[test]
fn async_code_does_not_wait_for_the_end_of_a_node_that_it_drops() {
    let (end, reported) = std::sync::mpsc::channel();
    let node = NodeBuilder::new(config(1))
        .start_blocking(Machine::new("lasting", Lasting(reported)), Call::default())
        .unwrap();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
    let begun = Instant::now();
    runtime.block_on(async { drop(node) });
    assert!(begun.elapsed() < super::node::STOP, "it has waited until the timeout of a stop");
    end.send(()).unwrap();
}

#[test]
fn a_call_works_in_every_thread_of_a_runtime_that_may_block() {
    let node = std::sync::Arc::new(start(config(1)).unwrap());
    let get = |node: &std::sync::Arc<Node>| {
        let node = std::sync::Arc::clone(node);
        move || assert_eq!(node.store().get("k").unwrap(), None)
    };
    let alone = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    alone.block_on(async { tokio::task::spawn_blocking(get(&node)).await }).unwrap();
    let several = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    several.block_on(async {
        tokio::task::spawn_blocking(get(&node)).await.unwrap();
        let call = get(&node);
        tokio::spawn(async move { call() }).await.unwrap();
        get(&node)();
        let endpoints = vec![node.inner().config().advertised()];
        let client = Client::new(ClientConfig { endpoints, ..ClientConfig::default() }).unwrap();
        let hasty = Call { timeout: Some(Duration::from_millis(20)), ..Call::default() };
        let all_keys = WatchRequest { keys: Keys::starting_with(b""), since: None, previous: false };
        let in_local_set = async {
            get(&node)();
            assert_eq!(client.store().get("k").unwrap(), None);
            // Its time passes there too.
            assert_eq!(node.store().watch_with(all_keys).unwrap().next(hasty).unwrap(), None);
        };
        tokio::task::LocalSet::new().run_until(in_local_set).await;
    });
}

#[test]
fn a_start_that_nothing_can_wait_for_does_not_begin() {
    let (begun, begins) = std::sync::mpsc::channel::<()>();
    let begin = move || {
        begun.send(()).unwrap();
        NodeBuilder::new(config(1)).start(Machine::store())
    };
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let refused = runtime.block_on(async { Node::start_through(begin, Call::default()) }).unwrap_err();
    assert_eq!(refused.code, FailureCode::BadRequest, "{refused}");
    assert!(begins.recv().is_err());
}

#[test]
fn another_thread_can_stop_a_watch() {
    let node = start(config(1)).unwrap();
    let request = WatchRequest { keys: Keys::starting_with(b""), since: None, previous: false };
    let watcher = node.store().watch_with(request).unwrap();
    std::thread::scope(|scope| {
        let next = scope.spawn(|| watcher.next(Call::default()).unwrap_err());
        std::thread::sleep(Duration::from_millis(50));
        watcher.stop();
        assert_eq!(next.join().unwrap().code, FailureCode::Interrupted);
    });
    assert_eq!(watcher.next(Call::default()).unwrap_err().code, FailureCode::Interrupted);
}

#[test]
fn a_watcher_of_idle_keys_resumes_from_the_latest_revision() {
    let node = start(config(1)).unwrap();
    let soon = Call { timeout: Some(Duration::from_millis(20)), ..Call::default() };
    let request = WatchRequest { keys: Keys::One("quiet".into()), since: None, previous: false };
    let watcher = node.store().watch_with(request).unwrap();
    let other = node.store().set("other", bytes("x")).unwrap();
    let is_there = (0..500).any(|_| {
        assert_eq!(watcher.next(soon).unwrap(), None);
        watcher.revision() == other.revision
    });
    assert!(is_there, "{watcher:?}");
}

#[test]
fn threads_write_through_one_node_at_a_time() {
    let node = start(config(1)).unwrap();
    let mut revisions: Vec<_> = std::thread::scope(|scope| {
        let writers: Vec<_> =
            (0..8).map(|_| scope.spawn(|| node.store().set("k", bytes("x")).unwrap().revision)).collect();
        writers.into_iter().map(|writer| writer.join().unwrap()).collect()
    });
    revisions.sort();
    revisions.dedup();
    assert_eq!(revisions.len(), 8);
}

#[cfg(target_os = "linux")]
#[test]
fn a_stopped_node_leaves_no_descriptor_of_its_port() {
    let config = config(1);
    for _ in 0..3 {
        let node = start(config.clone()).unwrap();
        node.store().set("k", bytes("x")).unwrap();
        drop(node);
        drop(TcpListener::bind(("127.0.0.1", config.port)).unwrap());
    }
}

#[test]
fn a_client_can_be_stopped_during_calls() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoints = vec![silent.local_addr().unwrap().to_string()];
    let client = Client::new(ClientConfig { endpoints, ..ClientConfig::default() }).unwrap();
    let (waits, is_waiting) = std::sync::mpsc::channel();
    let set = || {
        // A call asks this only while it waits.
        let first = std::sync::Once::new();
        let interrupted = || {
            first.call_once(|| waits.send(()).unwrap());
            false
        };
        let timeout = Some(Duration::from_mins(1));
        set_with(&client.store(), Call { timeout, interrupted: Some(&interrupted), ..Call::default() })
    };
    std::thread::scope(|scope| {
        let waiting: Vec<_> = (0..3).map(|_| scope.spawn(set)).collect();
        is_waiting.iter().take(3).for_each(drop);
        client.stop();
        for call in waiting {
            assert_eq!(call.join().unwrap().unwrap_err().code, FailureCode::Interrupted);
        }
    });
    assert_eq!(set().unwrap_err().code, FailureCode::ShuttingDown);
}

#[test]
fn a_watch_waits_for_a_leader_as_long_as_its_call_says() {
    let node = start(Config { request_timeout: Duration::from_millis(100), ..config(3) }).unwrap();
    let request = WatchRequest { keys: Keys::starting_with(b""), since: None, previous: false };
    let begun = Instant::now();
    let interrupted = || begun.elapsed() > Duration::from_millis(600);
    let call =
        Call { timeout: Some(Duration::from_mins(1)), interrupted: Some(&interrupted), ..Call::default() };
    assert_eq!(node.store().watch_raw(request, call).unwrap_err().code, FailureCode::Interrupted);
}

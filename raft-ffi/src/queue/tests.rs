//! `raft-ffi/tests/queue.c` tests the descriptor and the ends of queues, nodes and clients.

use std::assert_matches;
use std::time::Instant;

use raft_node::NodeBuilder;
use raft_node::blocking::{Call, Node, Value, watch_request};
use raft_node::client::ClientConfig;
use raft_node::config::{Config, Storage, parse_peers};
use raft_node::machine::Machine;
use tokio::net::TcpSocket;

use super::*;

const TEST_TIMEOUT: Duration = Duration::from_mins(1);

fn node() -> Arc<Node> {
    let mut config = Config::for_tests("solo".parse().unwrap());
    config.request_timeout = TEST_TIMEOUT;
    Arc::new(NodeBuilder::new(config).start_blocking(Machine::store(), Call::default()).unwrap())
}

fn queue_of(node: &Arc<Node>) -> Queue {
    let node = Arc::clone(node);
    Queue::of_node(NodeView::new(move || Ok(Arc::clone(&node))).unwrap()).unwrap()
}

fn until<T>(mut found: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = found() {
            return found;
        }
        assert!(begun.elapsed() < TEST_TIMEOUT, "it did not happen in time");
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn outcome(output: Result<Output, Failure>) -> Outcome {
    match output.unwrap() {
        Output::Outcome(outcome) => outcome,
        other => panic!("{other:?}"),
    }
}

fn value(bytes: usize) -> Value {
    Value::Bytes(vec![b'x'; bytes].into())
}

fn set(key: &str, bytes: usize) -> Job {
    Job::Set { key: key.to_owned(), value: value(bytes) }
}

fn get(key: &str) -> Job {
    Job::Get { key: key.to_owned() }
}

/// A client sends long values over other connections than short ones, so they would arrive in any order.
#[test]
fn the_calls_on_a_key_keep_their_order() {
    let node = node();
    let endpoints = vec![node.inner().config().advertised()];
    let client =
        Client::new(ClientConfig { endpoints, timeout: TEST_TIMEOUT, ..ClientConfig::default() }).unwrap();
    for queue in [queue_of(&node), Queue::of_client(&client).unwrap()] {
        for round in 0..30 {
            let bytes = if round % 2 == 0 { 200_000 + round } else { round };
            for job in [set("k", bytes), get("k"), get("k")] {
                queue.begin(job, bytes).unwrap();
            }
        }
        for _ in 0..90 {
            let event = until(|| queue.take_completion());
            match outcome(event.output) {
                Outcome::Found(item) => assert_eq!(item.value.len(), event.tag),
                other => assert_matches!(other, Outcome::Written(_)),
            }
        }
        until(|| queue.order.is_empty().then_some(()));
    }
}

#[test]
fn a_full_queue_refuses_calls_until_events_are_taken() {
    let queue = queue_of(&node());
    let admitted: Vec<EventSender> = (0..10_000).map(|tag| queue.events.admit(tag, 0).unwrap()).collect();
    drop(admitted);
    assert_eq!(queue.begin(get("k"), 0).unwrap_err().code, FailureCode::Overloaded, "unread events count");
    assert_eq!(std::iter::from_fn(|| queue.take_completion()).count(), 10_000);

    let large = queue.events.admit(0, 64 << 20).unwrap();
    assert!(queue.begin(get("k"), 0).unwrap_err().message.contains("64 MiB"));
    drop(large);
    queue.begin(get("k"), 0).unwrap();
}

#[test]
fn calls_wait_while_large_responses_are_unread() {
    let queue = queue_of(&node());
    queue.events.admit(0, 0).unwrap().finish(Ok(Outcome::Response(vec![0; 64 << 20].into()).into()));
    queue.begin(get("k"), 1).unwrap();
    std::thread::sleep(Duration::from_millis(500));
    assert_eq!(queue.events.unread(), 1);
    assert_eq!(queue.take_completion().unwrap().tag, 0);
    assert_eq!(outcome(until(|| queue.take_completion()).output), Outcome::NotSet("k".to_owned()));
}

#[test]
fn a_watch_that_is_not_read_pauses_and_misses_nothing() {
    let node = node();
    let queue = queue_of(&node);
    queue.watch_changes(watch_request("/api/watch").unwrap(), 7).unwrap();
    until(|| queue.take_completion()).output.unwrap();
    let write = |_| node.store().set("k", value(500_000)).unwrap().revision;
    let revisions: Vec<_> = (0..12).map(write).collect();
    until(|| (queue.events.unread() >= 9).then_some(()));
    std::thread::sleep(Duration::from_millis(300));
    assert_eq!(queue.events.unread(), 9, "4 MiB");
    for revision in revisions {
        let event = until(|| queue.take_completion());
        assert!(
            event.more
                && matches!(event.output, Ok(Output::Changes(changes)) if changes.revision == revision)
        );
    }
}

fn queues_of(node: &Arc<Node>, timeout: Duration) -> (Client, [Queue; 2]) {
    let endpoints = vec![node.inner().config().advertised()];
    let client = Client::new(ClientConfig { endpoints, timeout, ..ClientConfig::default() }).unwrap();
    let queues = [queue_of(node), Queue::of_client(&client).unwrap()];
    (client, queues)
}

#[test]
fn nodes_and_clients_offer_the_same_requests() {
    let node = node();
    let (_client, queues) = queues_of(&node, TEST_TIMEOUT);
    let request = |line: &str| Job::Request { line: line.to_owned(), json: String::new() };
    for queue in queues {
        for (line, advice) in [
            ("GET /api/get/x", "calls that set and get a key"),
            ("POST /api/propose?on=hits", "calls that propose"),
            ("GET /api/watch", "call that watches"),
            ("GET /metrics", "HTTP client"),
            ("GET /readyz", "HTTP client"),
            ("GET /api/nothing", "there is no read /api/nothing"),
        ] {
            let refused = queue.begin(request(line), 0).unwrap_err();
            assert!(refused.code == FailureCode::BadRequest && refused.message.contains(advice), "{refused}");
        }
        for name in ["keys?prefix=a", "leases", "members", "status", "why", "tokens"] {
            queue.begin(request(&format!("GET /api/{name}")), 0).unwrap();
            until(|| queue.take_completion()).output.unwrap();
        }
    }
}

/// Returns a free port. Linux lets a node listen beside the socket, which keeps other programs away.
fn reserve_port() -> (u16, Option<TcpSocket>) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    (socket.local_addr().unwrap().port(), cfg!(target_os = "linux").then_some(socket))
}

#[test]
fn a_watch_that_begins_without_a_leader_waits_for_one() {
    let dir = tempfile::tempdir().unwrap();
    let (a, _reservation) = reserve_port();
    let (b, _reservation) = reserve_port();
    let mut configs = [("a", a), ("b", b)].map(|(id, port)| {
        let mut config = Config::new(id.parse().unwrap(), port);
        config.peers = parse_peers(&format!("a=127.0.0.1:{a},b=127.0.0.1:{b}")).unwrap();
        config.storage = Storage::Directory(dir.path().join(id));
        config
    });
    configs[0].request_timeout = Duration::from_millis(300);
    let node = Arc::new(
        NodeBuilder::new(configs[0].clone()).start_blocking(Machine::store(), Call::default()).unwrap(),
    );
    let (_client, queues) = queues_of(&node, Duration::from_millis(300));
    for queue in &queues {
        queue.watch_changes(watch_request("/api/watch").unwrap(), 0).unwrap();
        let event = until(|| queue.take_completion());
        assert!(event.more && event.output.is_err(), "{:?}", event.output);
    }
    let _other =
        NodeBuilder::new(configs[1].clone()).start_blocking(Machine::store(), Call::default()).unwrap();
    for queue in &queues {
        let event = until(|| queue.take_completion().filter(|event| event.output.is_ok() || !event.more));
        assert_matches!(event.output, Ok(Output::Changes(_)));
    }
}
